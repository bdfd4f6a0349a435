package tracing

import (
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// flushBytes is how much output is buffered between writes.
const flushBytes = 64 << 10

// Groups is a snapshot of the consumer groups. It must not be modified once it has been published.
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
	Commits                       uint32         // offsets committed since this sidecar became active
	Unprotected                   bool           // a direct consumer could join the same group upstream
	Node                          int32          // broker id reported as the group's coordinator; -1 if none
	Status                        string         // the name of a diagnosis.Status; empty if not known yet
	StatusSince                   time.Time      // when Status became worse than moving
	Idle                          int            // members without partitions
	Owners                        []Member       // all members, indexed by GroupPartition.Owner
	Topics                        []GroupTopic   // sorted by name
	Activity                      *GroupActivity // nil if unknown
}

// GroupActivity is a group's recent past. It appears in reports, not in metrics.
type GroupActivity struct {
	LagTrend []int64  `json:"lag_trend"` // total lag at regular intervals, ending with the current one
	Rates    *Rates   `json:"rates,omitempty"`
	Blocked  *Blocked `json:"blocked,omitempty"`
	// Losses are the times, in Unix milliseconds, of the last scans that found a member replaced at a stuck offset.
	Losses []int64 `json:"losses_ms,omitempty"`

	Uncommitted    Uncommitted `json:"uncommitted,omitzero"`
	Backlog        bool        `json:"backlog,omitempty"`          // the group's commits leave old records unread
	CatchUpSeconds float64     `json:"catch_up_seconds,omitempty"` // until that ends, at the current rates
}

// Uncommitted counts what a total lag leaves out: the partitions that have records but no committed offset.
type Uncommitted struct {
	Partitions int   `json:"partitions"`
	Records    int64 `json:"records"`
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
	Consumed float64 `json:"consumed"`
	Produced float64 `json:"produced"`
}

// Blocked counts the partitions in which a group's consumers make no progress, and names the first.
type Blocked struct {
	Partitions int    `json:"partitions"`
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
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

// PublishGroups publishes the snapshot that /metrics exports while this sidecar is active. nil clears it.
func (m *Metrics) PublishGroups(g *Groups) {
	if m != nil {
		m.groups.Store(g)
	}
}

// Groups returns the most recently published snapshot, or nil.
func (m *Metrics) Groups() *Groups {
	if m == nil {
		return nil
	}
	return m.groups.Load()
}

// row is what one sample describes. Fields that do not apply at its level are unset.
type row struct {
	cluster           string
	groups            *Groups
	group             *Group
	topic             *GroupTopic
	partition         *GroupPartition
	log               *TopicLog
	logPartitionIndex int // index into log.Partitions
}

// visitRows calls yield for each row at level l. The row is reused between calls.
func (g *Groups) visitRows(l level, cluster string, yield func(*row)) {
	r := row{cluster: cluster, groups: g}
	switch l {
	case perCluster:
		yield(&r)
	case perTopicLog, perLogPartition:
		for i := range g.Logs {
			r.log = &g.Logs[i]
			if l == perTopicLog {
				yield(&r)
				continue
			}
			for r.logPartitionIndex = range r.log.Partitions {
				yield(&r)
			}
		}
	default:
		for i := range g.Groups {
			if g.Many {
				return
			}
			r.group = &g.Groups[i]
			r.visitGroup(l, yield)
		}
	}
}

// visitGroup calls yield for each row at level l within r.group.
func (r *row) visitGroup(l level, yield func(*row)) {
	if l == perGroup {
		yield(r)
		return
	}
	for i := range r.group.Topics {
		r.topic = &r.group.Topics[i]
		if l == perTopic {
			yield(r)
			continue
		}
		for j := range r.topic.Partitions {
			r.partition = &r.topic.Partitions[j]
			yield(r)
		}
	}
}

// write renders the group metrics, including the given families, in the Prometheus text format. It formats them
// directly because the client libraries take several microseconds per line, and there may be 100,000 lines.
func (g *Groups) write(w io.Writer, cluster string, families []string) (err error) {
	if g == nil {
		return nil
	}
	out := make([]byte, 0, flushBytes+4096)
	for i := range groupSeries {
		s := &groupSeries[i]
		if s.family != "" && !slices.Contains(families, s.family) {
			continue
		}
		out = append(append(append(append(out, "# HELP "...), s.name...), ' '), s.help...)
		typeName := map[kind]string{counter: " counter\n", gauge: " gauge\n"}[kindOf(s.name)]
		out = append(append(append(out, "\n# TYPE "...), s.name...), typeName...)
		g.visitRows(s.level, cluster, func(r *row) {
			v := s.value(r)
			if math.IsNaN(v) || err != nil {
				return
			}
			out = append(out, s.name...)
			separator := byte('{')
			for _, l := range s.labels {
				out = append(append(append(out, separator), l.name...), '=', '"')
				if l.text != nil {
					out = appendLabelValue(out, l.text(r))
				} else {
					out = strconv.AppendInt(out, l.number(r), 10)
				}
				out, separator = append(out, '"'), ','
			}
			out = append(appendValue(append(out, '}', ' '), v), '\n')
			if len(out) >= flushBytes {
				_, err = w.Write(out)
				out = out[:0]
			}
		})
	}
	if err == nil {
		_, err = w.Write(out)
	}
	return err
}

// appendValue appends an integer in full, and any other value with three decimals.
func appendValue(dst []byte, v float64) []byte {
	if v == math.Trunc(v) && math.Abs(v) < 1<<63 {
		return strconv.AppendInt(dst, int64(v), 10)
	}
	return strconv.AppendFloat(dst, v, 'f', 3, 64)
}

// appendLabelValue appends an escaped label value. Group ids need not be UTF-8, and one invalid value would fail the
// whole scrape.
func appendLabelValue(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c == '"' || c == '\\' || c == '\n' || c >= utf8.RuneSelf {
			return append(dst, labelEscaper.Replace(sanitizeUTF8(s))...)
		}
	}
	return append(dst, s...)
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
