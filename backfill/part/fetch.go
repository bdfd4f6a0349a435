package part

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// emptyDelay keeps a client that gets no records from fetching in a tight loop.
	emptyDelay = 250 * time.Millisecond
	// commitWait is how long an application may go without a commit before it is taken to need another record for one.
	commitWait = 10 * time.Second
)

// Fetch is a Fetch request that awaits its response.
type Fetch struct {
	sentAt   time.Time
	offsets  map[*cursor]int64 // of the part's partitions that the broker was asked for
	withheld []*cursor         // those that it was not asked for
}

// Fetch checks the positions in a request, and changes it to what the broker should get.
func (m *Machine) Fetch(now time.Time, req *kmsg.FetchRequest) *Fetch {
	// Without a fetch session (KIP-227), every request names all its partitions. Brokers may decline one at any time.
	req.SessionID = 0
	req.SessionEpoch = -1
	req.ForgottenTopics = nil
	req.MaxBytes = min(req.MaxBytes, m.limiter.fetchBytes())
	req.MinBytes = min(req.MinBytes, 1)

	fetch := &Fetch{sentAt: now, offsets: map[*cursor]int64{}}
	for i := range req.Topics {
		t := &req.Topics[i]
		var asked []kmsg.FetchRequestTopicPartition
		for _, p := range t.Partitions {
			if c := m.cursorOf(t.Topic, t.TopicID, p.Partition); c != nil {
				m.checkPosition(c, p.FetchOffset)
				p.FetchOffset = c.skipHoles(p.FetchOffset)
				if m.withholds(now, c, p.FetchOffset) {
					fetch.withheld = append(fetch.withheld, c)
					continue
				}
				fetch.offsets[c] = p.FetchOffset
			}
			asked = append(asked, p)
		}
		t.Partitions = asked
	}

	req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.FetchRequestTopic) bool { return len(t.Partitions) == 0 })
	if len(req.Topics) == 0 {
		req.MaxWaitMillis = 0
	}
	return fetch
}

// checkPosition fails the part if a fetch is outside of what has been delivered.
func (m *Machine) checkPosition(c *cursor, offset int64) {
	isRepeat := offset == c.lastFetch
	c.lastFetch = offset

	switch {
	case offset > c.next:
		m.failf(Skipped, "the application skipped from offset %d to %d of %s: "+
			"it seeks by itself, or the records have expired", c.next, offset, c.name())
	case offset < c.Start:
		m.failf(Skipped, "the application fetched %s at offset %d, but its range starts at %d: "+
			"an application that seeks by itself cannot be backfilled", c.name(), offset, c.Start)
	case !isRepeat && offset <= c.lastRecord && offset > max(c.Start, c.lastCommit):
		m.warn("the application has repositioned among delivered records; that is normal after a pause or a retry, " +
			"but if it seeks forward, it skips records")
	}
}

// withholds reports whether a fetch at this offset gets no records for now.
func (m *Machine) withholds(now time.Time, c *cursor, offset int64) bool {
	if !m.sawJoin || m.phase.IsFinal() || m.limiter.debt(now) > 0 {
		return true
	}
	hasEverything := c.isDelivered && offset >= min(c.next, c.limit)
	return hasEverything && !m.readsOn(now, c, offset)
}

// readsOn reports whether the application needs the batch at an offset past its range, in order to commit the range. One
// that commits the offsets of records needs one more record to get past the last.
func (m *Machine) readsOn(now time.Time, c *cursor, offset int64) bool {
	if !c.isDelivered || c.limit < c.Stop || m.isFinished(c) {
		return false
	}
	restsOnLastRecord := c.isOneShort() && now.Sub(c.committedAt) >= commitWait
	lacksNextRecord := !c.hasRecordAfter || offset < c.next
	return m.options.ReadPastStop || (restsOnLastRecord && lacksNextRecord)
}

// Deliver changes the broker's response to what the application should get, and returns how long to delay it.
func (m *Machine) Deliver(now time.Time, fetch *Fetch, resp *kmsg.FetchResponse) time.Duration {
	size := 0
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			c := m.cursorOf(t.Topic, t.TopicID, p.Partition)
			if offset, wasAsked := fetch.offsets[c]; wasAsked {
				m.checkLog(c, offset, p)
				m.deliverPartition(now, c, offset, p)
			}
			if m.phase.IsFinal() {
				p.RecordBatches = []byte{}
			}
			size += len(p.RecordBatches)
		}
	}
	for _, c := range fetch.withheld {
		addEmptyPartition(resp, c)
	}

	if size > 0 {
		return 0
	}
	if debt := m.limiter.debt(fetch.sentAt); debt > 0 {
		return min(debt, emptyDelay)
	}
	return max(0, emptyDelay-now.Sub(fetch.sentAt))
}

// checkLog fails the part if the log has lost records that the application needs. They may have been delivered before,
// but clients discard what they have fetched, for example in a rebalance.
func (m *Machine) checkLog(c *cursor, offset int64, p *kmsg.FetchResponseTopicPartition) {
	c.fetchError = kerr.ErrorForCode(p.ErrorCode)

	// Some clients compare their offset with the start of the log, and reset it without having seen an error.
	mayHaveReset := offset == p.LogStartOffset && offset > max(c.Start, c.lastCommit)
	if p.ErrorCode == kerr.OffsetOutOfRange.Code || mayHaveReset {
		m.failf(Unavailable, "the log no longer has all of %v: they have expired, or were deleted", c.Range)
	}
}

// deliverPartition drops the records after the range, and records the delivery of the others. It also drops partial
// and empty batches at the end: kafka-go reads records from the former, and loses its position in the latter.
func (m *Machine) deliverPartition(now time.Time, c *cursor, offset int64, p *kmsg.FetchResponseTopicPartition) {
	if p.ErrorCode != 0 || m.phase.IsFinal() {
		return
	}
	c.end = p.HighWatermark
	c.lastStable = p.LastStableOffset
	c.holdBackEnd()
	if offset != c.hole.to {
		c.hole = hole{offset, offset}
	}

	size := 0
	kept := 0
	var final []byte
	for b := range batch.Split(p) {
		first := max(offset, b.First)
		if b.IsLegacy {
			first = offset
		}
		if first >= c.limit {
			c.isDelivered = true
		}
		if b.Last >= c.limit && !m.readsOn(now, c, first) {
			final = m.deliverFinalBatch(now, c, b, first)
			break
		}

		m.deliverBatch(now, c, b, first)
		size += len(b.Bytes())
		if b.Count() > 0 || b.IsLegacy {
			kept = size
		}
		offset = max(offset, b.Last+1)
	}
	p.RecordBatches = append(p.RecordBatches[:kept:kept], final...)
}

// deliverFinalBatch returns what the application gets of the first batch that ends after the range. The next record may
// be one that crashes it, so the batch is cut if possible. It is never left empty, which kafka-go and kafkajs misread.
func (m *Machine) deliverFinalBatch(now time.Time, c *cursor, b batch.Batch, first int64) []byte {
	last, found := m.decoder.LastOffset(b, first, c.limit)
	if !found || b.IsAborted {
		c.isDelivered = true
		return nil
	}

	if cut, err := m.decoder.Cut(b, last); err == nil {
		b = cut
	}
	m.deliverBatch(now, c, b, first)
	c.isDelivered = true
	return b.Bytes()
}

// deliverBatch records that the application gets a batch, of which it reads the offsets from first on.
func (m *Machine) deliverBatch(now time.Time, c *cursor, b batch.Batch, first int64) {
	m.hasDelivered = true
	if !b.IsMarker && !b.IsAborted {
		if last, found := m.decoder.LastOffset(b, first, c.Stop); found {
			c.lastRecord = max(c.lastRecord, last)
			c.hole.from = last + 1
		}
		if last, found := m.decoder.LastOffset(b, max(first, c.Stop), b.Last+1); found {
			c.hasRecordAfter = true
			c.hole.from = last + 1
		}
		m.chargeBatch(now, b, first)
	}

	if b.Last >= c.next && !c.isDelivered {
		m.progressAt = latest(now, m.limiter.paidAt)
	}
	c.hole.to = b.Last + 1
	c.next = max(c.next, b.Last+1)
	c.isDelivered = c.isDelivered || c.next >= c.limit
}

func (m *Machine) chargeBatch(now time.Time, b batch.Batch, first int64) {
	records := max(0, b.Last+1-first)
	if !b.IsLegacy {
		records = min(records, b.Count())
	}
	m.limiter.recordBytes = int64(len(b.Bytes())) / max(1, records, b.Count())

	cost := m.limiter.charge(now, records)
	if cost > maxQuietBurst {
		m.warn("the producer's batches are too large for --rate: they are delivered whole, " +
			"so the limit holds only on average")
	}
}

// addEmptyPartition adds a partition without records to a response. Java rejects a response that lacks one.
func addEmptyPartition(resp *kmsg.FetchResponse, c *cursor) {
	i := slices.IndexFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		if t.Topic != "" {
			return t.Topic == c.Topic
		}
		return t.TopicID == c.TopicID
	})
	if i < 0 {
		i = len(resp.Topics)
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: c.Topic, TopicID: c.TopicID})
	}

	p := kmsg.NewFetchResponseTopicPartition()
	p.Partition = c.Partition
	p.HighWatermark = c.end
	p.LastStableOffset = c.lastStable
	if quirks.ExpectsRecordsBeforeEnd(resp) {
		p.HighWatermark = c.lastFetch
		p.LastStableOffset = c.lastFetch
	}
	p.RecordBatches = []byte{}
	resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
}
