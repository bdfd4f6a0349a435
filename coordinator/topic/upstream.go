package topic

import (
	"context"
	"iter"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Upstream is the sidecar's own Kafka client (upstream.Client).
type Upstream interface {
	api.Upstream
	group.Topics
	group.Catalog
	group.Snapshots
	Refresh(names []string, ids [][16]byte, done func(error))
	Tails(ctx context.Context, topic string, from map[int32]int64,
		yield func(partition int32, records iter.Seq2[int64, time.Time], next int64)) error
}

// Overlay wraps u so that __consumer_offsets has this topic's ID and offsets, for the groups that consume it. Other
// requests, such as those about transactions, still refer to the upstream's topic.
func (t *Topic) Overlay(u Upstream) Upstream { return overlay{u, t} }

type overlay struct {
	Upstream
	local *Topic
}

func (o overlay) Topic(name string) (id [16]byte, partitions int32, known bool) {
	if name == Name {
		return o.local.ID(), Partitions, true
	}
	return o.Upstream.Topic(name)
}

func (o overlay) TopicName(id [16]byte) (string, bool) {
	if name, known := o.Upstream.TopicName(id); known && name != Name {
		return name, true
	}
	if o.local.matches("", id) {
		return Name, true
	}
	return "", false
}

func (o overlay) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	if name == Name {
		return o.local.ID(), Partitions, true
	}
	return o.Upstream.Watch(name)
}

func (o overlay) Snapshot(name string) *api.TopicSnapshot {
	if name == Name {
		return nil
	}
	return o.Upstream.Snapshot(name)
}

func (o overlay) Fresh(name string, within time.Duration) bool {
	return name == Name || o.Upstream.Fresh(name, within)
}

func (o overlay) Refresh(names []string, ids [][16]byte, done func(error)) {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == Name })
	o.Upstream.Refresh(names, ids, done)
}

func (o overlay) Tails(
	ctx context.Context, topic string, from map[int32]int64,
	yield func(partition int32, records iter.Seq2[int64, time.Time], next int64),
) error {
	if topic == Name { // it has no transaction markers
		for partition, offset := range from {
			yield(partition, func(record func(int64, time.Time) bool) { record(offset, time.Time{}) }, offset+1)
		}
		return nil
	}
	return o.Upstream.Tails(ctx, topic, from, yield)
}

func (o overlay) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() != int16(kmsg.ListOffsets) {
		return o.Upstream.Request(ctx, req)
	}
	ours, theirs := o.local.Split(req)
	if ours == nil {
		return o.Upstream.Request(ctx, req)
	}
	ours.SetVersion(minVersionFor[maxTimestamp]) // callers leave the version to the client
	own, done := o.local.Answer(ctx, ours, nil)
	defer done()
	if theirs == nil {
		return own, nil
	}
	response, err := o.Upstream.Request(ctx, theirs)
	if listed, _ := response.(*kmsg.ListOffsetsResponse); listed != nil { // an error may come with a partial response
		own = o.local.Join(req, own, listed)
	}
	return own, err
}

// Relay forwards a request. It translates this topic's ID in KIP-848 heartbeats, and removes the upstream's
// __consumer_offsets from OffsetFetch responses.
func (o overlay) Relay(
	ctx context.Context, clientID, group string, req kmsg.Request, deadline time.Time,
) (kmsg.Response, error) {
	if beat, ok := req.(*kmsg.ConsumerGroupHeartbeatRequest); ok {
		req = o.withUpstreamID(ctx, beat)
	}
	response, err := o.Upstream.Relay(ctx, clientID, group, req, deadline)
	if beat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && err == nil && beat.Assignment != nil {
		o.useLocalID(ctx, beat.Assignment.Topics)
	}
	fetched, ok := response.(*kmsg.OffsetFetchResponse)
	if !ok || err != nil {
		return response, err
	}
	fetched.Topics = slices.DeleteFunc(fetched.Topics, func(t kmsg.OffsetFetchResponseTopic) bool {
		return t.Topic == Name
	})
	for i := range fetched.Groups {
		g := &fetched.Groups[i]
		var unnamed [][16]byte
		for _, t := range g.Topics {
			if t.Topic == "" {
				unnamed = append(unnamed, t.TopicID)
			}
		}
		o.learnNames(ctx, unnamed)
		g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool {
			name, _ := o.Upstream.TopicName(t.TopicID)
			return t.Topic == Name || name == Name
		})
	}
	return fetched, nil
}

// withUpstreamID returns the heartbeat, or a copy in which the upstream's ID replaces that of this topic.
func (o overlay) withUpstreamID(ctx context.Context, beat *kmsg.ConsumerGroupHeartbeatRequest) kmsg.Request {
	isLocal := func(t kmsg.ConsumerGroupHeartbeatRequestTopic) bool { return t.TopicID == o.local.ID() }
	i := slices.IndexFunc(beat.Topics, isLocal)
	if i < 0 {
		return beat
	}
	if _, _, known := o.Upstream.Topic(Name); !known {
		o.awaitRefresh(ctx, []string{Name}, nil)
	}
	changed := *beat
	changed.Topics = slices.Clone(beat.Topics)
	changed.Topics[i].TopicID, _, _ = o.Upstream.Topic(Name)
	return &changed
}

// useLocalID replaces the ID of the upstream's __consumer_offsets in an assignment.
func (o overlay) useLocalID(ctx context.Context, topics []kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) {
	var ids [][16]byte
	for _, t := range topics {
		ids = append(ids, t.TopicID)
	}
	o.learnNames(ctx, ids)
	for i := range topics {
		if name, _ := o.Upstream.TopicName(topics[i].TopicID); name == Name {
			topics[i].TopicID = o.local.ID()
		}
	}
}

// learnNames looks up the topics whose names are unknown. It modifies ids.
func (o overlay) learnNames(ctx context.Context, ids [][16]byte) {
	ids = slices.DeleteFunc(ids, func(id [16]byte) bool { _, known := o.Upstream.TopicName(id); return known })
	if len(ids) > 0 {
		o.awaitRefresh(ctx, nil, ids)
	}
}

func (o overlay) awaitRefresh(ctx context.Context, names []string, ids [][16]byte) {
	ctx, answered := context.WithCancel(ctx)
	o.Upstream.Refresh(names, ids, func(error) { answered() })
	<-ctx.Done()
}
