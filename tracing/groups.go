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

// flushBytes is how many bytes of lines are written at a time.
const flushBytes = 64 << 10

// Groups is what is known of consumer groups at a moment. Once shown it never changes.
type Groups struct {
	Groups []Group    // in the order of their names
	Many   bool       // too many to show: Groups has the first ones, for requests by name
	Logs   []TopicLog // of the topics that they have committed offsets of, in order
	Took   time.Duration
}

// Group is a consumer group.
type Group struct {
	Name                          string
	Type                          string // classic or consumer
	State, ProtocolType, Protocol string
	Members                       int
	Commits                       uint32 // offsets committed since this sidecar is active
	Unprotected                   bool   // a consumer that bypasses the sidecars could join besides its members
	Node                          int32  // the broker that stands for it; -1: none
	Status                        Status
	StatusSince                   time.Time    // since when it is worse than moving
	Idle                          int          // members without partitions
	Owners                        []Member     // all members, by the numbers in GroupPartition
	Topics                        []GroupTopic // in order
}

// Member is a member of a group.
type Member struct{ ID, ClientID, Host string }

// GroupTopic is a group's progress in a topic.
type GroupTopic struct {
	Name       string
	Committed  int              // partitions with a committed offset
	Offset     int64            // sum of these offsets
	LagKnown   bool             // of any partition; the rest is about those
	Lag        int64            // sum
	LagMax     int64            // of a partition
	SecondsMax float64          // of a partition
	Status     Status           // the worst of a partition
	Verdict    Verdict          // the same; 0: not needed
	Members    int              // with partitions of it
	Assigned   int              // partitions that they have
	Partitions []GroupPartition // all of the topic, in order; nil when there are too many to show
}

// GroupPartition is a group's progress in a partition.
type GroupPartition struct {
	Partition int32
	Owner     int32   // in Group.Owners; -1: none
	Offset    int64   // committed; -1: none
	Lag       int64   // records from there to the end of the log; -1: unknown
	Seconds   float64 // since the first of them was written; NaN: unknown
	Verdict   Verdict
}

// TopicLog is where the logs of a topic begin and end.
type TopicLog struct {
	Name       string
	Count      int            // of its partitions
	Partitions []PartitionLog // by number; nil when there are too many to show
}

// PartitionLog is where a log begins and ends; -1: unknown.
type PartitionLog struct{ Start, End int64 }

// Topic returns the entry of a topic, or a new one. It is valid until the next new one.
func (g *Group) Topic(name string) *GroupTopic {
	i, found := slices.BinarySearchFunc(g.Topics, name, func(t GroupTopic, name string) int { return strings.Compare(t.Name, name) })
	if !found {
		g.Topics = slices.Insert(g.Topics, i, GroupTopic{Name: name})
	}
	return &g.Topics[i]
}

// ShowGroups makes /metrics show these groups from now on, while this sidecar is active; nil: none.
func (m *Metrics) ShowGroups(g *Groups) {
	if m != nil {
		m.groups.Store(g)
	}
}

// Groups returns the last value of ShowGroups.
func (m *Metrics) Groups() *Groups {
	if m == nil {
		return nil
	}
	return m.groups.Load()
}

// row is the subject of one line. Fields outside its level are unset.
type row struct {
	cluster   string
	groups    *Groups
	group     *Group
	topic     *GroupTopic
	partition *GroupPartition
	log       *TopicLog
	number    int // of log's partition
}

// visitRows visits everything of a level.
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
			for r.number = range r.log.Partitions {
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

// visitGroup visits everything of a level in the row's group.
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

// write writes all series of the families as Prometheus text. All libraries for that take several microseconds a line, and
// there may be a hundred thousand.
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
		out = append(append(append(out, "\n# TYPE "...), s.name...), map[kind]string{counter: " counter\n", gauge: " gauge\n"}[kindOf(s.name)]...)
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

// appendValue writes whole numbers with all digits, and others to the thousandth.
func appendValue(dst []byte, v float64) []byte {
	if v == math.Trunc(v) && math.Abs(v) < 1<<63 {
		return strconv.AppendInt(dst, int64(v), 10)
	}
	return strconv.AppendFloat(dst, v, 'f', 3, 64)
}

// appendLabelValue writes a label's value. A scraper refuses everything if one of them is not UTF-8, as group ids may be.
func appendLabelValue(dst []byte, s string) []byte {
	for i := range len(s) {
		if c := s[i]; c == '"' || c == '\\' || c == '\n' || c >= utf8.RuneSelf {
			return append(dst, labelEscaper.Replace(sanitizeUTF8(s))...)
		}
	}
	return append(dst, s...)
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)
