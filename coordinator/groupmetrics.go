package coordinator

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxShown groups, and topics of theirs, are shown individually, whatever the limit for partitions is; if there are more, they
// are only counted.
const maxShown = 10_000

// round is one look at all groups.
type round struct {
	*Lag
	now     time.Time
	topics  map[string]struct{} // topics in which groups have committed offsets
	commits map[groupPartition]commits
	courses courses
	tails   map[string]map[int32]int64
	watched int // partitions in courses
	asks    int // in tails
	remote  []string

	all           tracing.Groups
	count, hidden int // groups
	lines         int // partitions to show
	sums          int // groups and their topics, which have sums
}

func (l *Lag) newRound(now time.Time) *round {
	r := &round{Lag: l, now: now, topics: map[string]struct{}{}, commits: map[groupPartition]commits{}, courses: courses{}, tails: map[string]map[int32]int64{}}
	r.all.Groups = make([]tracing.Group, 0, l.shown+l.shown/16) // growing by itself it would take twice as much
	for _, name := range slices.Sorted(maps.Keys(l.logs)) {
		logs := l.logs[name]
		t := tracing.TopicLog{Name: name, Count: len(logs), Partitions: make([]tracing.PartitionLog, len(logs))}
		for i := range logs {
			t.Partitions[i] = tracing.PartitionLog{Start: logs[i].start, End: logs[i].end}
		}
		r.lines += len(logs)
		r.all.Logs = append(r.all.Logs, t)
	}
	return r
}

// newTopics says whether the upstream has yet to be asked about some topics.
func (r *round) newTopics() bool {
	for name := range r.topics {
		if _, known := r.Lag.topics[name]; !known {
			return true
		}
	}
	return false
}

// add adds a group.
func (r *round) add(o *group.Overview) {
	o.Read()
	r.count++
	r.show(o)
}

func (r *round) show(o *group.Overview) {
	switch {
	case isForgotten(o, r.now):
		r.hidden++
	default:
		g := r.group(o)
		r.sums += max(1, len(g.Topics))
		if r.all.Groups = append(r.all.Groups, g); r.sums > r.mostSums() && len(r.all.Groups) >= 2*maxReports {
			r.cut()
		}
	}
}

func (r *round) mostSums() int { return max(maxShown, r.config.MaxPartitions) }

// cut keeps the groups that reports show, the first by name.
func (r *round) cut() {
	slices.SortFunc(r.all.Groups, func(a, b tracing.Group) int { return strings.Compare(a.Name, b.Name) })
	rest := r.all.Groups[min(len(r.all.Groups), maxReports):]
	clear(rest)
	r.all.Groups = r.all.Groups[:len(r.all.Groups)-len(rest)]
}

// figures are the figures of all groups, collected since began.
func (r *round) figures(began time.Time) *tracing.Groups {
	r.limit()
	slices.SortFunc(r.all.Groups, func(a, b tracing.Group) int { return strings.Compare(a.Name, b.Name) })
	r.all.Groups = slices.CompactFunc(r.all.Groups, func(a, b tracing.Group) bool { return a.Name == b.Name }) // recreated meanwhile
	metrics := r.coordinator.metrics
	metrics.Set(tracing.GroupCount, int64(r.count))
	metrics.Set(tracing.GroupsHidden, int64(r.hidden))
	if !r.asked.IsZero() {
		metrics.Set(tracing.LogOffsetsAge, int64(r.now.Sub(r.asked)/time.Second))
	}
	r.all.Took = time.Since(began)
	return &r.all
}

// isForgotten says that a group with a random name was used once: each such group would be a series for ever.
func isForgotten(o *group.Overview, now time.Time) bool {
	if len(o.Members) > 0 || !randomName.MatchString(o.ID) {
		return false
	}
	last := int64(0)
	for i := range o.Offsets {
		last = max(last, o.Offsets[i].Committed)
	}
	return now.Sub(time.UnixMilli(last)) >= idleAfter
}

// crowd says how much is too much to show.
type crowd uint8

const (
	fits crowd = iota
	manyPartitions
	manyGroups
)

// limit leaves out what would be too many metrics lines: the single partitions first.
func (r *round) limit() {
	crowded, most, sums := fits, r.config.MaxPartitions, r.mostSums()
	if r.crowded != fits {
		most, sums = most-most/10, sums-sums/10 // or it would change all the time
	}
	switch {
	case r.sums > sums:
		crowded = manyGroups
	case r.lines > most:
		crowded = manyPartitions
	}
	if crowded != r.crowded {
		r.crowded = crowded
		r.coordinator.logger.Warn([...]string{
			fits:           "/metrics shows each partition of the groups again",
			manyPartitions: "groups have committed offsets of too many partitions to show each: /metrics has sums for each group and topic; --metrics-max-partitions raises the limit",
			manyGroups:     "there are too many groups and topics to show each: /metrics only counts them; --metrics-max-partitions raises the limit",
		}[crowded], "partitions", r.lines, "groups_and_topics", r.sums, "limit", r.config.MaxPartitions, "groups", r.count)
	}
	hidden := 0
	if crowded != fits {
		hidden = r.lines
		for i := range r.all.Groups {
			for j := range r.all.Groups[i].Topics {
				r.all.Groups[i].Topics[j].Partitions = nil
			}
		}
		for i := range r.all.Logs {
			r.all.Logs[i].Partitions = nil
		}
	}
	if crowded == manyGroups {
		r.cut()
		r.all.Many, r.hidden = true, r.count
	}
	r.coordinator.metrics.Set(tracing.GroupPartitionsHidden, int64(hidden))
}

// group gives the figures of one group.
func (r *round) group(o *group.Overview) tracing.Group {
	g := tracing.Group{
		Name: o.ID, Type: o.Type, State: o.State, ProtocolType: o.ProtocolType, Protocol: o.Protocol, Members: len(o.Members), Commits: o.Commits, Node: -1,
		Unprotected: r.coordinator.there.IsUnprotected(o.ID),
	}
	if r.config.Node != nil {
		g.Node = r.config.Node(o.ID)
	}
	owners := r.ownersOf(o, &g)
	for i := range o.Offsets {
		if i == 0 || o.Offsets[i].Topic != o.Offsets[i-1].Topic {
			g.Topic(o.Offsets[i].Topic)
		}
	}
	if len(owners) == 0 {
		for _, c := range r.Lag.courses[o.ID] {
			if c.offset < 0 { // members had it, and never committed there
				g.Topic(c.topic)
			}
		}
	}
	w := r.watch(o, owners)
	rest := o.Offsets
	for i := range g.Topics {
		n := 0
		for n < len(rest) && rest[n].Topic == g.Topics[i].Name {
			n++
		}
		r.topic(&g.Topics[i], w, rest[:n])
		rest = rest[n:]
	}
	g.Status, g.StatusSince = w.result(&g)
	return g
}

// topic gives a group's progress in one topic, from its committed offsets there. Partitions without one are included
// once the upstream has reported them.
func (r *round) topic(t *tracing.GroupTopic, w *watch, offsets []group.OverviewOffset) {
	r.topics[t.Name] = struct{}{}
	logs, owners := r.logs[t.Name], w.owners[t.Name]
	t.Committed = len(offsets)
	if t.Committed > 0 && r.lines <= r.config.MaxPartitions {
		t.Partitions = make([]tracing.GroupPartition, 0, max(len(offsets), len(logs)))
	}
	sparse := t.Committed > 0 && w.judgesOnlyCommitted(t)
	for next := 0; len(offsets) > 0 || next < len(logs); next++ { // beyond int32 after its last number
		if sparse && r.lines >= r.config.MaxPartitions && next < len(logs) { // partitions without an offset are only counted
			to := len(logs)
			if len(offsets) > 0 {
				to = max(next, min(to, int(offsets[0].Partition)))
			}
			if r.lines, next = r.lines+to-next, to; len(offsets) == 0 {
				break
			}
		}
		p := tracing.GroupPartition{Partition: int32(next), Offset: -1, Lag: -1, Seconds: math.NaN()}
		var committed int64
		if len(offsets) > 0 && (next >= len(logs) || next == int(offsets[0].Partition)) {
			next = int(offsets[0].Partition)
			p, committed = r.partition(t, w.id, &offsets[0]), offsets[0].Committed
			offsets = offsets[1:]
		}
		if p.Owner = -1; next < len(owners) {
			p.Owner = owners[next] - 1
		}
		if next < len(logs) && logs[next].end >= 0 {
			t.Status = max(t.Status, w.judge(t, &p, committed, &logs[next]))
		}
		if t.Committed == 0 {
			continue // it has no lines
		}
		if r.lines++; r.lines <= r.config.MaxPartitions {
			t.Partitions = append(t.Partitions, p)
		}
	}
}

// partition gives a group's lag in a partition, and adds it to the topic's.
func (r *round) partition(t *tracing.GroupTopic, id string, o *group.OverviewOffset) tracing.GroupPartition {
	p := tracing.GroupPartition{Partition: o.Partition, Offset: o.Offset, Lag: -1, Seconds: math.NaN()}
	t.Offset += o.Offset
	logs := r.logs[t.Name]
	if int(o.Partition) >= len(logs) || logs[o.Partition].end < 0 {
		return p
	}
	log := &logs[o.Partition]
	behind := time.Duration(0)
	if p.Lag = log.lag(o.Offset); p.Lag > 0 {
		behind = log.ends.behind(o.Offset, r.now)
	}
	p.Seconds = behind.Seconds()
	t.LagKnown = true
	t.Lag += p.Lag
	t.LagMax, t.SecondsMax = max(t.LagMax, p.Lag), max(t.SecondsMax, p.Seconds)
	if r.config.Verdicts {
		at := groupPartition{id, topicPartition{t.Name, o.Partition}}
		seen := r.Lag.commits[at].with(commitSeen{o.Committed, o.Offset, p.Lag})
		r.commits[at] = seen
		p.Verdict = seen.judge(p.Lag, behind, maxCommits*r.config.Every, r.now)
		t.Verdict = max(t.Verdict, min(p.Verdict, tracing.VerdictFailing))
	}
	return p
}

// ownersOf notes the owners of partitions, if the members are consumers: by topic and partition the member's number, from 1 on.
func (r *round) ownersOf(o *group.Overview, g *tracing.Group) map[string][]int32 {
	if len(o.Members) == 0 {
		return nil
	}
	owners := map[string][]int32{}
	g.Owners = make([]tracing.Member, len(o.Members))
	for i, m := range o.Members {
		g.Owners[i] = tracing.Member{ID: m.ID, ClientID: m.ClientID, Host: m.ClientHost}
		var a kmsg.ConsumerMemberAssignment
		if len(m.Assignment) == 0 {
			g.Idle++
			continue
		}
		if o.ProtocolType != "consumer" || a.ReadFrom(m.Assignment) != nil {
			continue
		}
		if len(a.Topics) == 0 {
			g.Idle++
		}
		for _, at := range a.Topics {
			t := g.Topic(at.Topic)
			t.Members++
			t.Assigned += len(at.Partitions)
			of := owners[t.Name]
			if of == nil {
				of = make([]int32, len(r.logs[t.Name]))
				owners[t.Name] = of
			}
			for _, p := range at.Partitions {
				if p >= 0 && int(p) < len(of) {
					of[p] = int32(i + 1)
				}
			}
		}
	}
	return owners
}
