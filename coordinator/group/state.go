package group

import (
	"maps"
	"math"
	"slices"
	"time"
	"unicode/utf8"
)

// LogPartitions is the number of partitions of __consumer_offsets.
const LogPartitions = 50

// DefaultConfig has Kafka's defaults, but for the consumer protocol's heartbeats.
func DefaultConfig() Config {
	return Config{
		InitialRebalanceDelay: 3 * time.Second,
		MinSessionTimeout:     6 * time.Second,
		MaxSessionTimeout:     30 * time.Minute,
		MaxSize:               math.MaxInt32,
		OffsetMetadataMaxSize: 4096,
		OffsetsRetention:      7 * 24 * time.Hour,
		OffsetsRetentionCheck: 10 * time.Minute,
		MaxSessions:           1 << 16,
		OwnTopic:              true,
		Consumer: ConsumerConfig{
			SessionTimeout: 45 * time.Second, MinSessionTimeout: 45 * time.Second, MaxSessionTimeout: time.Minute,
			HeartbeatInterval: 2 * time.Second, MinHeartbeatInterval: 500 * time.Millisecond, MaxHeartbeatInterval: 15 * time.Second,
			MaxSize: math.MaxInt32, Assignors: Assignors, Upgrades: true, Downgrades: true,
		},
	}
}

// State is all groups and their offsets. It is not safe for concurrent use: one goroutine owns it.
type State struct {
	cfg         Config
	groups      map[string]*group
	sessions    sessionTable
	withRecords map[string]bool   // groups with records of their kind: not the simple ones, of which there may be many
	homes       map[string][]byte // the records of groups that are not, or not quite, at home here
	configs     map[string][]byte // the records of groups' own configurations
	doubt       doubt
	catalog     Catalog
	snapshots   Snapshots            // nil: only topic ids identify topics
	mirrored    func(id string) bool // nil: no group is
	keys        int                  // with a record
	bytes       int                  // their memory (size.go)

	// Soft state of one activation.
	active     bool
	term       uint64
	seq        uint64 // of the session records of this term
	timers     timers
	sweeper    timer
	sweep      sweep
	closed     closedSessions
	unverified map[string]*unverifiedCommits // by topic

	// State of the current Step or Tick.
	now           time.Time
	eff           Effects
	in            Input     // of the Step
	duplicate     bool      // the request has yielded its records before: do not yield them again
	problem       Problem   // why the request was rejected
	dirtyMachines []machine // those with records for its end, each once
}

// NewState gives a State without groups, inactive.
func NewState(cfg Config) *State {
	s := &State{
		cfg:         cfg,
		groups:      map[string]*group{},
		withRecords: map[string]bool{},
		sessions:    sessionTable{byID: map[Session]*sessionEntry{}},
		homes:       map[string][]byte{},
		configs:     map[string][]byte{},
		catalog:     noCatalog{},
	}
	s.sweeper.handler = &s.sweep
	return s
}

// Mirror says which groups' offsets are written to the upstream, where newer ones count if others could use the group.
func (s *State) Mirror(mirrored func(id string) bool) { s.mirrored = mirrored }

// Activate begins an activation: from now on Step and Tick may be called, until Deactivate. Every timer is armed in
// full, as Kafka's coordinator does after loading a partition (GroupMetadataManager.onLoaded), so that a failover
// costs nobody its membership.
func (s *State) Activate(now time.Time, term uint64) Effects {
	if s.active {
		s.Deactivate()
	}
	s.begin(now)
	s.active, s.term = true, term
	for e := s.sessions.first; e != nil; e = e.next {
		if v := decodeSession(e.value); v.term == term {
			s.seq = max(s.seq, v.seq)
		}
	}
	s.timers.arm(&s.sweeper, now, s.cfg.OffsetsRetentionCheck)
	for _, id := range slices.Sorted(maps.Keys(s.withRecords)) {
		g := s.groups[id]
		g.records.groupType().load(s, g)
	}
	return s.finish()
}

// Rearm gives every timer its full time again: the process was paused, and clients could not be heard.
func (s *State) Rearm(now time.Time) { s.timers.rearm(now) }

// Deactivate ends the activation: parked calls are forgotten unanswered, pending member ids and timers dropped. The
// state left equals a replay of the records.
func (s *State) Deactivate() {
	s.active, s.term, s.seq = false, 0, 0
	s.timers = timers{}
	s.sweeper = timer{handler: &s.sweep}
	s.sweep, s.closed = sweep{}, closedSessions{}
	s.doubt.over, s.unverified = nil, nil
	for _, g := range s.groups {
		g.runtime, g.lastUsed, g.commits = nil, 0, 0
		s.dropIfUnused(g)
	}
}

// find gives a group that exists.
func (s *State) find(id string) *group {
	g := s.groups[id]
	if g == nil || !g.exists() {
		return nil
	}
	if g.runtime == nil && g.records != nil {
		g.records.groupType().load(s, g)
	}
	return g
}

// findAndTouch is find for requests that use a group. Mere looks, as by exporters at all groups, must not keep its offsets from expiring.
func (s *State) findAndTouch(id string) *group {
	g := s.find(id)
	if g != nil {
		g.lastUsed = s.now.UnixMilli()
	}
	return g
}

// setMachine gives the group a state machine; its is the part of m that all of them have.
func (g *group) setMachine(m machine, its *machineBase) {
	*its = machineBase{impl: m, group: g}
	g.runtime = its
}

// machine is the group's state machine. Groups without one share simple, to ask it and never to change it.
func (g *group) machine() machine {
	if g == nil || g.runtime == nil {
		return simpleGroup
	}
	return g.runtime.impl
}

// PartitionOf is the partition of __consumer_offsets that a group belongs to: the absolute value of Java's hash of the
// string over its UTF-16 units, where that of MIN_VALUE is 0 (Utils.abs), modulo 50.
func PartitionOf(group string) int32 { return PartitionIn(group, LogPartitions) }

// PartitionIn is PartitionOf where that topic has another number of partitions.
func PartitionIn(group string, partitions int32) int32 {
	h := javaHash(group)
	if h == math.MinInt32 {
		return 0
	}
	return max(h, -h) % partitions
}

// javaHash is java.lang.String.hashCode.
func javaHash(s string) int32 {
	var h int32
	for _, r := range s {
		if r >= 1<<16 {
			r -= 1 << 16
			h = 31*h + (0xd800 + r>>10)
			h = 31*h + (0xdc00 + r&0x3ff)
		} else {
			h = 31*h + r
		}
	}
	return h
}

// utf16Longer says whether s has more than limit UTF-16 units, which is what Kafka counts.
func utf16Longer(s string, limit int) bool {
	if len(s) <= limit {
		return false
	}
	n := utf8.RuneCountInString(s)
	for _, r := range s {
		if r >= 1<<16 {
			n++
		}
	}
	return n > limit
}

func millis(d time.Duration) int32    { return int32(d / time.Millisecond) }
func duration(ms int32) time.Duration { return time.Duration(ms) * time.Millisecond }
