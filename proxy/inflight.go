package proxy

import (
	"sync/atomic"
	"time"
)

// maxRetainedBytes limits the frames that a connection keeps in memory until they are answered: group requests, and
// requests that may be retried on another broker. Further requests wait in the socket.
const maxRetainedBytes = 16 << 20

// slotChunk is the ring's unit of allocation. There may be thousands of clients, most with few outstanding requests.
type slotChunk [slotsPerChunk]slot

const slotsPerChunk = 8

// maxChunks is the ring's length in chunks. It is a power of two, and large enough that a chunk is empty before the
// ring wraps around to it.
const maxChunks = 16

// inflight is a connection's queue of slots, which keeps its responses in request order. Its size limits the client's
// outstanding requests (--max-inflight).
//
// It is a ring without a lock. Only the reader pushes, and it advances tail after filling a slot. Only the writer pops,
// and it advances head after clearing one.
type inflight struct {
	size          int // at most 64
	ring          [maxChunks]*slotChunk
	spare         atomic.Pointer[slotChunk] // an empty chunk for reuse
	head, tail    atomic.Uint32             // slots popped and pushed so far
	retainedBytes atomic.Int64              // sum of slot.retainedBytes
	ended         atomic.Bool               // nothing more will be pushed

	writer          sleeper                      // waits for a slot, or for its response
	watchedUpstream atomic.Pointer[upstreamConn] // the idle writer is blocked reading this connection instead
	reader          sleeper                      // waits for slots to be popped
}

func (q *inflight) init(size int) {
	q.size = min(size, (maxChunks-1)*slotsPerChunk)
	q.writer.init()
	q.reader.init()
}

// at returns the location of the nth slot ever pushed.
func (q *inflight) at(n uint32) (chunk **slotChunk, index int) {
	return &q.ring[n/slotsPerChunk%maxChunks], int(n % slotsPerChunk)
}

func (q *inflight) len() int { return int(q.tail.Load() - q.head.Load()) }

// hasCapacity reports whether another slot that retains the given bytes fits. A single frame of any size fits.
func (q *inflight) hasCapacity(bytes int) bool {
	if q.len() == q.size {
		return false
	}
	kept := q.retainedBytes.Load()
	return bytes == 0 || kept == 0 || kept+int64(bytes) <= maxRetainedBytes
}

// push adds a slot; the caller has checked hasCapacity. It does not wake the writer, which can wait until the request
// has been sent.
func (q *inflight) push(s slot) {
	tail := q.tail.Load()
	s.pushedAt = time.Since(clockBase)
	if s.retainedBytes > 0 {
		q.retainedBytes.Add(int64(s.retainedBytes))
	}

	chunk, index := q.at(tail)
	if *chunk == nil {
		*chunk = q.spare.Swap(nil)
	}
	if *chunk == nil {
		*chunk = new(slotChunk)
	}
	(*chunk)[index] = s
	q.tail.Store(tail + 1)
}

// notifySent wakes the writer after a request was sent on up, unless the writer is already reading from up.
func (q *inflight) notifySent(up *upstreamConn) {
	if q.watchedUpstream.Load() != up {
		q.notifyWriter()
	}
}

// notifyWriter wakes the writer if it is waiting.
func (q *inflight) notifyWriter() {
	if up := q.watchedUpstream.Load(); up != nil {
		up.interrupt(q)
	}
	q.writer.notify()
}

// end notifies the writer that no more slots will be pushed.
func (q *inflight) end() {
	q.ended.Store(true)
	q.notifyWriter()
}

// oldest returns the next slot to answer, nil if there is none. It stays in place until pop.
func (q *inflight) oldest() *slot {
	head := q.head.Load()
	if head == q.tail.Load() {
		return nil
	}
	chunk, index := q.at(head)
	return &(*chunk)[index]
}

// hasWork reports whether the writer has a slot to answer, or must exit. Only the writer may call it.
func (q *inflight) hasWork() bool { return q.oldest() != nil || q.ended.Load() }

// isFinished reports whether the last slot has been popped. It reads ended first: in the other order, the reader could
// push a slot and end between the two checks. Only the writer may call it.
func (q *inflight) isFinished() bool { return q.ended.Load() && q.oldest() == nil }

// hasGroupRequest reports whether a request for the coordinator is in the queue. Only the writer may call it.
func (q *inflight) hasGroupRequest() bool {
	tail := q.tail.Load()
	for n := q.head.Load(); n != tail; n++ {
		chunk, index := q.at(n)
		if (*chunk)[index].kind == slotCoordinator {
			return true
		}
	}
	return false
}

// pop drops the oldest slot: it is answered, or no longer needed.
func (q *inflight) pop() {
	head := q.head.Load()
	chunk, index := q.at(head)
	s := &(*chunk)[index]

	s.span.End()
	s.turn.end()
	if s.retainedBytes > 0 {
		q.retainedBytes.Add(-int64(s.retainedBytes))
	}
	*s = slot{}

	// An emptied chunk leaves the ring, so that a connection with few outstanding requests never holds all of them.
	if index == slotsPerChunk-1 {
		q.spare.Store(*chunk)
		*chunk = nil
	}

	q.head.Store(head + 1)
	q.reader.notify()
}

// abandon ends the spans and turns of unanswered requests, after both goroutines have exited.
func (q *inflight) abandon() {
	for s := q.oldest(); s != nil; s = q.oldest() {
		s.span.Fail("connection_closed")
		q.pop()
	}
}
