package lag

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// MaxReportedGroups is the number of groups, first by name, whose lag is always kept. It also limits a list of groups.
const MaxReportedGroups = 10_000

// maxMetricGroups is the number of group and topic pairs that get their own series even if MaxPartitions is lower.
// Beyond both limits, groups are only counted.
const maxMetricGroups = 10_000

// scan is one pass over all groups that computes their lag metrics.
type scan struct {
	*Poller
	now               time.Time
	topics            map[string]struct{} // topics in which groups have committed offsets
	commits           map[groupPartition]commitWindow
	progress          progressByGroup
	stalls            stallsByGroup
	tails             []*tail
	trackedPartitions int // number of partitions in progress
	upstreamGroups    []string
	timing            timing
	stored            map[string]tracing.Uncommitted // by topic, for a group without offsets

	// These are reused for each group.
	observed     []partitionProgress
	observations []observation
	members      map[string]member

	groups                    tracing.Groups
	groupCount, omittedGroups int // groups seen, and groups omitted from the metrics
	partitionSeries           int // partitions that would get a series
	topicSeries               int // group and topic pairs that would get a series
}

func (l *Poller) newScan(now time.Time) *scan {
	r := &scan{Poller: l, now: now, topics: map[string]struct{}{}, commits: map[groupPartition]commitWindow{},
		progress: progressByGroup{}, members: map[string]member{}, stored: map[string]tracing.Uncommitted{},
		stalls: stallsByGroup{}, timing: l.config.timing(now)}
	// Growing by append would allocate twice as much.
	r.groups.Groups = make([]tracing.Group, 0, l.lastGroupCount+l.lastGroupCount/16)
	for _, name := range slices.Sorted(maps.Keys(l.logs)) {
		logs := l.logs[name]
		t := tracing.TopicLog{Name: name, Count: len(logs), Partitions: make([]tracing.PartitionLog, len(logs))}
		var stored tracing.Uncommitted
		for i := range logs {
			stored.Add(1, Unread(-1, logs[i].start, logs[i].end))
			t.Partitions[i] = tracing.PartitionLog{Start: logs[i].start, End: logs[i].end}
		}
		r.stored[name], r.partitionSeries = stored, r.partitionSeries+len(logs)
		r.groups.Logs = append(r.groups.Logs, t)
	}
	return r
}

// hasNewTopics reports whether the scan found topics whose log offsets have not been polled yet.
func (r *scan) hasNewTopics() bool {
	for name := range r.topics {
		if _, known := r.Poller.topics[name]; !known {
			return true
		}
	}
	return false
}

// add counts a local group and computes its metrics.
func (r *scan) add(o *group.Overview) {
	o.Decode()
	r.groupCount++
	r.addMetrics(o)
}

func (r *scan) addMetrics(o *group.Overview) {
	switch {
	case isAbandoned(o, r.now):
		r.omittedGroups++
	default:
		g := r.groupMetrics(o)
		r.topicSeries += max(1, len(g.Topics))
		if r.groups.Groups = append(r.groups.Groups, g); r.topicSeries > r.maxTopicSeries() &&
			len(r.groups.Groups) >= 2*MaxReportedGroups {
			r.truncate()
		}
	}
}

func (r *scan) maxTopicSeries() int { return max(maxMetricGroups, r.config.MaxPartitions) }

// truncate keeps only the first MaxReportedGroups groups by name, which reports need.
func (r *scan) truncate() {
	slices.SortFunc(r.groups.Groups, func(a, b tracing.Group) int { return strings.Compare(a.Name, b.Name) })
	rest := r.groups.Groups[min(len(r.groups.Groups), MaxReportedGroups):]
	clear(rest)
	r.groups.Groups = r.groups.Groups[:len(r.groups.Groups)-len(rest)]
}

// finish applies the cardinality limits and returns the metrics of all groups. began is when the poll started.
func (r *scan) finish(began time.Time) *tracing.Groups {
	r.pruneActivity()
	r.limitCardinality()
	slices.SortFunc(r.groups.Groups, func(a, b tracing.Group) int { return strings.Compare(a.Name, b.Name) })
	// A group recreated during the scan appears twice.
	r.groups.Groups = slices.CompactFunc(r.groups.Groups, func(a, b tracing.Group) bool { return a.Name == b.Name })
	metrics := r.metrics
	metrics.Set(tracing.GroupCount, int64(r.groupCount))
	metrics.Set(tracing.GroupsHidden, int64(r.omittedGroups))
	if fetched := r.oldestEndOffset(); !fetched.IsZero() {
		metrics.Set(tracing.LogOffsetsAge, int64(r.now.Sub(fetched)/time.Second))
	}
	r.groups.Took = time.Since(began)
	return &r.groups
}

// isAbandoned reports whether a group has a random name and is no longer used. Each such group would otherwise keep its
// series forever.
func isAbandoned(o *group.Overview, now time.Time) bool {
	if len(o.Members) > 0 || !randomName.MatchString(o.ID) {
		return false
	}
	last := int64(0)
	for i := range o.Offsets {
		if o.Offsets[i].Committed == 0 { // unknown, so it may be recent
			return false
		}
		last = max(last, o.Offsets[i].Committed)
	}
	return now.Sub(time.UnixMilli(last)) >= abandonedAfter
}

// overflow identifies the cardinality limit that the metrics exceed.
type overflow uint8

const (
	noOverflow overflow = iota
	tooManyPartitions
	tooManyGroups
)

// limitCardinality drops series if there are too many, starting with the per-partition ones.
func (r *scan) limitCardinality() {
	level, limit, topicLimit := noOverflow, r.config.MaxPartitions, r.maxTopicSeries()
	if r.loggedOverflow != noOverflow {
		limit, topicLimit = limit-limit/10, topicLimit-topicLimit/10 // hysteresis
	}
	switch {
	case r.topicSeries > topicLimit:
		level = tooManyGroups
	case r.partitionSeries > limit:
		level = tooManyPartitions
	}
	if level != r.loggedOverflow {
		r.loggedOverflow = level
		fields := []any{"partitions", r.partitionSeries, "groups_and_topics", r.topicSeries,
			"limit", r.config.MaxPartitions, "groups", r.groupCount}
		if level != noOverflow {
			fields = append(fields, "hint", "raise --metrics-max-partitions")
		}
		r.logger.Warn([...]string{
			noOverflow:        "exporting per-partition group metrics again",
			tooManyPartitions: "too many partitions for per-partition metrics; exporting totals per group and topic",
			tooManyGroups:     "too many groups and topics for per-group metrics; exporting only the group count",
		}[level], fields...)
	}
	hidden := 0
	if level != noOverflow {
		hidden = r.partitionSeries
		for i := range r.groups.Groups {
			for j := range r.groups.Groups[i].Topics {
				r.groups.Groups[i].Topics[j].Partitions = nil
			}
		}
		for i := range r.groups.Logs {
			r.groups.Logs[i].Partitions = nil
		}
	}
	if level == tooManyGroups {
		r.truncate()
		r.groups.Many, r.omittedGroups = true, r.groupCount
	}
	r.metrics.Set(tracing.GroupPartitionsHidden, int64(hidden))
}

// groupMetrics computes the metrics of one group.
func (r *scan) groupMetrics(o *group.Overview) tracing.Group {
	g := tracing.Group{
		Name:         o.ID,
		Type:         o.Type,
		State:        o.State,
		ProtocolType: o.ProtocolType,
		Protocol:     o.Protocol,
		Members:      len(o.Members),
		Commits:      o.Commits,
		Node:         -1,
		Unprotected:  o.Unprotected,
	}
	if r.config.Node != nil {
		g.Node = r.config.Node(o.ID)
	}
	owners := r.partitionOwners(o, &g)
	for i := range o.Offsets {
		if i == 0 || o.Offsets[i].Topic != o.Offsets[i-1].Topic {
			g.Topic(o.Offsets[i].Topic)
		}
	}
	if len(owners) == 0 {
		for _, c := range r.Poller.progress[o.ID] {
			if c.offset < 0 { // it was assigned, but never committed
				g.Topic(c.topic)
			}
		}
	}
	e := r.newEvaluator(o, owners)
	rest := o.Offsets
	for i := range g.Topics {
		n := 0
		for n < len(rest) && rest[n].Topic == g.Topics[i].Name {
			n++
		}
		r.fillTopic(&g.Topics[i], e, rest[:n])
		rest = rest[n:]
	}
	if a := r.recordActivity(o, &g); a == nil {
		e.judge(&g, nil)
	} else {
		e.judge(&g, a.rates)
		g.Activity = r.summarize(a, o, &g)
	}
	return g
}

// fillTopic computes a group's lag in one topic from its committed offsets. Partitions without an offset are
// included once the upstream has reported them.
func (r *scan) fillTopic(t *tracing.GroupTopic, e *evaluator, offsets []group.OverviewOffset) {
	r.topics[t.Name] = struct{}{}
	logs, owners := r.logs[t.Name], e.owners[t.Name]
	t.Committed = len(offsets)
	if t.Committed > 0 && r.partitionSeries <= r.config.MaxPartitions {
		t.Partitions = make([]tracing.GroupPartition, 0, max(len(offsets), len(logs)))
	}
	sparse := t.Committed > 0 && e.skipsUncommitted(t)
	for next := 0; len(offsets) > 0 || next < len(logs); next++ { // next is an int because it can pass MaxInt32
		// Partitions without an offset are only counted.
		if sparse && r.partitionSeries >= r.config.MaxPartitions && next < len(logs) {
			to := len(logs)
			if len(offsets) > 0 {
				to = max(next, min(to, int(offsets[0].Partition)))
			}
			if r.partitionSeries, next = r.partitionSeries+to-next, to; len(offsets) == 0 {
				break
			}
		}
		p := tracing.GroupPartition{Partition: int32(next), Offset: -1, Lag: -1, Seconds: math.NaN()}
		var committed int64
		if len(offsets) > 0 && (next >= len(logs) || next == int(offsets[0].Partition)) {
			next = int(offsets[0].Partition)
			p.Partition, p.Offset, committed = offsets[0].Partition, offsets[0].Offset, offsets[0].Committed
			t.Offset, offsets = t.Offset+p.Offset, offsets[1:]
		}
		if p.Owner = -1; next < len(owners) {
			p.Owner = owners[next] - 1
		}
		if next < len(logs) && logs[next].end >= 0 {
			e.observe(t, &p, committed, &logs[next])
		} else if e.group.Pauses.Has(group.Partition{Topic: t.Name, Index: p.Partition}) {
			t.Status = max(t.Status, tracing.StatusPaused)
		}
		t.Verdict = max(t.Verdict, min(p.Verdict, tracing.VerdictFailing))
		if t.Committed == 0 {
			continue // the topic gets no per-partition series
		}
		if r.partitionSeries++; r.partitionSeries <= r.config.MaxPartitions {
			t.Partitions = append(t.Partitions, p)
		}
	}
}

// partitionOwners returns, by topic and partition, the 1-based index of the assigned member, or 0. Only the assignments
// of consumers can be decoded. It also fills in g's members and assignment counts.
func (r *scan) partitionOwners(o *group.Overview, g *tracing.Group) map[string][]int32 {
	if len(o.Members) == 0 {
		return nil
	}
	owners := map[string][]int32{}
	g.Owners = make([]tracing.Member, len(o.Members))
	for i, m := range o.Members {
		g.Owners[i] = tracing.Member{ID: m.ID, ClientID: m.ClientID, Host: m.ClientHost}
		if len(m.Assignment) == 0 {
			g.Idle++
			continue
		}
		a, ok := quirks.DecodeAssignment(m.Assignment)
		if o.ProtocolType != "consumer" || !ok {
			continue
		}
		if len(a.Topics) == 0 {
			g.Idle++
		}
		for _, assigned := range a.Topics {
			t := g.Topic(assigned.Topic)
			t.Members++
			t.Assigned += len(assigned.Partitions)
			byPartition := owners[t.Name]
			if byPartition == nil {
				byPartition = make([]int32, len(r.logs[t.Name]))
				owners[t.Name] = byPartition
			}
			for _, p := range assigned.Partitions {
				if p >= 0 && int(p) < len(byPartition) {
					byPartition[p] = int32(i + 1)
				}
			}
		}
	}
	return owners
}
