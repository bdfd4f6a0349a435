package mirror

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/panics"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
)

// logStartTimeout is short, because most reads can do without the partitions that have no leader.
const logStartTimeout = 5 * time.Second

// read describes a group and, if the sidecars could claim it, gets its offsets and whatever else the action asks for.
func (m *Mirror) read(ctx context.Context, a *ownership.Action, r *ownership.Result) (err error) {
	getOffsets := func() error { return m.readOffsets(ctx, a, r) }
	if a.AtOnce && !a.MembersOnly {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		var early ownership.Result
		wait := inBackground(func() error { return m.readCommittedAndPending(ctx, a, &early) })
		getOffsets = func() error {
			err := wait()
			early.Group, early.NoConsumerProtocol = r.Group, r.NoConsumerProtocol
			*r = early
			return err
		}
	}

	r.Group, err = m.describe(ctx, a)
	if err != nil {
		return err
	}

	isTaken := r.Group.IsTaken()
	othersWantIt := isTaken || len(r.Group.Waiting) > 0
	if a.ProbeProtocol && othersWantIt {
		r.NoConsumerProtocol = m.lacksConsumerProtocol(ctx, a.Group)
	}
	if isTaken || a.MembersOnly {
		return nil
	}

	if err := getOffsets(); err != nil {
		return err
	}
	if a.WithLogStarts {
		r.LogStarts = m.readLogStarts(ctx, a.Topics, r.Offsets)
	}

	// Nobody renews a leftover placeholder. If it has expired during the read, it may not have kept others out.
	isLeftover := r.Group.HasOwnPlaceholder() && a.Claim == ownership.Claim{}
	if isLeftover {
		after, err := m.describe(ctx, a)
		if err != nil {
			return err
		}
		if !after.HasOwnPlaceholder() {
			*r = ownership.Result{}
			return m.read(ctx, a, r)
		}
	}

	if a.WithConfig {
		r.Config, r.ConfigErr = m.readConfig(ctx, a.Group)
	}
	return nil
}

// inBackground starts f, and returns a function that waits for its result.
func inBackground(f func() error) (wait func() error) {
	var err error
	var running panics.WaitGroup
	running.Go(func() { err = f() })

	return func() error {
		running.Wait()
		return err
	}
}

// readOffsets gets the offsets of a group that has been described.
func (m *Mirror) readOffsets(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	if a.OnlyIfUnclaimed && r.Group.HasOwnPlaceholder() {
		return m.readCommitted(ctx, a, r)
	}
	return m.readCommittedAndPending(ctx, a, r)
}

// readCommitted gets a group's committed offsets. It refreshes their topics unless that was done a moment ago, because
// a group must not start in the middle of a recreated topic.
func (m *Mirror) readCommitted(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	if err := m.fetchOffsets(ctx, a.Group, r); err != nil {
		return err
	}

	outdated := slices.DeleteFunc(topicsToRead(a, r.Offsets), m.isFreshTopic)
	if err := m.refreshTopics(ctx, outdated, a.TopicIDs); err != nil {
		return err
	}

	for _, name := range sortedUnique(a.Topics) {
		if m.loop.Topics().IsHidden(name, [16]byte{}) {
			r.Hidden = append(r.Hidden, name)
		}
	}
	m.addTopicIDs(r.Offsets)
	return nil
}

// readCommittedAndPending is like readCommitted, but also finds the offsets that are in open transactions. It must name
// every partition for that, so it always refreshes the topics. The requests are sent together, and some again if the
// group's topics turn out to be others than expected.
func (m *Mirror) readCommittedAndPending(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	waitForOffsets := inBackground(func() error { return m.fetchOffsets(ctx, a.Group, r) })
	names := sortedUnique(a.Topics)
	stable, stableErr := m.refreshAndFetchStable(ctx, a, names)
	if err := cmp.Or(waitForOffsets(), stableErr); err != nil {
		return err
	}

	if all := topicsToRead(a, r.Offsets); len(all) > len(names) {
		if stable, stableErr = m.refreshAndFetchStable(ctx, a, all); stableErr != nil {
			return stableErr
		}
	}

	stable.mergeInto(r)
	m.addTopicIDs(r.Offsets)
	return nil
}

// fetchOffsets gets a group's offsets in all upstream topics, and any row with pauses.
func (m *Mirror) fetchOffsets(ctx context.Context, id string, r *ownership.Result) (err error) {
	r.Offsets, err = lookup.FetchOffsets(ctx, m.upstream, id)
	if err != nil {
		return err
	}

	r.Offsets, r.PauseRow = lookup.CutPauseRow(r.Offsets)
	r.Offsets = slices.DeleteFunc(r.Offsets, func(o group.Offset) bool { return m.isLocalTopic(o.Topic) })
	return nil
}

// isLocalTopic reports whether the sidecars serve a topic themselves. Upstream offsets then refer to another log.
func (m *Mirror) isLocalTopic(topic string) bool { return m.localTopic && topic == group.OffsetsTopic }

// topicsToRead returns the topics that the action names, and those of the offsets.
func topicsToRead(a *ownership.Action, offsets []group.Offset) []string {
	names := slices.Clone(a.Topics)
	for _, o := range offsets {
		// A topic's offsets are adjacent, so this keeps the list short.
		isRepeat := len(names) > 0 && names[len(names)-1] == o.Topic
		if !isRepeat {
			names = append(names, o.Topic)
		}
	}
	return sortedUnique(names)
}

func sortedUnique(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func (m *Mirror) isFreshTopic(name string) bool {
	topics := m.loop.Topics()
	_, _, known := topics.Topic(name)
	return known && topics.Fresh(name, ownership.TopicsFreshFor)
}

func (m *Mirror) refreshTopics(ctx context.Context, names []string, ids [][16]byte) error {
	if len(names) == 0 && len(ids) == 0 {
		return nil
	}
	if api.IsUrgent(ctx) && m.Config.RefreshUrgently != nil {
		return m.Config.RefreshUrgently(ctx, slices.DeleteFunc(names, m.isLocalTopic), ids)
	}
	return m.loop.Refresh(ctx, names, ids)
}

// addTopicIDs sets the id that each offset's topic has now, which later shows whether the topic was recreated.
func (m *Mirror) addTopicIDs(offsets []group.Offset) {
	topics := m.loop.Topics()
	for i := range offsets {
		offsets[i].TopicID, _, _ = topics.Topic(offsets[i].Topic)
	}
}

// readLogStarts returns the first offset in each partition of the named topics and those of the offsets, unless its
// leader does not respond. It is 0 if the partition no longer exists.
func (m *Mirror) readLogStarts(ctx context.Context, names []string, offsets []group.Offset) map[group.Partition]int64 {
	starts := map[group.Partition]int64{}
	partitionCounts := map[string]int32{}
	for _, name := range names {
		_, partitionCounts[name], _ = m.loop.Topics().Topic(name)
	}
	for _, o := range offsets {
		_, count, _ := m.loop.Topics().Topic(o.Topic)
		partitionCounts[o.Topic] = count
		if o.Index >= count {
			starts[o.Partition] = 0
		}
	}

	timestamps := map[lag.TopicPartition]int64{}
	for topic, count := range partitionCounts {
		for index := range count {
			timestamps[lag.TopicPartition{Topic: topic, Partition: index}] = listoffsets.Earliest
		}
	}

	ctx, cancel := context.WithTimeout(ctx, logStartTimeout)
	defer cancel()
	listed, err := lag.ListOffsets(ctx, m.upstream, timestamps, lag.ReadCommitted)
	if err != nil {
		m.logger.Debug("failed to list log start offsets", "err", err)
	}
	for p, start := range listed {
		starts[group.Partition{Topic: p.Topic, Index: p.Partition}] = start
	}
	return starts
}
