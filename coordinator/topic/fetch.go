package topic

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	firstFetch = 4 // older versions need message formats before record batches

	// All fetches share replyBudget, each within these bounds. A first record is sent whatever its size (KIP-74), unless replies
	// that clients have not read hold heldAtMost.
	replyBudget           = 4 << 20
	replyLeast, replyMost = 32 << 10, 1 << 20
	heldAtMost            = 16 << 20

	waitThere   = 5 * time.Second        // at the active sidecar, at a time
	lookAgain   = 250 * time.Millisecond // for an active sidecar, and for records that came in a snapshot
	readyWithin = 100 * time.Millisecond // see Share

	noSession = -1 // the epoch of a fetch that ends its session, or has none (KIP-227)
)

func isIncremental(req *kmsg.FetchRequest) bool {
	return req.Version >= 7 && req.SessionEpoch != 0 && req.SessionEpoch != noSession
}

// splitFetch leaves the upstream a full fetch, so that its reply names every partition. A fetch within the upstream's session is
// ours alone, to be refused: the client then begins anew.
func splitFetch(ours, theirs *kmsg.FetchRequest) (_, _ *kmsg.FetchRequest) {
	if theirs == nil || isIncremental(ours) {
		return ours, nil
	}
	theirs.SessionEpoch, theirs.ForgottenTopics = noSession, nil
	return ours, theirs
}

// Share adapts the parts of a mixed fetch to each other. Only the upstream waits for records, and only while we have none.
func (t *Topic) Share(ctx context.Context, ours, theirs *kmsg.FetchRequest) {
	ours.MaxWaitMillis = 0
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	probe := *ours
	probe.MaxBytes = 1
	response, done := t.Answer(ctx, &probe, nil)
	defer done()
	if bytes, failed := weigh(response.(*kmsg.FetchResponse)); bytes > 0 || failed {
		theirs.MaxWaitMillis = 0
		theirs.MaxBytes -= min(max(theirs.MaxBytes, 0)/2, replyMost)
	}
}

// weigh gives the bytes of a response's records, and says whether it has an error that waiting does not mend.
func weigh(resp *kmsg.FetchResponse) (bytes int, failed bool) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			bytes += len(p.RecordBatches)
			failed = failed || p.ErrorCode != 0 && p.ErrorCode != kerr.NotLeaderForPartition.Code
		}
	}
	return bytes, failed
}

// Size is about the length of an answer's frame, if that is large.
func Size(response kmsg.Response) (bytes int) {
	if resp, ok := response.(*kmsg.FetchResponse); ok {
		bytes, _ = weigh(resp)
		bytes += 64 * Partitions
	}
	return bytes
}

// failFetch gives each partition of a fetch an error.
func failFetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse, code int16) {
	for _, t := range req.Topics {
		of := kmsg.FetchResponseTopic{Topic: t.Topic, TopicID: t.TopicID, Partitions: make([]kmsg.FetchResponseTopicPartition, len(t.Partitions))}
		for i := range t.Partitions {
			p := &of.Partitions[i]
			p.Default()
			p.Partition, p.ErrorCode, p.HighWatermark, p.RecordBatches = t.Partitions[i].Partition, code, -1, []byte{}
		}
		resp.Topics = append(resp.Topics, of)
	}
}

// fetching is a fetch in progress. It gathers records until it has enough, or its time is over.
type fetching struct {
	*asking
	req     *kmsg.FetchRequest
	resp    *kmsg.FetchResponse
	cursors []cursor
	ends    [Partitions]int64
	limit   int  // of all records
	bytes   int  // so far
	over    bool // a partition has an error, or more records than fit
	encoder encoder
}

// cursor is a partition of a fetch.
type cursor struct {
	*kmsg.FetchResponseTopicPartition
	offset int64 // of the next record
	limit  int
}

// fetch is KafkaApis.handleFetchRequest for a consumer. There are no transactions in the log, so both isolation levels read the same.
func fetch(a *asking, req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	switch {
	case req.Version < firstFetch:
		failFetch(req, resp, kerr.UnsupportedVersion.Code)
		return
	case isIncremental(req):
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	}
	share := min(max(replyBudget/a.fetches.Add(1), replyLeast), replyMost)
	f := &fetching{asking: a, req: req, resp: resp, limit: int(min(int64(req.MaxBytes), share))}
	a.metrics.Add(tracing.TopicFetches, 1)
	f.open()
	f.run(time.Now().Add(time.Duration(req.MaxWaitMillis) * time.Millisecond))
	t, bytes := a.Topic, int64(f.bytes)
	a.done = func() {
		t.fetches.Add(-1)
		t.held.Add(-bytes)
		t.metrics.Add(tracing.TopicFetches, -1)
	}
}

// open makes a cursor for each partition that can be read. One that is named twice is read once.
func (f *fetching) open() {
	failFetch(f.req, f.resp, 0)
	var named [Partitions]bool
	for i, t := range f.req.Topics {
		ours := f.is(t.Topic, t.TopicID) // a peer may know another id
		f.cursors = slices.Grow(f.cursors, min(len(t.Partitions), Partitions))
		for j := range t.Partitions {
			asked, p := &t.Partitions[j], &f.resp.Topics[i].Partitions[j]
			switch p.ErrorCode = check(asked.Partition, asked.CurrentLeaderEpoch); {
			case !ours:
				p.ErrorCode = kerr.UnknownTopicID.Code
			case p.ErrorCode != 0:
			case asked.FetchOffset < 0 || asked.LastFetchedEpoch > leaderEpoch:
				p.ErrorCode = kerr.OffsetOutOfRange.Code
			case !named[p.Partition]:
				named[p.Partition] = true
				f.cursors = append(f.cursors, cursor{p, asked.FetchOffset, int(asked.PartitionMaxBytes)})
			}
			f.over = f.over || p.ErrorCode != 0
		}
	}
}

func (f *fetching) enough() bool {
	return f.over || len(f.cursors) == 0 || f.bytes >= int(f.req.MinBytes)
}

func (f *fetching) run(deadline time.Time) {
	f.head.follow()
	for {
		left := max(time.Until(deadline), 0)
		last := left == 0 || f.enough() || f.ctx.Err() != nil
		f.head.publish(last)
		changed, kept := f.head.next(), f.log.Ends(f.ends[:])
		if kept {
			f.gather()
		}
		if f.asksActive() && (f.bytes == 0 || f.isAhead()) {
			if answered, final := f.fetchThere(left); final {
				return
			} else if answered {
				continue
			}
		} else if kept && f.isAhead() {
			f.judgeAhead()
		}
		if last || f.enough() {
			for i := 0; !kept && i < len(f.cursors); i++ {
				f.cursors[i].ErrorCode = kerr.NotLeaderForPartition.Code
			}
			return
		}
		select {
		case <-changed:
		case <-time.After(min(time.Until(deadline), lookAgain)):
		case <-f.ctx.Done():
		}
	}
}

// fetchThere asks the active sidecar. Its answer is final unless there is time left to wait for more.
func (f *fetching) fetchThere(left time.Duration) (answered, final bool) {
	req, wait := *f.req, min(left, waitThere)
	req.MaxWaitMillis, req.MaxBytes = int32((wait + time.Millisecond - 1).Milliseconds()), int32(f.limit)
	resp, answered := f.askActive(&req, wait).(*kmsg.FetchResponse)
	if !answered {
		return false, false
	}
	bytes, failed := weigh(resp)
	if bytes > f.limit && f.held.Load() > heldAtMost {
		return false, false
	}
	if final = bytes > 0 || failed || wait == left || f.enough(); final {
		f.resp.Topics = resp.Topics
		f.count(bytes - f.bytes)
	}
	return true, final
}

// isAhead says that the reader is beyond the end of this copy in some partition.
func (f *fetching) isAhead() bool {
	return slices.ContainsFunc(f.cursors, func(c cursor) bool { return c.offset > f.ends[c.Partition] })
}

// judgeAhead refuses such offsets if it is certain that no other copy has them.
func (f *fetching) judgeAhead() {
	var ends [Partitions]int64
	if f.active.Barrier() != nil || !f.log.Ends(ends[:]) {
		return
	}
	for _, c := range f.cursors {
		if c.offset > ends[c.Partition] {
			c.ErrorCode, c.HighWatermark, c.LastStableOffset, c.LogStartOffset, f.over = kerr.OffsetOutOfRange.Code, -1, -1, -1, true
		}
	}
}

// gather adds the records that are there.
func (f *fetching) gather() {
	for i := range f.cursors {
		c := &f.cursors[i]
		for c.offset < f.ends[c.Partition] && f.advance(c) {
		}
		end := max(f.ends[c.Partition], c.offset) // a reader may come from a copy that is further
		c.HighWatermark, c.LastStableOffset, c.LogStartOffset = end, end, 0
	}
}

// advance adds one batch, and says whether another may follow.
func (f *fetching) advance(c *cursor) (more bool) {
	room := min(c.limit-len(c.RecordBatches), f.limit-f.bytes)
	if f.bytes > 0 && room < 2*batchHeader { // not worth a look
		f.over = true
		return false
	}
	more = true
	add := func(r replicate.Placed) bool {
		first := f.bytes == 0 && f.encoder.empty() && f.held.Load() <= heldAtMost
		if more = f.encoder.add(&r, room) || first && f.encoder.add(&r, math.MaxInt); more {
			c.offset = r.Offset + 1
		}
		return more
	}
	switch recent, stored := f.head.at(c.Partition, c.offset); {
	case recent != nil && recent.first() == c.offset && len(recent.batch) <= room:
		c.offset = recent.next()
		f.append(c, recent.batch)
	case recent != nil:
		for i := c.offset - recent.first(); i < int64(len(recent.records)) && add(recent.records[i]); i++ {
		}
	case stored == c.offset:
		return false
	default:
		stored = min(stored, f.ends[c.Partition])
		c.ErrorCode = f.scan(c.Partition, c.offset, func(r replicate.Placed) bool { return r.Offset < stored && add(r) })
		if more = more && c.ErrorCode == 0; more {
			c.offset = stored // over a gap
		}
	}
	f.append(c, f.encoder.finish())
	f.over = f.over || !more && (f.bytes > 0 || c.ErrorCode != 0)
	return more
}

// append adds a batch, which other readers may share.
func (f *fetching) append(c *cursor, batch []byte) {
	if len(c.RecordBatches) == 0 && batch != nil {
		c.RecordBatches = slices.Clip(batch)
	} else {
		c.RecordBatches = append(c.RecordBatches, batch...)
	}
	f.count(len(batch))
}

func (f *fetching) count(bytes int) {
	f.bytes += bytes
	f.held.Add(int64(bytes))
}
