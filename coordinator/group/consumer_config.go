package group

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
)

// ConsumerConfig holds the limits and timeouts of the consumer protocol, named after Kafka's group.consumer.* settings.
type ConsumerConfig struct {
	SessionTimeout    time.Duration
	HeartbeatInterval time.Duration // large groups get a longer one
	// Bounds for per-group overrides.
	MinSessionTimeout, MaxSessionTimeout       time.Duration
	MinHeartbeatInterval, MaxHeartbeatInterval time.Duration

	MaxSize              int
	Assignors            []string // the first is the default
	Upgrades, Downgrades bool     // group.consumer.migration.policy
}

// The per-group settings (Kafka's GroupConfig) that the sidecars store.
const (
	configPrefix     = "consumer."
	configSession    = "consumer.session.timeout.ms"
	configHeartbeat  = "consumer.heartbeat.interval.ms"
	configAssignment = "consumer.assignment.interval.ms"
	configOffload    = "consumer.assignor.offload.enable" // accepted but ignored: assignors always run in the loop
)

// maxAssignmentInterval is Kafka's group.consumer.max.assignment.interval.ms.
const maxAssignmentInterval = 15 * time.Second

// IsLocalConfig reports whether the sidecars store a per-group setting. All others belong to the upstream cluster.
func IsLocalConfig(name string) bool { return strings.HasPrefix(name, configPrefix) }

// groupConfig is the effective configuration of one group.
type groupConfig struct {
	sessionTimeout     time.Duration
	heartbeatInterval  time.Duration // or dependsOnSize
	assignmentInterval time.Duration // or dependsOnSize
}

// dependsOnSize stands for an interval that the group does not override. It then grows with the group.
const dependsOnSize time.Duration = -1

// configOf returns the sidecars' settings with a group's overrides applied.
func (s *State) configOf(id string) groupConfig {
	c := groupConfig{
		sessionTimeout:     s.cfg.Consumer.SessionTimeout,
		heartbeatInterval:  dependsOnSize,
		assignmentInterval: dependsOnSize,
	}
	if value := s.table(ConfigRecord)[id]; value != nil {
		c.apply(decodeConfig(value))
	}
	return c
}

// apply sets the fields for which values has an override.
func (c *groupConfig) apply(values map[string]string) {
	fields := map[string]*time.Duration{
		configSession:    &c.sessionTimeout,
		configHeartbeat:  &c.heartbeatInterval,
		configAssignment: &c.assignmentInterval,
	}

	for name, field := range fields {
		if ms, err := strconv.ParseInt(values[name], 10, 32); err == nil {
			*field = duration(int32(ms))
		}
	}
}

// ConfigEntry is an entry of a group's configuration.
type ConfigEntry struct {
	Name, Value string
	Overridden  bool // overridden for this group
	Boolean     bool // otherwise the value is an integer
}

// Config returns the per-group settings that the sidecars store. As in Kafka, the group does not have to exist.
func (s *State) Config(id string) []ConfigEntry {
	overrides := decodeConfig(s.table(ConfigRecord)[id])
	ms := func(d time.Duration) string { return strconv.Itoa(int(millis(d))) }
	entries := []ConfigEntry{
		{Name: configAssignment, Value: "0"},
		{Name: configOffload, Value: "false", Boolean: true},
		{Name: configHeartbeat, Value: ms(s.cfg.Consumer.HeartbeatInterval)},
		{Name: configSession, Value: ms(s.cfg.Consumer.SessionTimeout)},
	}

	for i := range entries {
		if value, set := overrides[entries[i].Name]; set {
			entries[i].Value = value
			entries[i].Overridden = true
		}
	}
	return entries
}

// MergeConfig validates changes to a group's overrides and returns the resulting overrides, without storing them. A nil
// value removes an override. If replace is set, all existing overrides are dropped first.
func (s *State) MergeConfig(id string, changes map[string]*string, replace bool) (map[string]string, error) {
	if id == "" || len(id) > maxStringBytes {
		return nil, fmt.Errorf("the group id must be 1 to %d bytes long", maxStringBytes)
	}

	values := map[string]string{}
	if !replace {
		values = decodeConfig(s.table(ConfigRecord)[id])
	}

	for _, name := range slices.Sorted(maps.Keys(changes)) {
		if changes[name] == nil {
			delete(values, name)
			continue
		}
		value, err := s.cfg.Consumer.normalize(name, strings.TrimSpace(*changes[name]))
		if err != nil {
			return nil, err
		}
		values[name] = value
	}

	c := groupConfig{sessionTimeout: s.cfg.Consumer.SessionTimeout}
	c.apply(values)
	if c.heartbeatInterval >= c.sessionTimeout {
		return nil, fmt.Errorf("%s must be less than %s", configHeartbeat, configSession)
	}
	return values, nil
}

// ConfigOrder returns the names of a group's settings in an order in which they can be applied one at a time: the
// session timeout comes before the heartbeat interval, which must be less.
func ConfigOrder(config map[string]*string) []string {
	names := slices.Sorted(maps.Keys(config))
	if i := slices.Index(names, configSession); i > 0 {
		names[0], names[i] = names[i], names[0]
	}
	return names
}

// normalize validates a setting and returns its value in canonical form.
func (cfg *ConsumerConfig) normalize(name, value string) (string, error) {
	var minValue, maxValue time.Duration
	var flags string
	switch name {
	case configOffload:
		value = strings.ToLower(value)
		if value != "true" && value != "false" {
			return "", fmt.Errorf("%s must be true or false, not %q", name, displayName(value))
		}
		return value, nil
	case configSession:
		minValue = cfg.MinSessionTimeout
		maxValue = cfg.MaxSessionTimeout
		flags = " (the sidecars' --group-consumer-min-session-timeout and --group-consumer-max-session-timeout)"
	case configHeartbeat:
		minValue = cfg.MinHeartbeatInterval
		maxValue = cfg.MaxHeartbeatInterval
		flags = " (the sidecars' --group-consumer-min-heartbeat-interval and --group-consumer-max-heartbeat-interval)"
	case configAssignment:
		maxValue = maxAssignmentInterval
	default:
		return "", fmt.Errorf("unknown group configuration %s", displayName(name))
	}

	ms, err := strconv.ParseInt(value, 10, 32)
	if err != nil || ms < minValue.Milliseconds() || ms > maxValue.Milliseconds() {
		return "", fmt.Errorf("%s must be between %d and %d%s, not %q",
			name, minValue.Milliseconds(), maxValue.Milliseconds(), flags, displayName(value))
	}
	return strconv.FormatInt(ms, 10), nil
}

// Configure stores a group's overrides, which the caller must have validated.
func (e Editor) Configure(id string, values map[string]string) {
	// A group that has had overrides keeps an empty record, which tells a handover that they were deleted.
	hasRecord := e.s.Lookup(ConfigRecord, id) != nil
	if len(values) > 0 || hasRecord {
		e.Put(ConfigRecord, id, encodeConfig(values))
	}
}

func encodeConfig(values map[string]string) []byte {
	dst := newConsumerValue(64)
	dst = kbin.AppendInt32(dst, int32(len(values)))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		dst = kbin.AppendString(dst, name)
		dst = kbin.AppendString(dst, values[name])
	}
	return dst
}

func decodeConfig(value []byte) map[string]string {
	r := newConsumerReader(value)
	values := map[string]string{}
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		name := r.String()
		values[name] = r.String()
	}
	return values
}
