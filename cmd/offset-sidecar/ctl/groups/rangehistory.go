package groups

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetslog"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// consumption is what the histories show of one partition, from the start of a window on.
type consumption struct {
	// lowest and highest bound the group's offsets during the window. They are offsets.None if it had none.
	lowest, highest int64
	// next is the lowest commit above highest that includes what was being processed at the window's end, or offsets.None.
	next int64
	// furthest is the highest offset up to now.
	furthest int64
	// lackedOffset is set if the group had no offset at some time in the window, and so may have started anywhere.
	lackedOffset bool
	// topicID is the first one that was stored with an offset of the window, or nil.
	topicID []byte
}

func newConsumption() *consumption {
	return &consumption{lowest: offsets.None, highest: offsets.None, next: offsets.None, furthest: offsets.None}
}

// commitFeed adds the commits of one history to a windowHistory, oldest first.
type commitFeed struct {
	history *windowHistory
	// end is the window's end, and delay is how long after the consumer's request this history may record a commit.
	end      time.Time
	delay    time.Duration
	previous map[group.Partition]group.Commit
}

func (h *windowHistory) newFeed(end time.Time, delay time.Duration) *commitFeed {
	return &commitFeed{history: h, end: end, delay: delay, previous: map[group.Partition]group.Commit{}}
}

// showsLaterWork reports whether a commit has records that the consumer finished after the window. An automatic commit
// soon after the window may have only earlier ones, while the next batch is still being processed.
func (f *commitFeed) showsLaterWork(commit, previous group.Commit) bool {
	sinceEnd := commit.At.Sub(f.end) - f.delay
	mayBeAutomatic := commit.At.Sub(previous.At) > autoCommitInterval-time.Second
	if mayBeAutomatic {
		sinceEnd -= autoCommitInterval
	}
	return sinceEnd > 0 && commit.Offset > previous.Offset
}

// add takes in a commit or a deletion.
func (f *commitFeed) add(commit group.Commit) {
	p := commit.TopicPartition()
	previous, hasPrevious := f.previous[p]
	if past := f.history.start.offsets[p]; !hasPrevious && past.isRestorable() {
		previous = past.Commit
	}
	f.previous[p] = commit

	c := f.history.of(p)
	c.furthest = max(c.furthest, commit.Offset)
	switch {
	case commit.At.After(f.end):
		if commit.Offset > c.highest && f.showsLaterWork(commit, previous) {
			c.next = lowerOffset(c.next, commit.Offset)
		}
	case commit.Offset < 0:
		c.lackedOffset = true
	default:
		c.lowest = lowerOffset(c.lowest, commit.Offset)
		c.highest = max(c.highest, commit.Offset)
		if c.topicID == nil {
			c.topicID = commit.TopicID
		}
	}
}

// lowerOffset is like min, where known may be offsets.None.
func lowerOffset(known, offset int64) int64 {
	if known == offsets.None {
		return offset
	}
	return min(known, offset)
}

// windowHistory is what the sidecars' history and Kafka's show of a window.
type windowHistory struct {
	// start has the offsets at the window's start.
	start      *undoPlan
	partitions map[group.Partition]*consumption
	// gaps has the partitions in which the group may have been rewound without a trace.
	gaps       map[group.Partition]bool
	hasMembers bool
}

func (h *windowHistory) of(p group.Partition) *consumption {
	if h.partitions[p] == nil {
		h.partitions[p] = newConsumption()
		h.partitions[p].lackedOffset = !h.start.offsets[p].isRestorable()
	}
	return h.partitions[p]
}

// readWindowHistory reads the group's commits from the window's start on.
func (q *rangeQuery) readWindowHistory(ctx context.Context) (*windowHistory, error) {
	// The members are read first, so that the history has the last commit of one that leaves meanwhile.
	members, err := offsets.Members(ctx, q.client.Kafka, q.group)
	if err != nil {
		return nil, err
	}
	plan, err := planUndo(ctx, q.invocation, q.client, &q.historyQuery, q.from)
	if err != nil {
		return nil, err
	}
	if plan.local == nil && len(plan.offsets) == 0 && len(q.topics) == 0 {
		return nil, noKafkaHistoryError(ctx, q.client.Kafka, q.group)
	}

	h := &windowHistory{start: plan, partitions: map[group.Partition]*consumption{}, hasMembers: len(members) > 0}
	h.gaps = plan.gapsUntil(q.to, plan.server.Mode)
	usesKafka := q.source != sourceSidecars && !plan.isPrivate
	if usesKafka && len(h.gaps) > 0 && plan.kafka.Commits == nil {
		plan.kafkaErr = addKafkaHistory(ctx, q.invocation, q.client, &q.historyQuery, plan)
	}

	// The sidecars' later commits come last, because they are compared with the offsets of both histories.
	feed := h.newFeed(q.to, 0)
	afterWindow := h.addSidecars(feed, q.window)
	if usesKafka && plan.kafkaErr == nil {
		plan.kafkaErr = q.addKafkaCommits(ctx, h, q.copyDelay(plan, members))
	}
	isKafkaRequired := plan.local == nil || len(plan.partitionsIn(inKafka)) > 0
	if plan.kafkaErr != nil && isKafkaRequired {
		return nil, plan.kafkaErr
	}
	for _, commit := range afterWindow {
		feed.add(commit)
	}
	for _, p := range plan.currentPartitions(&q.historyQuery) {
		h.of(p).furthest = max(h.of(p).furthest, offsets.In(plan.current, p.Topic, p.Index))
	}
	return h, nil
}

// addSidecars adds the offsets at the window's start, and the sidecars' commits in it. It returns their later ones.
func (h *windowHistory) addSidecars(feed *commitFeed, w window) (later []group.Commit) {
	for _, past := range h.start.offsets {
		if past.isRestorable() {
			feed.add(past.Commit)
		}
	}
	if h.start.local == nil {
		return nil
	}

	for _, commit := range slices.Backward(h.start.local.Commits) {
		// A migration can look like a deletion. Kafka's history, which must fill the gap, shows a real one.
		mayBeMigration := commit.Offset < 0 && h.gaps[commit.TopicPartition()]
		switch {
		case commit.At.After(w.to):
			later = append(later, commit)
		case commit.At.After(w.from) && !mayBeMigration:
			feed.add(commit)
		}
	}
	return later
}

// addKafkaCommits adds Kafka's commits after the window's start, and closes the gaps that they fill.
func (q *rangeQuery) addKafkaCommits(ctx context.Context, h *windowHistory, delay time.Duration) error {
	feed := h.newFeed(q.to, delay)
	err := readKafkaHistory(ctx, q.invocation, q.client, &q.historyQuery, h.start.local, func(log *offsetslog.Log) error {
		return log.EachAfter(ctx, q.from, func(commit group.Commit) {
			if q.selects(commit.TopicPartition()) {
				feed.add(commit)
			}
		})
	})
	if err != nil {
		return err
	}

	// Compaction removes a partition's commits oldest first.
	for p := range h.gaps {
		if _, reachesBack := h.start.kafka.Commits[p]; reachesBack || !h.start.kafka.Compacted {
			delete(h.gaps, p)
		}
	}
	return nil
}

// copyDelay returns how much later than the consumer's request Kafka may have received a commit.
func (q *rangeQuery) copyDelay(plan *undoPlan, members []remote.Member) time.Duration {
	ignoresSidecars := q.source == sourceKafka && plan.server.Kind != sidecars.Broker
	isMirrored := plan.local != nil || ignoresSidecars || len(remote.ClaimingClusters(members)) > 0
	if !isMirrored {
		return 0
	}
	configured, _ := time.ParseDuration(plan.server.MirrorEvery)
	return max(configured, maxCopyDelay) + clockSkew
}

// gapsUntil returns the partitions in which the sidecars' history has a gap between the plan's time and end. mode is
// the group's --upstream-offsets, if known.
func (p *undoPlan) gapsUntil(end time.Time, mode string) map[group.Partition]bool {
	gaps := map[group.Partition]bool{}
	if p.local == nil || !p.mayHaveGaps(mode) {
		return gaps
	}

	oldestFirst := map[group.Partition][]group.Commit{}
	for _, c := range slices.Backward(p.local.Commits) {
		oldestFirst[c.TopicPartition()] = append(oldestFirst[c.TopicPartition()], c)
	}
	for partition := range p.offsets {
		entries := oldestFirst[partition]
		beganInKafka := len(entries) == 0 || (entries[0].Imported && entries[0].At.After(p.then))
		if beganInKafka {
			gaps[partition] = true
		}

		for i, entry := range entries {
			later := entries[i+1:]
			isSuperseded := len(later) > 0 && !later[0].At.After(p.then)
			if !isSuperseded && entry.At.Before(end) && p.hasGapAfter(entry, later) {
				gaps[partition] = true
			}
		}
	}
	return gaps
}
