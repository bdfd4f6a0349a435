package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// logStartTimeout is short, because most reads can do without the partitions that have no leader.
const logStartTimeout = 5 * time.Second

// Reading pending offsets takes about 200 bytes for each partition of a group's topics, even if it has few offsets.
const (
	largeReadPartitions = 1000
	maxLargeReads       = 4 // in flight
)

// read describes a group and, if the sidecars could claim it, gets its offsets and whatever else the action asks for.
func (m *Mirror) read(ctx context.Context, a *ownership.Action, r *ownership.Result) (err error) {
	r.Group, err = m.describe(ctx, a)
	if err != nil {
		return err
	}

	isTaken := r.Group.IsTaken()
	othersWantIt := isTaken || len(r.Group.Waiting) > 0
	if a.ProbeProtocol && othersWantIt {
		r.NoConsumerProtocol = m.lacksConsumerProtocol(ctx, a.Group)
	}
	if isTaken {
		return nil
	}

	hasPlaceholder := r.Group.HasOwnPlaceholder()
	if a.OnlyIfUnclaimed && hasPlaceholder {
		err = m.readCommitted(ctx, a, r)
	} else {
		err = m.readCommittedAndPending(ctx, a, r)
	}
	if err != nil {
		return err
	}
	if a.WithLogStarts {
		r.LogStarts = m.readLogStarts(ctx, a.Topics, r.Offsets)
	}

	// Nobody renews a leftover placeholder. If it has expired during the read, it may not have kept others out.
	isLeftover := hasPlaceholder && a.Claim == ownership.Claim{}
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
// every partition for that, so it always refreshes the topics.
func (m *Mirror) readCommittedAndPending(ctx context.Context, a *ownership.Action, r *ownership.Result) error {
	if err := m.fetchOffsets(ctx, a.Group, r); err != nil {
		return err
	}

	names := topicsToRead(a, r.Offsets)
	if err := m.refreshTopics(ctx, slices.Clone(names), a.TopicIDs); err != nil {
		return err
	}

	for _, id := range a.TopicIDs {
		name, known := m.loop.Topics().TopicName(id)
		if !known {
			// Result.Checked lists an unknown topic by its id.
			name = string(id[:])
		}
		names = append(names, name)
	}
	r.Checked = sortedUnique(names)

	err := m.readPending(ctx, a.Group, r)
	m.addTopicIDs(r.Offsets)
	return err
}

// fetchOffsets gets a group's offsets in all upstream topics, and the copy of its pauses.
func (m *Mirror) fetchOffsets(ctx context.Context, id string, r *ownership.Result) (err error) {
	r.Offsets, err = lookup.FetchOffsets(ctx, m.upstream, id)
	if err != nil {
		return err
	}

	extractPauses(r)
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
	return m.loop.Refresh(ctx, names, ids)
}

// addTopicIDs sets the id that each offset's topic has now, which later shows whether the topic was recreated.
func (m *Mirror) addTopicIDs(offsets []group.Offset) {
	topics := m.loop.Topics()
	for i := range offsets {
		offsets[i].TopicID, _, _ = topics.Topic(offsets[i].Topic)
	}
}

// readPending asks by name for the stable offset of each partition of the topics in r.Checked. A fetch of all offsets
// omits hidden topics, and partitions that have only a pending offset (OffsetMetadataManager.fetchAllOffsets).
func (m *Mirror) readPending(ctx context.Context, id string, r *ownership.Result) error {
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = id
	req.RequireStable = true

	var partitionCounts []int32 // of each topic in req
	totalPartitions := 0
	for _, name := range r.Checked {
		if m.isLocalTopic(name) {
			continue
		}

		// In the other order, a topic that becomes visible between the two lookups would be skipped.
		if m.loop.Topics().IsHidden(name, [16]byte{}) {
			r.Hidden = append(r.Hidden, name)
			continue
		}
		if _, count, known := m.loop.Topics().Topic(name); known {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: name})
			partitionCounts = append(partitionCounts, count)
			totalPartitions += int(count)
		}
	}
	if len(req.Topics) == 0 {
		return nil
	}

	// Large reads take turns, to bound their memory. Many may wait here, so the partitions are listed only afterwards.
	if totalPartitions > largeReadPartitions {
		select {
		case m.largeReads <- struct{}{}:
			defer func() { <-m.largeReads }()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	for i, count := range partitionCounts {
		req.Topics[i].Partitions = make([]int32, count)
		for index := range count {
			req.Topics[i].Partitions[index] = index
		}
	}

	return m.fetchStable(ctx, req, r)
}

// fetchStable sends the request of readPending, and merges its response into r, which has the offsets of a first fetch.
func (m *Mirror) fetchStable(ctx context.Context, req *kmsg.OffsetFetchRequest, r *ownership.Result) error {
	positions := make(map[group.Partition]int, len(r.Offsets))
	for i, o := range r.Offsets {
		positions[o.Partition] = i
	}

	r.Absent = map[group.Partition]bool{}
	return lookup.FetchEach(ctx, m.upstream, req, func(o group.Offset, code int16) {
		i, inFirstFetch := positions[o.Partition]
		switch {
		case code == kerr.UnstableOffsetCommit.Code:
			r.Pending = append(r.Pending, o.Partition)
		case code == kerr.TopicAuthorizationFailed.Code && o.Index == 0:
			// Every partition of the topic has this code, so the first one stands for all.
			r.Hidden = append(r.Hidden, o.Topic)
		case code != 0:
			// The result of the first fetch stands.
		case o.Offset == -1:
			// An offset is certainly absent only if both fetches agree.
			r.Absent[o.Partition] = !inFirstFetch || r.Offsets[i].Offset == -1
		case inFirstFetch:
			r.Offsets[i] = o
		default:
			// It was committed between the two fetches.
			r.Offsets = append(r.Offsets, o)
		}
	})
}

// readLogStarts returns the first offset in each partition of the named topics and those of the offsets, unless its
// leader does not respond. It is 0 if the partition no longer exists.
func (m *Mirror) readLogStarts(ctx context.Context, names []string, offsets []group.Offset) map[group.Partition]int64 {
	const earliest = -2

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
			timestamps[lag.TopicPartition{Topic: topic, Partition: index}] = earliest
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
