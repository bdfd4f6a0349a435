package upstream

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Without topic ids, only its log contents distinguish a topic from a deleted one with the same name. For such topics,
// the first record and the end offset of each partition are fetched along with the metadata.
const (
	boundsTimeout     = 800 * time.Millisecond // a hung broker must not use up refreshTimeout
	maxBoundsAttempts = 10                     // a new topic appears in metadata before its leaders are ready
	boundsBackoff     = 50 * time.Millisecond

	// A lookup by timestamp reads the log, so topics with many partitions are looked up less often.
	unthrottledPartitions      = 16
	boundsIntervalPerPartition = 10 * time.Millisecond
	maxBoundsInterval          = 5 * time.Second

	// A topic is recreated as a whole, so between full lookups one first record per leader shows that it is the same.
	fullLookupInterval = 30 * time.Second
	sampleTimeout      = 150 * time.Millisecond // leaves time for a full lookup before an OffsetFetch stops waiting
)

// InitializingClusterID is the cluster id that a new Redpanda cluster reports until it has chosen one.
const InitializingClusterID = api.InitializingClusterID

// Snapshot returns the latest snapshot of a topic, or nil if the topic is not cached.
func (c *Client) Snapshot(name string) *api.TopicSnapshot {
	if t := c.topics.get(name); t != nil {
		return t.snapshot
	}
	return nil
}

// ClusterHash returns a hash of the upstream's cluster id, or 0 while that is unknown.
func (c *Client) ClusterHash() uint32 { return api.HashClusterID(c.brokers.Load().ClusterID) }

// snapshots returns a snapshot for each of the topics, which were requested at the given time.
func (c *Client) snapshots(
	ctx context.Context, cluster uint32, topics []*kmsg.MetadataResponseTopic, requested time.Time,
) []*api.TopicSnapshot {
	all := make([]*api.TopicSnapshot, len(topics))
	var lookups []topicLookup
	for i, t := range topics {
		next := &api.TopicSnapshot{Cluster: cluster, ID: t.TopicID, Time: requested.UnixMilli()}
		all[i] = next
		last := c.topics.snapshot(*t.Topic)
		same := last != nil && last.ID == next.ID && last.Cluster == next.Cluster
		interval := time.Duration(len(t.Partitions)-unthrottledPartitions) * boundsIntervalPerPartition
		switch backoff := min(interval, maxBoundsInterval); {
		case next.ID != [16]byte{} && last == nil:
			continue
		case next.ID != [16]byte{} && same:
			next.Logs = last.Logs
			continue
		case same && len(last.Logs) == len(t.Partitions) && requested.Sub(time.UnixMilli(last.Time)).Abs() < backoff:
			all[i] = last
			continue
		}
		next.Logs = make([]*api.LogBounds, len(t.Partitions))
		if same {
			copy(next.Logs, last.Logs) // keep the old bounds of partitions whose lookup fails
			next.ConfirmedAt = last.ConfirmedAt
		}
		lookups = append(lookups, topicLookup{t, next, slices.Clone(next.Logs)})
	}
	c.lookUpBounds(ctx, c.dropUnchanged(ctx, lookups))
	return all
}

// topicLookup is a topic whose next snapshot needs its log bounds.
type topicLookup struct {
	*kmsg.MetadataResponseTopic
	next   *api.TopicSnapshot
	before []*api.LogBounds
}

// boundsQueries holds a query for each leader.
type boundsQueries map[int32]boundsQuery

// add adds a partition, and reports false if it cannot be looked up.
func (q boundsQueries) add(t topicLookup, p kmsg.MetadataResponseTopicPartition) bool {
	if p.Leader < 0 || p.Partition < 0 || int(p.Partition) >= len(t.next.Logs) {
		return false
	}
	if q[p.Leader] == nil {
		q[p.Leader] = boundsQuery{}
	}
	q[p.Leader][topicPartition{*t.Topic, p.Partition}] = &t.next.Logs[p.Partition]
	return true
}

// each calls f for all leaders at once, and waits.
func (q boundsQueries) each(ctx context.Context, timeout time.Duration, f func(context.Context, int32, boundsQuery)) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var leaders sync.WaitGroup
	for leader, query := range q {
		leaders.Go(func() { f(ctx, leader, query) })
	}
	leaders.Wait()
}

// dropUnchanged removes the topics for which a sample confirms the last bounds: each leader still has the same first
// record in one partition, and the empty partitions are still empty.
func (c *Client) dropUnchanged(ctx context.Context, lookups []topicLookup) []topicLookup {
	samples := boundsQueries{}
	unchanged := map[string]bool{}
	for _, t := range lookups {
		if age := t.next.Time - t.next.ConfirmedAt; age < 0 || age >= fullLookupInterval.Milliseconds() {
			continue
		}

		sampled := map[int32]bool{}
		complete := true
		for _, p := range t.Partitions {
			if log := t.next.Log(p.Partition); log == nil {
				complete = false
			} else if log.First.Timestamp < 0 {
				complete = samples.add(t, p) && complete
			} else if !sampled[p.Leader] {
				sampled[p.Leader] = true
				complete = samples.add(t, p) && complete
			}
		}
		unchanged[*t.Topic] = complete && len(sampled) > 0
	}

	var mu sync.Mutex
	samples.each(ctx, sampleTimeout, func(ctx context.Context, leader int32, query boundsQuery) {
		firsts, _ := c.listOffsets(ctx, leader, query, 0)
		mu.Lock()
		defer mu.Unlock()
		for tp, log := range query {
			first, responded := firsts[tp]
			stillEmpty := first.Offset < 0 && (*log).First.Timestamp < 0
			changed := first != (*log).First && !stillEmpty
			if !responded || changed {
				unchanged[tp.topic] = false
			}
		}
	})
	return slices.DeleteFunc(lookups, func(t topicLookup) bool { return unchanged[*t.Topic] })
}

// lookUpBounds looks up all partitions of the topics. A topic may be recreated meanwhile, so its bounds count as
// confirmed only if they have the same first records as before.
func (c *Client) lookUpBounds(ctx context.Context, lookups []topicLookup) {
	queries := boundsQueries{}
	for _, t := range lookups {
		for _, p := range t.Partitions {
			queries.add(t, p)
		}
	}
	queries.each(ctx, boundsTimeout, c.fillBounds)

	confirms := func(next, before *api.LogBounds) bool {
		return before != nil && next != before && next.First == before.First
	}
	for _, t := range lookups {
		t.next.ConfirmedAt = 0
		if slices.EqualFunc(t.next.Logs, t.before, confirms) {
			t.next.ConfirmedAt = t.next.Time
		}
	}
}

type topicPartition struct {
	topic     string
	partition int32
}

// boundsQuery maps the partitions of one leader to where their results are stored.
type boundsQuery map[topicPartition]**api.LogBounds

// fillBounds stores the bounds that the leader reports, and removes their partitions from the query.
func (c *Client) fillBounds(ctx context.Context, leader int32, query boundsQuery) {
	for try := 1; ; try++ {
		// Fetch the end offset first, so that a record appended between the two requests is not mistaken for one
		// deleted from an empty log.
		ends, retryEnds := c.listOffsets(ctx, leader, query, listoffsets.Latest)
		firsts, retryFirsts := c.listOffsets(ctx, leader, query, 0)
		for tp, first := range firsts {
			end, ok := ends[tp]
			if !ok || end.Offset < 0 {
				continue
			}
			bounds := &api.LogBounds{First: first, End: max(end.Offset, first.Offset+1)}
			if first.Offset < 0 {
				bounds.First = api.FirstRecord{Offset: end.Offset, Timestamp: -1}
			}
			*query[tp] = bounds
			delete(query, tp)
		}

		retriable := retryEnds || retryFirsts
		if len(query) == 0 || !retriable || try == maxBoundsAttempts {
			return
		}
		select {
		case <-time.After(boundsBackoff):
		case <-ctx.Done():
			return
		}
	}
}

// listOffsets returns the first record at or after timestamp in each partition for which the broker has a result. retry
// reports whether the broker is not yet ready to lead some partition.
func (c *Client) listOffsets(
	ctx context.Context, leader int32, query boundsQuery, timestamp int64,
) (found map[topicPartition]api.FirstRecord, retry bool) {
	req := kmsg.NewPtrListOffsetsRequest()
	byTopic := func(a, b topicPartition) int { return cmp.Compare(a.topic, b.topic) }
	for _, p := range slices.SortedFunc(maps.Keys(query), byTopic) {
		listoffsets.Add(req, p.topic, p.partition, timestamp)
	}

	// kgo can outlast the context while it connects.
	responses := make(chan kmsg.Response, 1)
	go func() {
		// Abandoning a slow sample must not close the connection that the full lookup needs.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), boundsTimeout)
		defer cancel()
		response, err := c.kafka.Broker(int(leader)).RetriableRequest(ctx, req)
		if err != nil {
			// A broker rejects this client while its ApiVersions v5 request carries another cluster's id. The group
			// client uses v3.
			response, err = c.groupClients.get().Request(ctx, req)
		}
		if err != nil {
			c.log.Debug("cannot list the offsets of topics without ids", "node", leader, "err", err)
			response = nil
		}
		responses <- response
	}()
	var resp *kmsg.ListOffsetsResponse
	select {
	case response := <-responses:
		resp, _ = response.(*kmsg.ListOffsetsResponse)
	case <-ctx.Done():
	}
	if resp == nil || resp.Version < 1 { // version 0 has no timestamps
		return nil, false
	}
	notReady := []int16{
		kerr.NotLeaderForPartition.Code,
		kerr.UnknownTopicOrPartition.Code,
		kerr.LeaderNotAvailable.Code,
		kerr.OffsetNotAvailable.Code,
	}
	found = make(map[topicPartition]api.FirstRecord, len(query))
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if tp := (topicPartition{t.Topic, p.Partition}); p.ErrorCode == 0 && query[tp] != nil {
				found[tp] = api.FirstRecord{Offset: p.Offset, Timestamp: p.Timestamp}
			}
			retry = retry || slices.Contains(notReady, p.ErrorCode)
		}
	}
	return found, retry
}
