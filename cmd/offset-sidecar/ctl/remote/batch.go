package remote

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/slowlock"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The limits of ReadGroups.
const (
	maxBatchGroups            = 500
	maxConcurrentCoordinators = 8
	maxConcurrentGroups       = 128 // for each coordinator

	// Fewer groups than this gain nothing from a batch: their own requests are all in flight at once.
	minBatchGroups = 8
)

// ReadGroups calls read concurrently for each group, with its index in listed.Groups(). read asks the coordinator that
// it is given about that group alone. These requests are answered from batches if the broker supports that, and are
// otherwise pipelined.
func (k *Kafka) ReadGroups(
	ctx context.Context, listed kadm.ListedGroups, progress func(done, total int),
	read func(index int, coordinator api.Upstream),
) error {
	ids := listed.Groups()
	byCoordinator := map[int32][]string{}
	for _, id := range ids {
		node := listed[id].Coordinator
		byCoordinator[node] = append(byCoordinator[node], id)
	}

	var mu sync.Mutex
	done := 0
	readAllOf := func(node int32) {
		for chunk := range slices.Chunk(byCoordinator[node], maxBatchGroups) {
			coordinator := k.Raw.newBatch(ctx, node, chunk)
			concurrently(ctx, chunk, maxConcurrentGroups, func(id string) {
				index, _ := slices.BinarySearch(ids, id)
				read(index, coordinator)

				mu.Lock()
				defer mu.Unlock()
				done++
				progress(done, len(ids))
			})
		}
	}

	// The groups that no broker has listed come last. They are likely to wait, and would hold up a shared connection.
	nodes := slices.Sorted(maps.Keys(byCoordinator))
	nodes = slices.DeleteFunc(nodes, func(node int32) bool { return node == NoCoordinator })
	concurrently(ctx, nodes, maxConcurrentCoordinators, readAllOf)
	readAllOf(NoCoordinator)

	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return nil
}

// concurrently calls do for each item, up to limit at a time, until ctx is done. It waits for the calls to return.
func concurrently[T any](ctx context.Context, items []T, limit int, do func(T)) {
	var running sync.WaitGroup
	defer running.Wait()

	slots := make(chan struct{}, limit)
	for _, item := range items {
		slots <- struct{}{}
		if ctx.Err() != nil {
			return
		}
		running.Go(func() {
			do(item)
			<-slots
		})
	}
}

// batch is a Client for some groups of one coordinator. The first request of each kind is sent for all of them.
type batch struct {
	*Client
	responses map[int16]func() map[string]kmsg.Response // by API key, and then by group
}

func (c *Client) newBatch(ctx context.Context, node int32, ids []string) api.Upstream {
	if len(ids) < minBatchGroups || node == NoCoordinator {
		return c
	}

	fetch := &kmsg.OffsetFetchRequest{Version: firstBatchedFetch}
	for _, id := range ids {
		entry := kmsg.NewOffsetFetchRequestGroup()
		entry.Group = id
		fetch.Groups = append(fetch.Groups, entry)
	}
	requests := []kmsg.Request{
		fetch, &kmsg.DescribeGroupsRequest{Groups: ids}, &kmsg.ConsumerGroupDescribeRequest{Groups: ids},
	}

	b := &batch{Client: c, responses: map[int16]func() map[string]kmsg.Response{}}
	for _, req := range requests {
		b.responses[req.Key()] = slowlock.OnceValue(func() map[string]kmsg.Response { return c.sendBatch(ctx, node, req) })
	}
	return b
}

// sendBatch returns each group's part of the response. It returns nil on any error, or if the broker does not serve
// the request's version.
func (c *Client) sendBatch(ctx context.Context, node int32, req kmsg.Request) map[string]kmsg.Response {
	if isUnreachable(c.whyGivenUp(node)) || c.checkVersion(ctx, node, req.Key(), req.GetVersion()) != nil {
		return nil
	}
	response, err := c.askBroker(ctx, node, req)
	if err != nil {
		return nil
	}

	parts := map[string]kmsg.Response{}
	switch resp := response.(type) {
	case *kmsg.DescribeGroupsResponse:
		for i, g := range resp.Groups {
			parts[g.Group] = &kmsg.DescribeGroupsResponse{Version: resp.Version, Groups: resp.Groups[i : i+1]}
		}
	case *kmsg.ConsumerGroupDescribeResponse:
		for i, g := range resp.Groups {
			parts[g.Group] = &kmsg.ConsumerGroupDescribeResponse{Version: resp.Version, Groups: resp.Groups[i : i+1]}
		}
	case *kmsg.OffsetFetchResponse:
		for _, g := range resp.Groups {
			parts[g.Group] = asSingleFetch(g)
		}
	}
	return parts
}

// asSingleFetch converts a group's offsets into the response to a singleFetch.
func asSingleFetch(g kmsg.OffsetFetchResponseGroup) *kmsg.OffsetFetchResponse {
	resp := &kmsg.OffsetFetchResponse{Version: firstBatchedFetch - 1, ErrorCode: g.ErrorCode}
	for _, t := range g.Topics {
		topic := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseTopicPartition(p))
		}
		resp.Topics = append(resp.Topics, topic)
	}
	return resp
}

// Request returns the group's part of a batched response. A group that has failed there gets a request of its own,
// with retries and an error of its own.
func (b *batch) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	if responses, isBatched := b.responses[req.Key()]; isBatched {
		resp, found := responses()[api.GroupsOf(req)[0]]
		if found && !hasFailed(resp) {
			return resp, nil
		}
	}
	return b.Client.Request(ctx, req)
}

// hasFailed reports whether a response has an error, other than that the group is missing or of another type.
func hasFailed(resp kmsg.Response) bool {
	code := api.FirstError(resp)
	return code != 0 && code != kerr.GroupIDNotFound.Code
}
