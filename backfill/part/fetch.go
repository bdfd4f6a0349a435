package part

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/offset-sidecar/offset-sidecar/internal/pace"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// emptyDelay keeps a client that gets no records from fetching in a tight loop.
	emptyDelay = 250 * time.Millisecond
	// commitWait is how long an application may go without a commit before it is taken to need more records for one.
	commitWait = 10 * time.Second
)

// Fetch is a Fetch request that awaits its response.
type Fetch struct {
	sentAt   time.Time
	maxWait  time.Duration        // the client's
	offsets  map[*cursor]position // of the part's partitions that the broker was asked for
	withheld []emptyPartition     // those of the file's topics that it was not asked for
	readsOn  bool                 // the response may have records past the stop
	room     int64                // how many more of the part's records fit into the response

	// By key: the size of the records in the response, and whether it has ruled out any offsets.
	keyBytes   int
	hasScanned bool
}

// position is the offset that a client has asked for, and the one that the broker gets in its place.
type position struct{ asked, sent int64 }

// emptyPartition is what a response says about a partition whose records are withheld.
type emptyPartition struct {
	topic           string
	topicID         rangefile.TopicID
	partition       int32
	offset          int64 // in the request
	end, lastStable int64
}

// Fetch checks the positions in a request, and changes it to what the broker should get.
func (m *Machine) Fetch(now time.Time, req *kmsg.FetchRequest) *Fetch {
	m.sawFetch = true
	fetch := &Fetch{
		sentAt: now, offsets: map[*cursor]position{}, readsOn: m.readsOn(now), room: m.limiter.responseRecords(now),
		maxWait: time.Duration(req.MaxWaitMillis) * time.Millisecond,
	}
	if fetch.readsOn {
		fetch.room = m.extras.responseRecords()
	}

	for i := range req.Topics {
		m.filterTopic(fetch, &req.Topics[i])
	}
	req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.FetchRequestTopic) bool { return len(t.Partitions) == 0 })
	if len(req.Topics) == 0 {
		req.MaxWaitMillis = 0
	}

	// Without a fetch session (KIP-227), every request names all its partitions. Brokers may decline one at any time.
	req.SessionID = 0
	req.SessionEpoch = -1
	req.ForgottenTopics = nil
	// Without a rack, the leader responds (KIP-392). A follower's OFFSET_OUT_OF_RANGE would not mean that records are gone.
	req.Rack = ""
	req.MinBytes = min(req.MinBytes, 1)
	req.MaxBytes = min(req.MaxBytes, pace.MaxFetchBytes)
	if len(fetch.offsets) > 0 {
		req.MaxBytes = min(req.MaxBytes, m.limiter.fetchBytes(fetch.room))
	}
	return fetch
}

// filterTopic removes the partitions from a request that get no records for now. It leaves topics outside the file alone.
func (m *Machine) filterTopic(fetch *Fetch, t *kmsg.FetchRequestTopic) {
	name := cmp.Or(t.Topic, m.topicNames[t.TopicID])
	if !m.fileTopics[name] {
		return
	}

	var asked []kmsg.FetchRequestTopicPartition
	for _, p := range t.Partitions {
		empty := emptyPartition{name, t.TopicID, p.Partition, p.FetchOffset, p.FetchOffset, p.FetchOffset}
		c := m.cursorOf(name, t.TopicID, p.Partition)
		if c == nil {
			m.warn("the application reads topic " + name + " outside its group's assignment, and gets no records there")
			fetch.withheld = append(fetch.withheld, empty)
			continue
		}

		m.checkPosition(c, p.FetchOffset)
		p.FetchOffset = c.skipHoles(c.skipGap(p.FetchOffset))
		if m.withholds(fetch, c, p.FetchOffset) {
			empty.end = c.end
			empty.lastStable = c.lastStable
			fetch.withheld = append(fetch.withheld, empty)
			continue
		}
		if p.FetchOffset != empty.offset {
			// That is the epoch of the client's last record. The broker would take a later one for a truncation (KIP-595).
			p.LastFetchedEpoch = -1
		}
		fetch.offsets[c] = position{asked: empty.offset, sent: p.FetchOffset}
		asked = append(asked, p)
	}
	t.Partitions = asked
}

// checkPosition fails the part if a fetch is outside of what has been delivered.
func (m *Machine) checkPosition(c *cursor, offset int64) {
	isFirst := c.lastFetch == none
	isRepeat := offset == c.lastFetch
	c.lastFetch = offset

	switch {
	case m.task.IsByKey() && isFirst && offset != c.origin:
		m.failf(Skipped, "the application first fetched %s at offset %d instead of its group's offset %d: it seeks by "+
			"itself, or the records have expired. An application that keeps its own position cannot be backfilled by key",
			c.name(), offset, c.origin)
	case offset > c.next:
		m.failf(Skipped, "the application skipped from offset %d to %d of %s: "+
			"it seeks by itself, or the records have expired", c.next, offset, c.name())
	case offset < c.origin:
		m.failf(Skipped, "the application fetched %s at offset %d, but its range starts at %d: "+
			"an application that seeks by itself cannot be backfilled", c.name(), offset, c.Start)
	case !isRepeat && offset <= c.lastRecord && offset > max(c.Start, c.lastCommit):
		m.warn("the application has repositioned among delivered records; that is normal after a pause or a retry, " +
			"but if it seeks forward, it skips records")
	}
}

// withholds reports whether a fetch at this offset gets no records for now.
func (m *Machine) withholds(fetch *Fetch, c *cursor, offset int64) bool {
	if !m.sawJoin || m.phase.IsFinal() || m.limiter.debt(fetch.sentAt) > 0 || m.awaitsCheck(fetch.sentAt) {
		return true
	}
	if m.awaitsProcesses() || m.awaitsFirstCheck() || m.holdsSecondRecord() || m.phase == Resting {
		return true
	}
	hasEverything := c.isDelivered && offset >= min(c.next, c.limit)
	return hasEverything && !m.passesStop(fetch, c)
}

// readsOn reports whether records past the stop are due: the application has the whole part, and has stopped committing.
func (m *Machine) readsOn(now time.Time) bool {
	if !m.options.ReadPastStop || m.phase != Reading || now.Before(m.extras.nextAt) {
		return false
	}
	return now.Sub(m.progressAt) >= min(commitWait, m.options.StallTimeout/2) && m.isAllDelivered()
}

// passesStop reports whether a response may have records after a range.
func (m *Machine) passesStop(fetch *Fetch, c *cursor) bool { return fetch.readsOn && !m.isFinished(c) }

// Deliver changes the broker's response to what the application should get, and returns how long to delay it.
func (m *Machine) Deliver(now time.Time, fetch *Fetch, resp *kmsg.FetchResponse) time.Duration {
	if resp.ThrottleMillis > 0 {
		m.warn("the brokers throttle this backfill, and production too if it shares the quota: " +
			"lower --rate or --workers, or give --upstream-config a login of its own")
		if len(resp.Topics) == 0 {
			// sarama accepts a throttled response with no partitions, but not one with only some.
			return 0
		}
	}

	// Several fetches can be under way before the first record, or when the rate allows only one more.
	isHeld := m.holdsSecondRecord() || m.limiter.debt(now) > 0
	if isHeld {
		fetch.room = 0
	} else if m.measuresIdle() {
		fetch.room = 1
	}

	size := 0
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			c := m.cursorOf(t.Topic, t.TopicID, p.Partition)
			if at, wasAsked := fetch.offsets[c]; wasAsked {
				m.checkLog(c, at.sent, p)
				m.deliverPartition(now, fetch, c, at.sent, p)
				if (m.task.IsByKey() || isHeld) && len(p.RecordBatches) == 0 {
					quirks.HideLogEnd(resp, p, at.asked)
				}
			}
			if m.phase.IsFinal() {
				p.RecordBatches = []byte{}
			}
			size += len(p.RecordBatches)
		}
	}
	for _, empty := range fetch.withheld {
		empty.addTo(resp)
	}
	m.noteFirstRecord(now)

	isFiltered := len(fetch.offsets) > 0 || len(fetch.withheld) > 0 || m.phase.IsFinal()
	if size > 0 || fetch.hasScanned || !isFiltered {
		return 0
	}
	if debt := m.limiter.debt(now); debt > 0 {
		return min(debt, emptyDelay)
	}
	delay := emptyDelay
	if m.shouldBeIdle() {
		delay = max(emptyDelay, min(fetch.maxWait, quietDelay))
	}
	return max(0, delay-now.Sub(fetch.sentAt))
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

// deliverPartition leaves the records in a partition of a response that the application gets, and records their delivery.
func (m *Machine) deliverPartition(
	now time.Time, fetch *Fetch, c *cursor, offset int64, p *kmsg.FetchResponseTopicPartition,
) {
	if p.ErrorCode != 0 || m.phase.IsFinal() {
		return
	}
	c.end = p.HighWatermark
	c.lastStable = p.LastStableOffset
	c.holdBackEnd()
	if offset != c.hole.to {
		c.hole = hole{offset, offset}
	}

	if m.task.IsByKey() {
		m.deliverKeys(now, fetch, c, offset, p)
	} else {
		m.deliverOffsets(now, fetch, c, offset, p)
	}
}

// deliverOffsets drops the records that are after the range or do not fit. It also drops partial and empty batches at the
// end: kafka-go reads records from the former, and loses its position in the latter.
func (m *Machine) deliverOffsets(
	now time.Time, fetch *Fetch, c *cursor, offset int64, p *kmsg.FetchResponseTopicPartition,
) {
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
		stop := c.limit
		if m.passesStop(fetch, c) {
			stop = math.MaxInt64
		}

		if b.RecordsIn(first, stop) > fetch.room {
			// Only the first batch is cut for its size. Any other is the first of the next response.
			if kept > 0 || fetch.room <= 0 {
				break
			}
			if cut, ok := m.cutToFit(b, first, stop, fetch.room); ok {
				m.deliverBatch(now, fetch, c, cut, first)
				final = cut.Bytes()
				break
			}
		}
		if b.Last >= stop {
			final = m.deliverFinalBatch(now, fetch, c, b, first)
			break
		}

		m.deliverBatch(now, fetch, c, b, first)
		size += len(b.Bytes())
		if b.Count() > 0 || b.IsLegacy {
			kept = size
		}
		offset = max(offset, b.Last+1)
	}
	p.RecordBatches = append(p.RecordBatches[:kept:kept], final...)
}

// cutToFit returns a batch with the records at some number of offsets from first on, or else with the next one
// before stop. It fails if there is none, or b cannot be cut.
func (m *Machine) cutToFit(b batch.Batch, first, stop, offsets int64) (_ batch.Batch, ok bool) {
	last, found := m.decoder.LastOffset(b, first, first+offsets)
	if !found {
		records, _ := m.decoder.Records(b, first)
		if len(records) == 0 || records[0].Offset >= stop {
			return b, false
		}
		last = records[0].Offset
	}

	cut, err := m.decoder.Cut(b, first, last)
	if err != nil && m.measuresIdle() {
		m.failf(Unwatchable, "the batch at offset %d cannot be cut (%v), so the worker cannot deliver a single record, "+
			"and see what the application does when it is idle; %s", first, err, TrustAdvice)
	}
	return cut, err == nil
}

// deliverFinalBatch returns what the application gets of the first batch that ends after the range. The next record may
// be one that crashes it, so the batch is cut if possible. It is never left empty, which kafka-go and kafkajs misread.
func (m *Machine) deliverFinalBatch(now time.Time, fetch *Fetch, c *cursor, b batch.Batch, first int64) []byte {
	last, found := m.decoder.LastOffset(b, first, c.limit)
	if !found || b.IsAborted {
		c.isDelivered = true
		return nil
	}

	if cut, err := m.decoder.Cut(b, first, last); err == nil {
		b = cut
	} else if b.Last >= c.Stop {
		m.warn(fmt.Sprintf("a range's last batch is delivered whole, with records past the stop: %v", err))
	}
	m.deliverBatch(now, fetch, c, b, first)
	c.isDelivered = true
	return b.Bytes()
}

// deliverBatch records that the application gets a batch, of which it reads the offsets from first on.
func (m *Machine) deliverBatch(now time.Time, fetch *Fetch, c *cursor, b batch.Batch, first int64) {
	m.refuseKeys(c, b, first)
	m.hasDelivered = true
	if !b.IsMarker && !b.IsAborted {
		if last, found := m.decoder.LastOffset(b, first, c.Stop); found {
			c.lastRecord = max(c.lastRecord, last)
			c.hole.from = last + 1
		}
		if last, found := m.decoder.LastOffset(b, max(first, c.Stop), b.Last+1); found {
			c.hole.from = last + 1
		}
		m.chargeBatch(now, fetch, b, first)
	}

	if b.Last >= c.next && !c.isDelivered {
		m.progressAt = now.Add(m.limiter.debt(now))
	}
	c.hole.to = b.Last + 1
	c.next = max(c.next, b.Last+1)
	c.isDelivered = c.isDelivered || c.next >= c.limit
}

func (m *Machine) chargeBatch(now time.Time, fetch *Fetch, b batch.Batch, first int64) {
	records := b.RecordsIn(first, math.MaxInt64)
	fetch.room -= records
	m.limiter.recordBytes = b.RecordBytes()
	m.charge(now, fetch, records)
}

// charge counts delivered records against the rate.
func (m *Machine) charge(now time.Time, fetch *Fetch, records int64) {
	if fetch.readsOn {
		m.extras.charge(now, records)
	}
	cost := m.limiter.charge(now, records)
	if cost > maxQuietBurst {
		m.warn("the producer's batches are large for --rate: hundreds of records can arrive at once, " +
			"so the limit holds only on average")
	}
}

// addTo adds the partition to a response. Java rejects a response that lacks one.
func (e emptyPartition) addTo(resp *kmsg.FetchResponse) {
	i := slices.IndexFunc(resp.Topics, func(t kmsg.FetchResponseTopic) bool {
		if t.Topic != "" {
			return t.Topic == e.topic
		}
		return t.TopicID == e.topicID
	})
	if i < 0 {
		i = len(resp.Topics)
		resp.Topics = append(resp.Topics, kmsg.FetchResponseTopic{Topic: e.topic, TopicID: e.topicID})
	}

	p := kmsg.NewFetchResponseTopicPartition()
	p.Partition = e.partition
	p.HighWatermark = e.end
	p.LastStableOffset = e.lastStable
	quirks.HideLogEnd(resp, &p, e.offset)
	p.RecordBatches = []byte{}
	resp.Topics[i].Partitions = append(resp.Topics[i].Partitions, p)
}
