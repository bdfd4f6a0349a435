package group

import (
	"fmt"
	"math"
	"slices"
	"time"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A limit that the operator has not set is the brokers', so that a client which works with them works with the sidecars.
// Until the brokers have responded, it allows everything. If they do not reveal it, it is assumed to have its default.

// The brokers' names for the limits that can be assumed wrongly for a join or commit.
const (
	minSessionLimit = "group.min.session.timeout.ms"
	maxSessionLimit = "group.max.session.timeout.ms"
	metadataLimit   = "offset.metadata.max.bytes"
)

// BrokerLimit is a setting that the sidecars take from the brokers, unless Flag is set.
type BrokerLimit struct {
	Name, Flag string
	widest     int32 // the value until the brokers have responded; 0 keeps the default
	set        func(c *Config, value int32)
}

// BrokerLimits lists all of them.
var BrokerLimits = []BrokerLimit{
	{minSessionLimit, "group-min-session-timeout", 1, func(c *Config, v int32) { c.MinSessionTimeout = duration(v) }},
	{maxSessionLimit, "group-max-session-timeout", math.MaxInt32,
		func(c *Config, v int32) { c.MaxSessionTimeout = duration(v) }},
	{"group.max.size", "group-max-size", 0, func(c *Config, v int32) { c.MaxSize = int(v) }},
	{metadataLimit, "offset-metadata-max-bytes", math.MaxInt16,
		func(c *Config, v int32) { c.OffsetMetadataMaxSize = min(int(v), math.MaxInt16) }},

	{"group.consumer.session.timeout.ms", "group-consumer-session-timeout", 0,
		func(c *Config, v int32) { c.Consumer.SessionTimeout = duration(v) }},
	{"group.consumer.min.session.timeout.ms", "group-consumer-min-session-timeout", 1,
		func(c *Config, v int32) { c.Consumer.MinSessionTimeout = duration(v) }},
	{"group.consumer.max.session.timeout.ms", "group-consumer-max-session-timeout", math.MaxInt32,
		func(c *Config, v int32) { c.Consumer.MaxSessionTimeout = duration(v) }},
	{"group.consumer.max.heartbeat.interval.ms", "group-consumer-max-heartbeat-interval", math.MaxInt32,
		func(c *Config, v int32) { c.Consumer.MaxHeartbeatInterval = duration(v) }},
	{"group.consumer.max.size", "group-consumer-max-size", 0, func(c *Config, v int32) { c.Consumer.MaxSize = int(v) }},

	// Unlike Kafka: the brokers can only widen these two. The sidecars' heartbeats are more frequent on purpose, and
	// private offsets have no other copy.
	{"group.consumer.min.heartbeat.interval.ms", "group-consumer-min-heartbeat-interval", 1, func(c *Config, v int32) {
		c.Consumer.MinHeartbeatInterval = min(c.Consumer.MinHeartbeatInterval, duration(v))
	}},
	{"offsets.retention.minutes", "offsets-retention", 0, func(c *Config, v int32) {
		const century = 100 * 365 * 24 * 60
		c.OffsetsRetention = max(c.OffsetsRetention, time.Duration(min(v, century))*time.Minute)
	}},
}

// UseBrokerLimits applies the brokers' values, by name, to the limits in Config.FromBrokers. They are nil until the
// brokers have responded.
func (s *State) UseBrokerLimits(values map[string]int32) {
	s.cfg = s.configured
	s.assumedLimits = nil

	for _, limit := range BrokerLimits {
		value, isRevealed := values[limit.Name]
		switch {
		case !slices.Contains(s.cfg.FromBrokers, limit.Name):
		case isRevealed:
			limit.set(&s.cfg, value)
		case values != nil:
			s.assumedLimits = append(s.assumedLimits, limit.Name)
		case limit.widest != 0:
			limit.set(&s.cfg, limit.widest)
		}
	}
}

// Needs is what a group's clients ask of its coordinator, as far as that has limits. Zero values ask for nothing.
type Needs struct {
	sessionTimeout time.Duration
	assignor       string
	metadata       int // in UTF-16 units

	ClassicMembers, ConsumerMembers int // by the type of the group
}

// NeedsOf returns the Needs of a join or commit.
func NeedsOf(req kmsg.Request) (n Needs) {
	switch req := req.(type) {
	case *kmsg.JoinGroupRequest:
		n.sessionTimeout = duration(req.SessionTimeoutMillis)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		n.assignor = stringOrEmpty(req.ServerAssignor)
	case *kmsg.OffsetCommitRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				n.addMetadata(stringOrEmpty(p.Metadata))
			}
		}
	}
	return n
}

// NeedsOfOffsets returns the Needs of the commits that have stored these offsets.
func NeedsOfOffsets(offsets []Offset) (n Needs) {
	for _, o := range offsets {
		n.addMetadata(o.Metadata)
	}
	return n
}

func (n *Needs) addMetadata(metadata string) {
	length := 0
	for _, r := range metadata {
		length += utf16.RuneLen(r)
	}
	n.metadata = max(n.metadata, length)
}

// Excess is a need that the sidecars would refuse.
type Excess struct {
	Problem
	IsAssumed bool // the limit is a default, and the brokers may allow more
}

// ExcessOf returns a limit that the needs exceed, or nil.
func (s *State) ExcessOf(n Needs) *Excess {
	cfg := &s.cfg
	session := n.sessionTimeout.Milliseconds()
	switch {
	case session != 0 && n.sessionTimeout < cfg.MinSessionTimeout:
		return s.excess(minSessionLimit, fmt.Sprintf("session.timeout.ms=%d", session),
			fmt.Sprintf("--group-min-session-timeout %v", n.sessionTimeout))
	case n.sessionTimeout > cfg.MaxSessionTimeout:
		return s.excess(maxSessionLimit, fmt.Sprintf("session.timeout.ms=%d", session),
			fmt.Sprintf("--group-max-session-timeout %v", n.sessionTimeout))
	case n.metadata > cfg.OffsetMetadataMaxSize:
		return s.excess(metadataLimit, fmt.Sprintf("offset metadata of %d characters", n.metadata),
			"--offset-metadata-max-bytes to the brokers' "+metadataLimit)
	case n.ClassicMembers > cfg.MaxSize:
		return s.excess("", fmt.Sprintf("%d members", n.ClassicMembers), "a higher --group-max-size")
	case n.ConsumerMembers > cfg.Consumer.MaxSize:
		return s.excess("", fmt.Sprintf("%d members", n.ConsumerMembers), "a higher --group-consumer-max-size")
	case n.assignor != "" && !slices.Contains(cfg.Consumer.Assignors, n.assignor):
		return &Excess{Problem: Problem{
			Cause: fmt.Sprintf("the sidecars would refuse its assignor %q", displayName(n.assignor)),
			Hint:  "set the consumers' group.remote.assignor to " + joinNames(cfg.Consumer.Assignors),
		}}
	}
	return nil
}

// excess describes a need that exceeds a limit, given the sidecars' setting that would allow it.
func (s *State) excess(limit, need, setting string) *Excess {
	e := &Excess{IsAssumed: slices.Contains(s.assumedLimits, limit)}
	e.Cause = "the sidecars would refuse its " + need
	e.Hint = "set " + setting + " on all sidecars"
	if e.IsAssumed {
		e.Hint += ", or grant their user DescribeConfigs on the cluster, so that they use the brokers' limits"
	}
	return e
}
