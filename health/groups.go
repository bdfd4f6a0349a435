package health

import (
	"slices"
	"strings"
	"time"
)

// Groups is what one scan has measured. It must not be modified once it has been published.
type Groups struct {
	Groups []Group    // sorted by name
	Many   bool       // too many to export; Groups holds only the first ones, for lookups by name
	Logs   []TopicLog // topics in which the groups have committed offsets, sorted
	Took   time.Duration
}

// Group is a consumer group.
type Group struct {
	Name                          string
	Type                          string // classic or consumer
	State, ProtocolType, Protocol string
	Members                       int
	Commits                       uint32       // offsets committed since this sidecar became active
	Unprotected                   bool         // a direct consumer could join the same group upstream
	Node                          int32        // broker id reported as the group's coordinator; -1 if none
	Status                        Status       // see StatusWith
	Progress                      Status       // of the worst partition
	ProgressSince                 time.Time    // when Progress became worse than moving
	RateLimit                     int64        // records per second; 0 if there is no limit
	Idle                          int          // members without partitions
	Owners                        []Member     // all members, indexed by GroupPartition.Owner
	Topics                        []GroupTopic // sorted by name
	Activity                      *Activity    // nil if unknown
}

// Activity is a group's recent past. It appears in reports, not in metrics.
type Activity struct {
	LagTrend []int64  `json:"lag_trend"`         // total lag at regular intervals, ending with the current one
	Rates    *Rates   `json:"rates,omitempty"`   // how fast the group consumes, and records arrive
	Blocked  *Blocked `json:"blocked,omitempty"` // the partitions in which it makes no progress
	Paused   int      `json:"paused,omitempty"`  // the number of paused partitions
	// Losses are the times, in Unix milliseconds, of the last scans that found a member replaced at a stuck offset.
	Losses []int64 `json:"losses_ms,omitempty"`

	Uncommitted    Uncommitted `json:"uncommitted,omitzero"`       // what the total lag leaves out, for lack of a commit
	Backlog        bool        `json:"backlog,omitempty"`          // the group's commits leave old records unread
	CatchUpSeconds float64     `json:"catch_up_seconds,omitempty"` // until that ends, at the current rates
}

// IsCrashing reports whether the group is in a crash loop. a may be nil.
func (a *Activity) IsCrashing() bool { return a != nil && a.Blocked != nil && a.Blocked.CrashLoop }

// Uncommitted counts what a total lag leaves out: the partitions that have records but no committed offset.
type Uncommitted struct {
	Partitions int   `json:"partitions"` // how many partitions have records but no commit
	Records    int64 `json:"records"`    // how many records they have
}

// Add counts a partition n times, unless it has no records.
func (u *Uncommitted) Add(n int, records int64) {
	if records > 0 {
		u.Partitions += n
		u.Records += int64(n) * records
	}
}

// Rates is how fast a group's committed offsets and the ends of its partitions advance, per second.
type Rates struct {
	Consumed float64 `json:"consumed"` // offsets committed per second
	Produced float64 `json:"produced"` // offsets appended per second
}

// Blocked counts the partitions in which a group's consumers make no progress, and names the first.
type Blocked struct {
	Partitions int    `json:"partitions"`           // how many partitions make no progress
	Topic      string `json:"topic"`                // the topic of the first
	Partition  int32  `json:"partition"`            // its number
	CrashLoop  bool   `json:"crash_loop,omitempty"` // their members keep being replaced
}

// Member is a member of a group.
type Member struct{ ID, ClientID, Host string }

// GroupTopic is a group's progress in a topic.
type GroupTopic struct {
	Name       string
	Committed  int              // partitions with a committed offset
	Offset     int64            // sum of these offsets
	LagKnown   bool             // lag is known for some partition; the lag fields cover only those
	Lag        int64            // sum over partitions
	LagMax     int64            // largest lag of a partition
	SecondsMax float64          // largest lag of a partition, in seconds
	Verdict    Verdict          // worst verdict of a partition; 0 if not computed
	Members    int              // members assigned partitions of this topic
	Assigned   int              // partitions assigned to members
	Partitions []GroupPartition // all partitions, in order; nil if there are too many to export
}

// GroupPartition is a group's progress in a partition.
type GroupPartition struct {
	Partition int32
	Owner     int32   // index into Group.Owners; -1 if unassigned
	Offset    int64   // committed offset; -1 if none
	Lag       int64   // records between Offset and the log end; -1 if unknown
	Seconds   float64 // age of the first of those records; NaN if unknown
	Verdict   Verdict
}

// TopicLog holds the start and end offsets of a topic's partitions.
type TopicLog struct {
	Name       string
	Count      int            // number of partitions
	Partitions []PartitionLog // indexed by partition; nil if there are too many to export
}

// PartitionLog holds a partition's log start and end offsets. An unknown offset is -1.
type PartitionLog struct{ Start, End int64 }

// Find returns a group, or nil. all may be nil.
func (all *Groups) Find(name string) *Group {
	if all == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(all.Groups, name, func(g Group, name string) int {
		return strings.Compare(g.Name, name)
	})
	if !found {
		return nil
	}
	return &all.Groups[i]
}

// StatusNumber returns the number of the group's status or, if that has none, of its progress. It may be NoNumber.
func (g *Group) StatusNumber() int {
	if number := Statuses[g.Status].Number; number != NoNumber {
		return number
	}
	return Statuses[g.Progress].Number
}

// SecondsBehind returns the largest lag of the group's partitions, in seconds.
func (g *Group) SecondsBehind() (most float64) {
	for i := range g.Topics {
		most = max(most, g.Topics[i].SecondsMax)
	}
	return most
}

// Lag returns the group's total lag, and whether it is known in any partition.
func (g *Group) Lag() (total int64, isKnown bool) {
	for i := range g.Topics {
		total += g.Topics[i].Lag
		isKnown = isKnown || g.Topics[i].LagKnown
	}
	return total, isKnown
}

// Topic returns the entry for a topic, adding it if needed. The pointer is valid until another topic is added.
func (g *Group) Topic(name string) *GroupTopic {
	byName := func(t GroupTopic, name string) int { return strings.Compare(t.Name, name) }
	i, found := slices.BinarySearchFunc(g.Topics, name, byName)
	if !found {
		g.Topics = slices.Insert(g.Topics, i, GroupTopic{Name: name})
	}
	return &g.Topics[i]
}

// Verdict is a consumer status as Burrow defines it, with Burrow's numeric values.
type Verdict uint8

// Verdict values. A group reports VerdictFailing in place of the three verdicts that follow it.
const (
	VerdictOK      Verdict = iota + 1
	VerdictSlow            // lag keeps growing
	VerdictFailing         // a partition is stopped, stalled or rewound
	VerdictStopped         // has lag and no longer commits
	VerdictStalled         // has lag and keeps committing the same offset
	VerdictRewound         // moved backwards and has not caught up
)
