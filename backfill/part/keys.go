package part

import (
	"bytes"
	"math"
	"math/bits"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/internal/batch"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxKeyResponseBytes limits the records in a response by key, which are uncompressed. A single record may exceed it.
const maxKeyResponseBytes = 8 << 20

// Share names the keys of one part of a backfill by key.
type Share struct {
	Index, Parts int
}

// IndexOfKey returns which of so many parts gets a record. The records without a key in a partition go to one part.
//
// The pods of a Job each compute this, so it must stay the same in every version. The partitioners' own hashes would give
// a whole partition to one part.
func IndexOfKey(key []byte, partition int32, parts int) int {
	if key == nil {
		return int(partition) % parts
	}
	index, _ := bits.Mul64(xxhash.Sum64(key), uint64(parts))
	return int(index)
}

// Unsplittable returns the failure for a batch of a range that [batch.Decoder.Select] has rejected.
func Unsplittable(r rangefile.Range, b batch.Batch, err error) *Failure {
	r.Start = b.First
	r.Stop = b.Last + 1
	return Failuref(BadRange, "%v cannot be split by key: %v; to continue without them, add --leave-out=%s, "+
		"or run without --by-key", r, err, r.Argument())
}

// scan is the search for a part's records in one partition of a response.
type scan struct {
	share  Share
	fetch  *Fetch
	cursor *cursor
	// next is the first offset that has been neither taken nor ruled out. The scan ends at stop.
	next, stop int64
	records    int64 // how many it has taken
}

// deliverKeys leaves only the part's records in a partition of a response. The other offsets that it has scanned become
// the cursor's hole.
func (m *Machine) deliverKeys(now time.Time, fetch *Fetch, c *cursor, offset int64, p *kmsg.FetchResponseTopicPartition) {
	s := &scan{share: m.task.Share, fetch: fetch, cursor: c, next: offset, stop: c.limit}
	if m.passesStop(fetch, c) {
		s.stop = math.MaxInt64
	}

	var selected [][]byte
	var scannedBytes int64
	for b := range batch.Split(p) {
		if s.next >= s.stop || fetch.room <= 0 {
			break
		}
		kept, err := s.filter(m.decoder, b)
		if err != nil {
			m.Fail(Unsplittable(c.Range, b, err))
			return
		}
		selected = append(selected, kept.Bytes())
		scannedBytes += int64(len(b.Bytes()))
	}

	// Java would take the batches of an aborted producer for aborted until it sees a marker, and those are dropped too.
	p.AbortedTransactions = nil

	// kafka-python crashes on null records, which Join would return for a single batch that is dropped.
	p.RecordBatches = []byte{}
	if s.records > 0 {
		p.RecordBatches = bytes.Join(selected, nil)
	}

	if scannedBytes > 0 {
		m.limiter.recordBytes = scannedBytes/max(1, s.records) + 1
	}
	if s.records > 0 {
		m.hasDelivered = true
		m.charge(now, fetch, s.records)
	}
	if s.next > c.next && !c.isDelivered {
		m.progressAt = now.Add(m.limiter.debt(now))
	}
	fetch.hasScanned = fetch.hasScanned || s.next > offset
	c.hole.to = s.next
	c.next = max(c.next, s.next)
	c.isDelivered = c.isDelivered || c.next >= c.limit
}

// filter scans a batch, and returns what the application gets of it.
func (s *scan) filter(decoder *batch.Decoder, b batch.Batch) (kept batch.Batch, err error) {
	if !b.IsLegacy {
		s.advance(b.First)
	}
	if s.next > b.Last || s.next >= s.stop {
		return kept, nil
	}

	if b.IsMarker || b.IsAborted {
		s.advance(b.Last + 1)
		return kept, b.Verify()
	}
	kept, err = decoder.Select(b, s.take)
	if s.fetch.room > 0 {
		s.advance(b.Last + 1)
	}
	return kept, err
}

// take scans a record, and reports whether it goes into the response. Once that is full, the scan stands still.
func (s *scan) take(r batch.Record) bool {
	if s.fetch.room <= 0 {
		return false
	}
	s.advance(r.Offset)
	if r.Offset != s.next || r.Offset >= s.stop {
		return false
	}
	if IndexOfKey(r.Key, s.cursor.Partition, s.share.Parts) != s.share.Index {
		return false
	}
	if s.fetch.keyBytes > 0 && s.fetch.keyBytes+r.Size > maxKeyResponseBytes {
		s.fetch.room = 0
		return false
	}

	s.fetch.room--
	s.fetch.keyBytes += r.Size
	s.records++
	s.cursor.hole.from = r.Offset + 1
	if r.Offset < s.cursor.Stop {
		s.cursor.lastRecord = max(s.cursor.lastRecord, r.Offset)
	}
	s.advance(r.Offset + 1)
	return true
}

// advance rules out everything before an offset, and the gap in the file that may follow.
func (s *scan) advance(offset int64) {
	s.next = min(s.stop, s.cursor.skipGap(max(s.next, offset)))
}
