package lag

import (
	"cmp"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const maxTrackedPartitions = 100_000 // about 200 bytes each; further partitions have no status while they have lag

// progressByGroup holds each group's partition progress, sorted by topic and partition. Partitions that are idle and
// have no member are omitted. It is immutable once its scan has finished.
type progressByGroup map[string][]partitionProgress

// evaluator computes the status of one group's partitions, which must be observed in sorted order.
type evaluator struct {
	*scan
	group         *group.Overview
	previous      []partitionProgress // from the last scan, not yet visited
	owners        map[string][]int32  // see partitionOwners
	ownersUnknown bool                // the group is rebalancing, or its members are not consumers
	seeking       map[TopicPartition]bool
}

func (r *scan) newEvaluator(o *group.Overview, owners map[string][]int32) *evaluator {
	r.observed, r.observations = r.observed[:0], r.observations[:0]
	return &evaluator{scan: r, group: o, previous: r.Poller.progress[o.ID], owners: owners, seeking: Seeking(o.Seeks),
		ownersUnknown: len(o.Members) > 0 && (o.ProtocolType != "consumer" || o.State != "Stable")}
}

// skipsUncommitted reports whether observe would ignore the topic's partitions that have no offset.
func (e *evaluator) skipsUncommitted(t *tracing.GroupTopic) bool {
	return t.Assigned == 0 && !e.ownersUnknown && len(e.group.Pauses) == 0 &&
		!slices.ContainsFunc(e.previous, func(c partitionProgress) bool { return c.offset < 0 })
}

// observe records the group's position in a partition whose log offsets are known, and fills in its lag.
func (e *evaluator) observe(t *tracing.GroupTopic, p *tracing.GroupPartition, committedAt int64, log *partitionLog) {
	o, c := e.group, partitionProgress{topic: t.Name, partition: p.Partition}
	for ; len(e.previous) > 0 && e.previous[0].compare(t.Name, p.Partition) <= 0; e.previous = e.previous[1:] {
		if e.previous[0].compare(t.Name, p.Partition) == 0 {
			c = e.previous[0]
		}
	}
	s := observation{log: log, offset: p.Offset, committedAt: committedAt, rebalancing: e.ownersUnknown,
		paused:  o.Pauses.Has(group.Partition{Topic: t.Name, Index: p.Partition}),
		seeking: e.seeking[TopicPartition{t.Name, p.Partition}]}
	// A consumer with manual assignment may skip a partition on purpose. A group that commits may track some topics
	// itself, as Faust does its changelogs.
	skipped := p.Offset < 0 && t.Assigned == 0 && !e.ownersUnknown && (len(o.Members) > 0 || c.offset >= 0)
	if !s.paused && (skipped || t.Committed == 0 && len(o.Offsets) > 0) {
		return
	}
	if p.Owner >= 0 {
		m := &o.Members[p.Owner]
		s.owner, s.byOwner = m.ID, m.FirstCommit > 0 && m.FirstCommit <= committedAt
		s.inherited = o.ChangedAt > 0 && o.ChangedAt < committedAt && committedAt < e.activeSince.UnixMilli()
		s.ownerLost = c.owner != "" && c.owner != m.ID &&
			!slices.ContainsFunc(o.Members, func(m group.OverviewMember) bool { return m.ID == c.owner })
	}
	c.observe(&s, e.timing)
	e.observed, e.observations = append(e.observed, c), append(e.observations, s)
	if p.Offset < 0 {
		return
	}
	p.Lag, p.Seconds = s.lag, float64(s.lagAge)/1000
	t.LagKnown, t.Lag, t.LagMax, t.SecondsMax = true, t.Lag+p.Lag, max(t.LagMax, p.Lag), max(t.SecondsMax, p.Seconds)
	if e.config.BurrowStatus {
		at := groupPartition{o.ID, TopicPartition{t.Name, p.Partition}}
		seen := e.Poller.commits[at].with(commitSample{cmp.Or(committedAt, c.movedAt), p.Offset, p.Lag})
		if e.commits[at], p.Verdict = seen, tracing.VerdictOK; e.timing.now-c.withheldAt >= e.timing.window {
			p.Verdict = seen.verdict(p.Lag, time.Duration(s.lagAge)*time.Millisecond, commitWindowSize*e.config.Every, e.now)
		}
	}
}

// Worst combines the statuses of a group's partitions. The zero value has none.
type Worst struct {
	status    tracing.Status
	undecided bool
}

// Add adds a partition. lagging means that it has lag, or that the group has no offsets at all.
func (w *Worst) Add(status tracing.Status, lagging bool) {
	w.status, w.undecided = max(w.status, status), w.undecided || lagging && status == tracing.StatusUnknown
}

// Status returns the worst status. A group is not idle or moving while a lagging partition has no status.
func (w Worst) Status() tracing.Status {
	if w.undecided && w.status <= tracing.StatusMoving {
		return tracing.StatusUnknown
	}
	return w.status
}

// judge sets the status of the group and its topics, and saves its progress for the next scan.
func (e *evaluator) judge(g *tracing.Group, rates *tracing.Rates) {
	clear(e.members)
	addMembers(e.members, e.observed)
	worst, kept := Worst{}, e.observed[:0]
	for i := range e.observed {
		c, s := &e.observed[i], &e.observations[i]
		c.judge(s, e.members[c.owner], rates, e.timing)
		worst.Add(c.status, c.offset >= 0 || len(e.group.Offsets) == 0)
		t := g.Topic(c.topic)
		t.Status = max(t.Status, c.status)
		isBlank := c.status == tracing.StatusIdle && !c.assigned && c.offset >= 0 && c.tail == nil
		if !isBlank && e.trackedPartitions < maxTrackedPartitions {
			if kept, e.trackedPartitions = append(kept, *c), e.trackedPartitions+1; c.tail != nil && !c.tail.found {
				e.tails = append(e.tails, c.tail)
			}
		}
	}
	if len(kept) > 0 {
		e.progress[g.Name] = slices.Clone(kept)
	}
	e.trackStalls(kept)
	if pauses := e.group.Pauses; len(pauses) > 0 {
		var topics []string
		for i := range g.Topics {
			topics = append(topics, g.Topics[i].Name)
			worst.Add(g.Topics[i].Status, false)
		}
		if PausesUnknownTopic(pauses, topics) {
			worst.Add(tracing.StatusPaused, false)
		}
	}
	if g.Status = worst.Status(); g.Status == tracing.StatusPaused {
		g.StatusSince = e.group.Pauses[0].Since // the oldest rule is never an exemption
	}
	for i := 0; i < len(kept) && g.Status > tracing.StatusPaused; i++ {
		since := time.UnixMilli(kept[i].statusSince)
		if kept[i].status == g.Status && (g.StatusSince.IsZero() || since.Before(g.StatusSince)) {
			g.StatusSince = since
		}
	}
}

func (c *partitionProgress) compare(topic string, partition int32) int {
	return cmp.Or(cmp.Compare(c.topic, topic), cmp.Compare(c.partition, partition))
}

// findProgress returns the entry for a partition, or nil.
func findProgress(all []partitionProgress, topic string, partition int32) *partitionProgress {
	want := TopicPartition{topic, partition}
	i, found := slices.BinarySearchFunc(all, want, func(c partitionProgress, p TopicPartition) int {
		return c.compare(p.Topic, p.Partition)
	})
	if !found {
		return nil
	}
	return &all[i]
}
