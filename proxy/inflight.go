package proxy

import (
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxKept limits the bytes of frames that a connection keeps in memory until they are answered (group requests, and those
// that may go to another broker); further ones wait in its socket.
const maxKept = 16 << 20

// epoch is the origin of times within the process: reading only the monotonic clock costs half of time.Now.
var epoch = time.Now()

// slotKind says who answers a request.
type slotKind uint8

const (
	slotAnswered slotKind = iota // response is the answer
	slotCalled                   // the coordinator, through call
	slotRelayed                  // a broker, through leg
	slotVersions                 // we do, once leg knows the upstream's versions
	slotTopic                    // our own topic
)

// slot is a request that has been read and not yet answered. It belongs to the reader until it is pushed, then to the
// writer.
type slot struct {
	kind        slotKind
	rewrite     bool // the reply holds addresses
	repeatable  bool // asking twice is harmless, so it need not wait long for one broker
	txn         bool // for a transaction's coordinator, and no other broker; request is still kept
	key         int16
	version     int16
	correlation int32
	began       time.Duration // when it was pushed, after epoch
	wait        time.Duration // how long the request lets the broker wait
	response    kmsg.Response
	call        *call
	parts       *parts // if it concerns our own topic
	leg         *leg
	silent      uint32 // requests without a reply sent before it on leg
	bytes       int    // its bytes kept in memory until it is answered
	request     []byte // the whole frame of a request that any broker can answer, and of an AddOffsetsToTxn; else nil
	span        *tracing.Span
}

// piece is the queue's unit of growth: most clients have few requests outstanding, and there are thousands of clients.
type piece [8]slot

// pieces is their maximum number: a power of two, and enough that one is empty when the ring reaches it again.
const pieces = 16

// inflight is the queue of a connection's slots: a ring with one writer (readRequests pushes) and one reader (writeReplies
// takes). Its size limits a client's outstanding requests (--max-inflight).
type inflight struct {
	size       int // at most 64
	ring       [pieces]*piece
	spare      atomic.Pointer[piece] // an empty one, for the next
	head, tail atomic.Uint32         // taken, pushed
	kept       atomic.Int64          // bytes that the slots keep
	ended      atomic.Bool           // nothing more will be pushed

	writerWaits atomic.Bool
	wakeWriter  chan struct{}       // capacity 1
	listening   atomic.Pointer[leg] // the writer, with no slot to answer, waits for bytes of this leg
	readerWaits atomic.Bool
	wakeReader  chan struct{} // capacity 1
}

func (q *inflight) init(size int) {
	q.size = min(size, (pieces-1)*len(piece{}))
	q.wakeWriter = make(chan struct{}, 1)
	q.wakeReader = make(chan struct{}, 1)
}

// at returns a slot's place, by the number pushed before it.
func (q *inflight) at(n uint32) (of **piece, index int) {
	return &q.ring[n/uint32(len(piece{}))%pieces], int(n % uint32(len(piece{})))
}

func (q *inflight) len() int { return int(q.tail.Load() - q.head.Load()) }

// room says whether one more slot that keeps so many bytes fits. One frame always fits.
func (q *inflight) room(bytes int) bool {
	if q.len() == q.size {
		return false
	}
	kept := q.kept.Load()
	return bytes == 0 || kept == 0 || kept+int64(bytes) <= maxKept
}

// push adds a slot that has room. It does not wake the writer: that can wait until the request is sent.
func (q *inflight) push(s slot) {
	tail := q.tail.Load()
	s.began = time.Since(epoch)
	if s.bytes > 0 {
		q.kept.Add(int64(s.bytes))
	}
	of, index := q.at(tail)
	if *of == nil {
		if *of = q.spare.Swap(nil); *of == nil {
			*of = new(piece)
		}
	}
	(*of)[index] = s
	q.tail.Store(tail + 1)
}

// sent wakes the writer for a slot whose request was sent on l, unless it already waits for l's bytes.
func (q *inflight) sent(l *leg) {
	if q.listening.Load() != l {
		q.signal()
	}
}

// signal wakes the writer if it waits for a slot, an answer or a leg.
func (q *inflight) signal() {
	if l := q.listening.Load(); l != nil {
		l.interrupt(q)
	}
	if q.writerWaits.Load() && q.writerWaits.Swap(false) {
		select {
		case q.wakeWriter <- struct{}{}:
		default:
		}
	}
}

// end says that nothing more will be pushed.
func (q *inflight) end() {
	q.ended.Store(true)
	q.signal()
}

// oldest returns the next slot to answer, nil if there is none. It stays in place until pop.
func (q *inflight) oldest() *slot {
	head := q.head.Load()
	if head == q.tail.Load() {
		return nil
	}
	of, index := q.at(head)
	return &(*of)[index]
}

// hasGroupRequest reports whether a request for the coordinator is in the queue. Only the writer may call it.
func (q *inflight) hasGroupRequest() bool {
	for n, tail := q.head.Load(), q.tail.Load(); n != tail; n++ {
		if of, index := q.at(n); (*of)[index].kind == slotCalled {
			return true
		}
	}
	return false
}

// pop drops the oldest slot: it is answered, or no longer needed.
func (q *inflight) pop() {
	head := q.head.Load()
	of, index := q.at(head)
	s := &(*of)[index]
	s.span.End()
	if s.bytes > 0 {
		q.kept.Add(-int64(s.bytes))
	}
	if *s = (slot{}); index == len(piece{})-1 {
		q.spare.Store(*of)
		*of = nil
	}
	q.head.Store(head + 1)
	if q.readerWaits.Load() && q.readerWaits.Swap(false) {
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
