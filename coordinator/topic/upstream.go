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
	ctx context.Context, topic string, from map[int32]int64, yield func(partition int32, after, end int64),
) error {
	if topic == Name { // it has no transaction markers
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

// Relay forwards a request, and removes the upstream's __consumer_offsets from OffsetFetch responses.
func (o overlay) Relay(
	ctx context.Context, clientID, group string, req kmsg.Request, deadline time.Time,
) (kmsg.Response, error) {
	response, err := o.Upstream.Relay(ctx, clientID, group, req, deadline)
	fetched, ok := response.(*kmsg.OffsetFetchResponse)
	if !ok || err != nil {
		return response, err
	}
	fetched.Topics = slices.DeleteFunc(fetched.Topics, func(t kmsg.OffsetFetchResponseTopic) bool {
		return t.Topic == Name
	})
	for i := range fetched.Groups {
		g := &fetched.Groups[i]
		o.learnNames(ctx, g.Topics)
		g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool {
			name, _ := o.Upstream.TopicName(t.TopicID)
			return t.Topic == Name || name == Name
		})
	}
	return fetched, nil
}

// learnNames looks up the names of topics that are only known by ID.
func (o overlay) learnNames(ctx context.Context, topics []kmsg.OffsetFetchResponseGroupTopic) {
	var ids [][16]byte
	for _, t := range topics {
		if _, known := o.Upstream.TopicName(t.TopicID); t.Topic == "" && !known {
			ids = append(ids, t.TopicID)
		}
	}
	if len(ids) > 0 {
		ctx, answered := context.WithCancel(ctx)
		o.Upstream.Refresh(nil, ids, func(error) { answered() })
		<-ctx.Done()
	}
}
