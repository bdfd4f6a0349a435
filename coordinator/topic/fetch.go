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
	minFetchVersion = 4 // older versions need message formats before record batches

	// Concurrent fetches share responseBudget, each within the minimum and maximum. The first record is sent whatever
	// its size (KIP-74), unless unread responses already hold maxBufferedBytes.
	responseBudget                     = 4 << 20
	minResponseBytes, maxResponseBytes = 32 << 10, 1 << 20
	maxBufferedBytes                   = 16 << 20

	maxActiveWait   = 5 * time.Second        // per fetch forwarded to the active sidecar
	recheckInterval = 250 * time.Millisecond // while waiting for an active sidecar, or for records from a snapshot
	probeTimeout    = 100 * time.Millisecond // see BalanceFetch

	noSession = -1 // the epoch of a fetch that closes its session or has none (KIP-227)
)

func isIncremental(req *kmsg.FetchRequest) bool {
	return req.Version >= 7 && req.SessionEpoch != 0 && req.SessionEpoch != noSession
}

// splitFetch makes the upstream part a full fetch, so that its response lists every partition. An incremental fetch is
// kept local and rejected, which makes the client start over with a full one.
func splitFetch(ours, theirs *kmsg.FetchRequest) (_, _ *kmsg.FetchRequest) {
	if theirs == nil || isIncremental(ours) {
		return ours, nil
	}
	theirs.SessionEpoch, theirs.ForgottenTopics = noSession, nil
	return ours, theirs
}

// BalanceFetch adjusts the wait and size limits of the two parts of a mixed fetch. Only the upstream part waits for
// records, and only if there are none locally.
func (t *Topic) BalanceFetch(ctx context.Context, ours, theirs *kmsg.FetchRequest) {
	ours.MaxWaitMillis = 0
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	probe := *ours
	probe.MaxBytes = 1
	response, done := t.Answer(ctx, &probe, nil)
	defer done()
	if bytes, failed := measureFetch(response.(*kmsg.FetchResponse)); bytes > 0 || failed {
		theirs.MaxWaitMillis = 0
		theirs.MaxBytes -= min(max(theirs.MaxBytes, 0)/2, maxResponseBytes)
	}
}

// measureFetch returns the size of a response's records, and whether it has an error that waiting will not fix.
func measureFetch(resp *kmsg.FetchResponse) (bytes int, failed bool) {
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			bytes += len(p.RecordBatches)
			if p.ErrorCode != 0 && p.ErrorCode != kerr.NotLeaderForPartition.Code {
				failed = true
			}
		}
	}
	return bytes, failed
}

// Size returns the approximate encoded size of a Fetch response, and 0 for other responses, which are small.
func Size(response kmsg.Response) (bytes int) {
	if resp, ok := response.(*kmsg.FetchResponse); ok {
		bytes, _ = measureFetch(resp)
		bytes += 64 * Partitions
	}
	return bytes
}

// failFetch sets an error code on every partition of a fetch.
func failFetch(req *kmsg.FetchRequest, resp *kmsg.FetchResponse, code int16) {
	for _, t := range req.Topics {
		topic := kmsg.FetchResponseTopic{
			Topic:      t.Topic,
			TopicID:    t.TopicID,
			Partitions: make([]kmsg.FetchResponseTopicPartition, len(t.Partitions)),
		}
		for i := range t.Partitions {
			p := &topic.Partitions[i]
			p.Default()
			p.Partition = t.Partitions[i].Partition
			p.ErrorCode = code
			p.HighWatermark = -1
			p.RecordBatches = []byte{}
		}
		resp.Topics = append(resp.Topics, topic)
	}
}

// fetchState is a fetch in progress. It gathers records until it has enough or its wait time is over.
type fetchState struct {
	*call
	req        *kmsg.FetchRequest
	resp       *kmsg.FetchResponse
	cursors    []cursor
	endOffsets [Partitions]int64
	limit      int  // maximum bytes of records
	bytes      int  // bytes gathered so far
	finished   bool // a partition has an error, or more records than fit
	encoder    encoder
}

// cursor is a fetch's position in one partition.
type cursor struct {
	*kmsg.FetchResponseTopicPartition
	offset int64 // of the next record
	limit  int
}

// fetch implements KafkaApis.handleFetchRequest for consumers. The log has no transactions, so the isolation level is
// ignored.
func fetch(a *call, req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
	switch {
	case req.Version < minFetchVersion:
		failFetch(req, resp, kerr.UnsupportedVersion.Code)
		return
	case isIncremental(req):
		resp.ErrorCode = kerr.FetchSessionIDNotFound.Code
		return
	}
	share := min(max(responseBudget/a.activeFetches.Add(1), minResponseBytes), maxResponseBytes)
	f := &fetchState{call: a, req: req, resp: resp, limit: int(min(int64(req.MaxBytes), share))}
	a.metrics.Add(tracing.TopicFetches, 1)
	f.openCursors()
	f.run(time.Now().Add(time.Duration(req.MaxWaitMillis) * time.Millisecond))
	t, bytes := a.Topic, int64(f.bytes)
	a.free = func() {
		t.activeFetches.Add(-1)
		t.bufferedBytes.Add(-bytes)
		t.metrics.Add(tracing.TopicFetches, -1)
	}
}

// openCursors creates a cursor for each readable partition. A partition that is listed twice is read once.
func (f *fetchState) openCursors() {
	failFetch(f.req, f.resp, 0)
	var named [Partitions]bool
	for i, t := range f.req.Topics {
		ours := f.matches(t.Topic, t.TopicID) // a peer may have a different topic ID
		f.cursors = slices.Grow(f.cursors, min(len(t.Partitions), Partitions))
		for j := range t.Partitions {
			asked := &t.Partitions[j]
			p := &f.resp.Topics[i].Partitions[j]
			p.ErrorCode = checkPartition(asked.Partition, asked.CurrentLeaderEpoch)
			switch {
			case !ours:
				p.ErrorCode = kerr.UnknownTopicID.Code
			case p.ErrorCode != 0:
			case asked.FetchOffset < 0 || asked.LastFetchedEpoch > leaderEpoch:
				p.ErrorCode = kerr.OffsetOutOfRange.Code
			case !named[p.Partition]:
				named[p.Partition] = true
				f.cursors = append(f.cursors, cursor{p, asked.FetchOffset, int(asked.PartitionMaxBytes)})
			}
			f.finished = f.finished || p.ErrorCode != 0
		}
	}
}

func (f *fetchState) hasEnough() bool {
	return f.finished || len(f.cursors) == 0 || f.bytes >= int(f.req.MinBytes)
}

func (f *fetchState) run(deadline time.Time) {
	f.head.follow()
	for {
		left := max(time.Until(deadline), 0)
		last := left == 0 || f.hasEnough() || f.ctx.Err() != nil
		f.head.publish(last)
		changed, hasLog := f.head.next(), f.log.Ends(f.endOffsets[:])
		if hasLog {
			f.readAvailable()
		}
		if f.shouldAskActive() && (f.bytes == 0 || f.isAhead()) {
			if answered, final := f.fetchFromActive(left); final {
				return
			} else if answered {
				continue
			}
		} else if hasLog && f.isAhead() {
			f.rejectOutOfRange()
		}
		if last || f.hasEnough() {
			for i := 0; !hasLog && i < len(f.cursors); i++ {
				f.cursors[i].ErrorCode = kerr.NotLeaderForPartition.Code
			}
			return
		}
		select {
		case <-changed:
		case <-time.After(min(time.Until(deadline), recheckInterval)):
		case <-f.ctx.Done():
		}
	}
}

// fetchFromActive forwards the fetch to the active sidecar. The response is final unless there is time left to wait for
// records.
func (f *fetchState) fetchFromActive(left time.Duration) (answered, final bool) {
	req, wait := *f.req, min(left, maxActiveWait)
	req.MaxWaitMillis, req.MaxBytes = int32((wait + time.Millisecond - 1).Milliseconds()), int32(f.limit)
	resp, answered := f.askActive(&req, wait).(*kmsg.FetchResponse)
	if !answered {
		return false, false
	}
	bytes, failed := measureFetch(resp)
	if bytes > f.limit && f.bufferedBytes.Load() > maxBufferedBytes {
		return false, false
	}
	if final = bytes > 0 || failed || wait == left || f.hasEnough(); final {
		f.resp.Topics = resp.Topics
		f.addBytes(bytes - f.bytes)
	}
	return true, final
}

// isAhead reports whether the reader is past the end of the local replica in any partition.
func (f *fetchState) isAhead() bool {
	return slices.ContainsFunc(f.cursors, func(c cursor) bool { return c.offset > f.endOffsets[c.Partition] })
}

// rejectOutOfRange fails offsets past the end of the log, once a read barrier proves that no other replica has them.
func (f *fetchState) rejectOutOfRange() {
	var ends [Partitions]int64
	if f.active.Barrier() != nil || !f.log.Ends(ends[:]) {
		return
	}

	for _, c := range f.cursors {
		if c.offset > ends[c.Partition] {
			c.ErrorCode = kerr.OffsetOutOfRange.Code
			f.finished = true
			c.HighWatermark = -1
			c.LastStableOffset = -1
			c.LogStartOffset = -1
		}
	}
}

// readAvailable adds the records that are available now.
func (f *fetchState) readAvailable() {
	for i := range f.cursors {
		c := &f.cursors[i]
		for c.offset < f.endOffsets[c.Partition] && f.advance(c) {
		}
		end := max(f.endOffsets[c.Partition], c.offset) // the reader may come from a replica that is further ahead
		c.HighWatermark = end
		c.LastStableOffset = end
		c.LogStartOffset = 0
	}
}

// advance adds one batch and reports whether another may follow.
func (f *fetchState) advance(c *cursor) (more bool) {
	space := min(c.limit-len(c.RecordBatches), f.limit-f.bytes)
	if f.bytes > 0 && space < 2*batchHeaderBytes { // too little space to be worth reading
		f.finished = true
		return false
	}

	more = true
	add := func(r replicate.StoredRecord) bool {
		first := f.bytes == 0 && f.encoder.empty() && f.bufferedBytes.Load() <= maxBufferedBytes
		more = f.encoder.add(&r, space)
		if !more && first {
			// As in Kafka, a response's first record may exceed the limits, so that the reader advances (KIP-74).
			more = f.encoder.add(&r, math.MaxInt)
		}
		if more {
			c.offset = r.Offset + 1
		}
		return more
	}

	switch recent, stored := f.head.at(c.Partition, c.offset); {
	case recent != nil && recent.first() == c.offset && len(recent.batch) <= space:
		c.offset = recent.next()
		f.append(c, recent.batch)
	case recent != nil:
		for i := c.offset - recent.first(); i < int64(len(recent.records)) && add(recent.records[i]); i++ {
		}
	case stored == c.offset:
		return false
	default:
		stored = min(stored, f.endOffsets[c.Partition])
		c.ErrorCode = f.scan(c.Partition, c.offset, func(r replicate.StoredRecord) bool {
			return r.Offset < stored && add(r)
		})
		more = more && c.ErrorCode == 0
		if more {
			c.offset = stored // skip a gap left by compaction
		}
	}

	f.append(c, f.encoder.finish())
	hasResult := f.bytes > 0 || c.ErrorCode != 0
	if !more && hasResult {
		f.finished = true
	}
	return more
}

// append adds a batch to the response. The batch may be shared with other readers and is not modified.
func (f *fetchState) append(c *cursor, batch []byte) {
	if len(c.RecordBatches) == 0 && batch != nil {
		c.RecordBatches = slices.Clip(batch)
	} else {
		c.RecordBatches = append(c.RecordBatches, batch...)
	}
	f.addBytes(len(batch))
}

func (f *fetchState) addBytes(bytes int) {
	f.bytes += bytes
	f.bufferedBytes.Add(int64(bytes))
}
