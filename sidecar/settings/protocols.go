package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// parseWordList parses a comma-separated list of allowed words and drops duplicates.
func parseWordList(text string, allowed ...string) (words []string, err error) {
	for word := range strings.SplitSeq(text, ",") {
		word = strings.TrimSpace(word)
		if err := OneOf(word, allowed...); err != nil {
			return nil, err
		}
		if !slices.Contains(words, word) {
			words = append(words, word)
		}
	}
	return words, nil
}

func parseGroupProtocols(consumer *bool, text string) error {
	names, err := parseWordList(text, group.ClassicType, group.ConsumerType)
	if err == nil && !slices.Contains(names, group.ClassicType) {
		return errors.New("the classic protocol cannot be disabled: use classic or classic,consumer")
	}
	*consumer = slices.Contains(names, group.ConsumerType)
	return err
}

func parseAssignors(into *[]string, text string) (err error) {
	*into, err = parseWordList(text, group.Assignors...)
	return err
}

func (config *Config) validateConsumer() error {
	c := &config.Coordinator.Group.Consumer
	// The default interval is not checked: the coordinator shortens it to fit the session timeout.
	intervalIsSet := config.IsSet("group-consumer-heartbeat-interval")
	switch {
	case c.MinSessionTimeout > c.MaxSessionTimeout:
		return fmt.Errorf("--group-consumer-min-session-timeout %v is above --group-consumer-max-session-timeout %v",
			c.MinSessionTimeout, c.MaxSessionTimeout)
	case c.MinHeartbeatInterval > c.MaxHeartbeatInterval:
		return fmt.Errorf("--group-consumer-min-heartbeat-interval %v is above "+
			"--group-consumer-max-heartbeat-interval %v",
			c.MinHeartbeatInterval, c.MaxHeartbeatInterval)
	case intervalIsSet && c.SessionTimeout > 0 && c.HeartbeatInterval >= c.SessionTimeout:
		return fmt.Errorf("--group-consumer-heartbeat-interval %v is not below --group-consumer-session-timeout %v",
			c.HeartbeatInterval, c.SessionTimeout)
	}
	return nil
}

// LimitsFromBrokers returns [group.Config.FromBrokers]. The broker inside 'dev' has no limits of its own.
func (config *Config) LimitsFromBrokers() (names []string) {
	for _, limit := range group.BrokerLimits {
		if !config.IsSet(limit.Flag) && !config.Mirror.EmbeddedBroker {
			names = append(names, limit.Name)
		}
	}
	return names
}
