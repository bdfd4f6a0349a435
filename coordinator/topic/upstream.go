package topic

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Upstream is the sidecar's own Kafka client (upstream.Client).
type Upstream interface {
	router.Upstream
	group.Topics
	group.Catalog
	group.Snapshots
	Refresh(names []string, ids [][16]byte, done func(error))
	Tails(ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64)) error
}

// Overlay wraps u so that __consumer_offsets has this topic's ID and offsets, for the groups that consume it. Other
// requests, such as those about transactions, still refer to the upstream's topic.
func (t *Topic) Overlay(u Upstream) Upstream { return overlay{u, t} }

type overlay struct {
	Upstream
	own *Topic
}

func (b overlay) Topic(name string) (id [16]byte, partitions int32, known bool) {
	if name == Name {
		return b.own.ID(), Partitions, true
	}
	return b.Upstream.Topic(name)
}

func (b overlay) TopicName(id [16]byte) (string, bool) {
	if name, known := b.Upstream.TopicName(id); known && name != Name {
		return name, true
	}
	if b.own.matches("", id) {
		return Name, true
	}
	return "", false
}

func (b overlay) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	if name == Name {
		return b.own.ID(), Partitions, true
	}
	return b.Upstream.Watch(name)
}

func (b overlay) Snapshot(name string) *api.TopicSnapshot {
	if name == Name {
		return nil
	}
	return b.Upstream.Snapshot(name)
}

func (b overlay) Fresh(name string, within time.Duration) bool {
	return name == Name || b.Upstream.Fresh(name, within)
}

func (b overlay) Refresh(names []string, ids [][16]byte, done func(error)) {
	b.Upstream.Refresh(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == Name }), ids, done)
}

func (b overlay) Tails(ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64)) error {
	if topic == Name { // it has no transaction markers
		return nil
	}
	return b.Upstream.Tails(ctx, topic, from, yield)
}

func (b overlay) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if req.Key() != int16(kmsg.ListOffsets) {
		return b.Upstream.Request(ctx, req)
	}
	ours, theirs := b.own.Split(req)
	if ours == nil {
		return b.Upstream.Request(ctx, req)
	}
	ours.SetVersion(minVersionFor[maxTimestamp]) // callers leave the version to the client
	own, done := b.own.Answer(ctx, ours, nil)
	defer done()
	if theirs == nil {
		return own, nil
	}
	response, err := b.Upstream.Request(ctx, theirs)
	if listed, _ := response.(*kmsg.ListOffsetsResponse); listed != nil { // an error may come with a partial response
		own = b.own.Join(req, own, listed)
	}
	return own, err
}

// Relay forwards a request, and removes the upstream's __consumer_offsets from OffsetFetch responses.
func (b overlay) Relay(ctx context.Context, clientID, group string, req kmsg.Request, by time.Time) (kmsg.Response, error) {
	response, err := b.Upstream.Relay(ctx, clientID, group, req, by)
	fetched, ok := response.(*kmsg.OffsetFetchResponse)
	if !ok || err != nil {
		return response, err
	}
	fetched.Topics = slices.DeleteFunc(fetched.Topics, func(t kmsg.OffsetFetchResponseTopic) bool { return t.Topic == Name })
	for i := range fetched.Groups {
		g := &fetched.Groups[i]
		b.learnNames(ctx, g.Topics)
		g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool {
			name, _ := b.Upstream.TopicName(t.TopicID)
			return t.Topic == Name || name == Name
		})
	}
	return fetched, nil
}

// learnNames looks up the names of topics that are only known by ID.
func (b overlay) learnNames(ctx context.Context, topics []kmsg.OffsetFetchResponseGroupTopic) {
	var ids [][16]byte
	for _, t := range topics {
		if _, known := b.Upstream.TopicName(t.TopicID); t.Topic == "" && !known {
			ids = append(ids, t.TopicID)
		}
	}
	if len(ids) > 0 {
		ctx, answered := context.WithCancel(ctx)
		b.Upstream.Refresh(nil, ids, func(error) { answered() })
		<-ctx.Done()
	}
}
