package proxy

import (
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxRetainedBytes limits the frames that a connection keeps in memory until they are answered: group requests, and
// requests that may be retried on another broker. Further requests wait in the socket.
const maxRetainedBytes = 16 << 20

// clockBase is the reference for slot times. time.Since reads only the monotonic clock, at half the cost of time.Now.
var clockBase = time.Now()

// slotKind identifies the source of a response.
type slotKind uint8

const (
	slotLocal       slotKind = iota // already in slot.response
	slotCoordinator                 // the coordinator, through slot.call
	slotRelayed                     // a broker, through slot.upstream
	slotVersions                    // the proxy, once the dial has fetched the upstream's versions
	slotTopic                       // the local offsets topic
	slotProbe                       // a broker; the response is for the reader, not the client (acls.go)
	slotWithheld                    // the coordinator; likewise
)

// slot is a request that has been read and not yet answered. It belongs to the reader until it is pushed, then to the
// writer.
type slot struct {
	kind            slotKind
	rewrite         bool // the response contains broker addresses
	idempotent      bool // safe to retry on another broker after a short timeout
	txn             bool // only for the transaction coordinator, although request is kept
	apiKey          int16
	version         int16
	correlation     int32
	pushedAt        time.Duration // time of the push, since clockBase
	maxWait         time.Duration // how long the request allows the broker to wait
	response        kmsg.Response
	call            *call
	split           *splitRequest // set if the request involves the local offsets topic
	exchange        *exchange     // set if the response is for the reader
	upstream        *upstreamConn
	noAckSentBefore uint32 // upstream.noAckSent when the request was sent
	retainedBytes   int    // memory retained until the response is written
	request         []byte // the whole frame, if any broker can serve it or txn is set
	span            *tracing.Span
	turn            *txnTurn // set for a transactional Produce or a TxnOffsetCommit
}

// slotChunk is the ring's unit of allocation. There may be thousands of clients, most with few outstanding requests.
type slotChunk [8]slot

// maxChunks is the ring's length in chunks. It is a power of two, and large enough that a chunk is empty before the
// ring wraps around to it.
const maxChunks = 16

// inflight is a connection's queue of slots: a single-producer, single-consumer ring. readRequests pushes and
// writeResponses pops. Its size limits the client's outstanding requests (--max-inflight).
type inflight struct {
	size          int // at most 64
	ring          [maxChunks]*slotChunk
	spare         atomic.Pointer[slotChunk] // an empty chunk for reuse
	head, tail    atomic.Uint32             // slots popped and pushed so far
	retainedBytes atomic.Int64              // sum of slot.retainedBytes
	ended         atomic.Bool               // nothing more will be pushed

	writerWaiting   atomic.Bool
	wakeWriter      chan struct{}                // capacity 1
	watchedUpstream atomic.Pointer[upstreamConn] // the idle writer is blocked reading this connection
	readerWaiting   atomic.Bool
	wakeReader      chan struct{} // capacity 1
}

func (q *inflight) init(size int) {
	q.size = min(size, (maxChunks-1)*len(slotChunk{}))
	q.wakeWriter = make(chan struct{}, 1)
	q.wakeReader = make(chan struct{}, 1)
}

// at returns the location of the nth slot ever pushed.
func (q *inflight) at(n uint32) (chunk **slotChunk, index int) {
	return &q.ring[n/uint32(len(slotChunk{}))%maxChunks], int(n % uint32(len(slotChunk{})))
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
		if *chunk = q.spare.Swap(nil); *chunk == nil {
			*chunk = new(slotChunk)
		}
	}
	(*chunk)[index] = s
	q.tail.Store(tail + 1)
}

// notifySent wakes the writer after a request was sent on l, unless the writer is already reading from l.
func (q *inflight) notifySent(l *upstreamConn) {
	if q.watchedUpstream.Load() != l {
		q.notifyWriter()
	}
}

// notifyWriter wakes the writer if it is waiting.
func (q *inflight) notifyWriter() {
	if l := q.watchedUpstream.Load(); l != nil {
		l.interrupt(q)
	}
	if q.writerWaiting.Load() && q.writerWaiting.Swap(false) {
		select {
		case q.wakeWriter <- struct{}{}:
		default:
		}
	}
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

// hasGroupRequest reports whether a request for the coordinator is in the queue. Only the writer may call it.
func (q *inflight) hasGroupRequest() bool {
	for n, tail := q.head.Load(), q.tail.Load(); n != tail; n++ {
		if chunk, index := q.at(n); (*chunk)[index].kind == slotCoordinator {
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
	if *s = (slot{}); index == len(slotChunk{})-1 {
		q.spare.Store(*chunk)
		*chunk = nil
	}
	q.head.Store(head + 1)
	if q.readerWaiting.Load() && q.readerWaiting.Swap(false) {
		select {
		case q.wakeReader <- struct{}{}:
		default:
		}
	}
}

// abandon ends the spans of unanswered requests.
func (q *inflight) abandon() {
	for s := q.oldest(); s != nil; s = q.oldest() {
		s.span.Fail("connection_closed")
		q.pop()
	}
}
