package mirror

import (
	"cmp"
	"context"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A fetch of all offsets omits hidden topics, and partitions that have only a pending offset
// (OffsetMetadataManager.fetchAllOffsets). So a second fetch asks by name for the stable offset of each partition.

// That takes about 200 bytes for each partition of a group's topics, even if it has few offsets.
const (
	largeReadPartitions = 1000
	maxLargeReads       = 4 // in flight
)

// cachedTopic is what the cache has of a topic.
type cachedTopic struct {
	name       string // or the id, if the name is unknown
	id         [16]byte
	partitions int32 // 0 if the topic is unknown or local
	isHidden   bool
}

// stableOffsets is the result of that fetch.
type stableOffsets struct {
	topics  []cachedTopic
	offsets []group.Offset
	absent  []group.Partition
	pending []group.Partition
	denied  []string // topics
}

// refreshAndFetchStable refreshes the named topics and those of a.TopicIDs, and fetches their stable offsets. If it is
// urgent, it fetches during the refresh, and again if that has changed a topic.
func (m *Mirror) refreshAndFetchStable(ctx context.Context, a *ownership.Action, names []string) (*stableOffsets, error) {
	var early *stableOffsets
	waitForEarly := func() error { return nil }
	if api.IsUrgent(ctx) {
		expected := m.cachedTopics(names, a.TopicIDs)
		waitForEarly = inBackground(func() (err error) {
			early, err = m.fetchStable(ctx, a.Group, expected)
			return err
		})
	}

	refreshErr := m.refreshTopics(ctx, slices.Clone(names), a.TopicIDs)
	if err := cmp.Or(waitForEarly(), refreshErr); err != nil {
		return nil, err
	}

	topics := m.cachedTopics(names, a.TopicIDs)
	if early != nil && slices.Equal(early.topics, topics) {
		return early, nil
	}
	return m.fetchStable(ctx, a.Group, topics)
}

// cachedTopics returns the topics with these names or ids, sorted by name.
func (m *Mirror) cachedTopics(names []string, ids [][16]byte) (topics []cachedTopic) {
	cache := m.loop.Topics()
	names = slices.Clone(names)
	for _, id := range ids {
		name, known := cache.TopicName(id)
		if !known {
			// Result.Checked lists an unknown topic by its id.
			name = string(id[:])
		}
		names = append(names, name)
	}

	for _, name := range sortedUnique(names) {
		t := cachedTopic{name: name}
		if !m.isLocalTopic(name) {
			// In the other order, a topic that becomes visible between the two lookups would be skipped.
			t.isHidden = cache.IsHidden(name, [16]byte{})
			t.id, t.partitions, _ = cache.Topic(name)
		}
		topics = append(topics, t)
	}
	return topics
}

// fetchStable fetches a group's stable offset in each partition of the topics.
func (m *Mirror) fetchStable(ctx context.Context, id string, topics []cachedTopic) (*stableOffsets, error) {
	s := &stableOffsets{topics: topics}
	visible := slices.DeleteFunc(slices.Clone(topics), func(t cachedTopic) bool { return t.isHidden || t.partitions == 0 })
	if len(visible) == 0 {
		return s, nil
	}

	// Large reads take turns, to bound their memory. Many may wait here, so the partitions are listed only afterwards.
	totalPartitions := 0
	for _, t := range visible {
		totalPartitions += int(t.partitions)
	}
	if totalPartitions > largeReadPartitions {
		select {
		case m.largeReads <- struct{}{}:
			defer func() { <-m.largeReads }()
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}

	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = id
	req.RequireStable = true
	for _, t := range visible {
		partitions := make([]int32, t.partitions)
		for index := range t.partitions {
			partitions[index] = index
		}
		req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: t.name, Partitions: partitions})
	}
	return s, lookup.FetchEach(ctx, m.upstream, req, s.add)
}

// add records one partition of the response.
func (s *stableOffsets) add(o group.Offset, code int16) {
	switch {
	case code == kerr.UnstableOffsetCommit.Code:
		s.pending = append(s.pending, o.Partition)
	case code == kerr.TopicAuthorizationFailed.Code && o.Index == 0:
		// Every partition of the topic has this code, so the first one stands for all.
		s.denied = append(s.denied, o.Topic)
	case code != 0:
		// The result of the other fetch stands.
	case o.Offset == -1:
		s.absent = append(s.absent, o.Partition)
	default:
		s.offsets = append(s.offsets, o)
	}
}

// mergeInto completes r, which has the result of a fetch of all offsets.
func (s *stableOffsets) mergeInto(r *ownership.Result) {
	for _, t := range s.topics {
		r.Checked = append(r.Checked, t.name)
		if t.isHidden {
			r.Hidden = append(r.Hidden, t.name)
		}
	}
	r.Hidden = append(r.Hidden, s.denied...)
	r.Pending = s.pending

	positions := make(map[group.Partition]int, len(r.Offsets))
	for i, o := range r.Offsets {
		positions[o.Partition] = i
	}

	// An offset is certainly absent only if both fetches agree.
	r.Absent = make(map[group.Partition]bool, len(s.absent))
	for _, p := range s.absent {
		i, isListed := positions[p]
		r.Absent[p] = !isListed || r.Offsets[i].Offset == -1
	}

	for _, o := range s.offsets {
		if i, isListed := positions[o.Partition]; isListed {
			r.Offsets[i] = o
		} else {
			// It has changed between the two fetches, so either result will do.
			r.Offsets = append(r.Offsets, o)
		}
	}
}
