package proxy

import (
	"bytes"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	errLinkSilent         = errors.New("peer is not responding")
	errUnexpectedResponse = errors.New("response matches no request")
)

// link is a connection to the active sidecar for one term. It multiplexes the streams of all sessions.
type link struct {
	forwarder         *forwarder
	peer              activePeer
	number            uint64 // sequence number within this process
	conn              net.Conn
	paused            atomic.Bool   // temporarily accepts no new requests
	receivedSinceTick atomic.Bool   // a message has arrived since the last tick
	everAnswered      atomic.Bool   // at least one request has succeeded
	wake              chan struct{} // capacity 1; wakes the writer
	done              chan struct{} // closed by close

	// Owned by the reader goroutine.
	pauseBackoff time.Duration

	mu           sync.Mutex
	dead         bool
	streams      map[uint32]*stream
	lastStreamID uint32
	pending      int // requests sent and not yet answered
	// queue only references frames. They belong to the clients' slots, which bound their total size and stop reading
	// when full, so enqueueing never blocks.
	queue []outgoing
}

// outgoing is a message to be written.
type outgoing struct {
	kind   wire.PeerKind
	stream *stream
	call   *call
	trace  []byte // the call's trace context; without a stream, the whole encoded message
}

func newLink(f *forwarder, to activePeer, conn net.Conn) *link {
	to.link = nil
	return &link{
		forwarder: f, peer: to, number: f.linkCount.Add(1), conn: conn,
		wake:    make(chan struct{}, 1),
		done:    make(chan struct{}),
		streams: map[uint32]*stream{},
	}
}

// run serves the link until it is closed.
func (l *link) run() {
	p := l.forwarder.proxy
	p.metrics.Add(tracing.ForwardLinks, 1)
	p.logger.Debug("connected to the active sidecar", "peer", l.peer.node, "term", l.peer.term)
	l.post(wire.PeerSilence, silenceMessage(p.clients.silences(time.Now())))
	p.running.Add(2)
	go l.write()
	go l.closeIfSilent()
	l.close(l.read())
	p.metrics.Add(tracing.ForwardLinks, -1)
}

// close closes the link and requeues its requests in their sessions. It may be called from any goroutine.
func (l *link) close(cause error) {
	l.mu.Lock()
	if l.dead {
		l.mu.Unlock()
		return
	}
	l.dead = true
	streams := l.streams
	l.streams, l.queue = nil, nil
	close(l.done)
	l.mu.Unlock()
	_ = l.conn.Close()
	l.forwarder.setLink(l.peer, l, nil) // first, so that requeued requests do not pick this link again
	p := l.forwarder.proxy
	if errors.Is(cause, errLinkSilent) || errors.Is(cause, errUnexpectedResponse) ||
		errors.Is(cause, errPeerProtocol) || errors.Is(cause, wire.ErrMalformed) || errors.Is(cause, wire.ErrShort) {
		p.warnings.WarnLimited("link ended "+l.peer.node, 1, "connection to the active sidecar failed, reconnecting",
			"peer", l.peer.node, "err", cause)
	}
	p.logger.Debug("disconnected from the active sidecar", "peer", l.peer.node, "term", l.peer.term,
		"streams", len(streams), "err", cause)
	for _, st := range streams {
		st.session.requeueStream(st)
	}
}

// post queues an encoded message that belongs to no stream. The message is lost if the link closes.
func (l *link) post(kind wire.PeerKind, message []byte) {
	l.mu.Lock()
	if !l.dead {
		l.queue = append(l.queue, outgoing{kind: kind, trace: message})
	}
	l.mu.Unlock()
	l.wakeWriter()
}

// send queues a batch of a stream's calls, preserving order. If the link is closed, they are requeued in the session.
func (l *link) send(st *stream, batch []*call) {
	if len(batch) == 0 {
		return
	}
	l.mu.Lock()
	if l.dead || st.closed {
		l.mu.Unlock()
		st.session.requeueStream(st)
		return
	}
	if st.id == 0 {
		l.lastStreamID++
		st.id = l.lastStreamID
		l.streams[st.id] = st
		l.queue = append(l.queue, outgoing{kind: wire.PeerOpen, stream: st})
	}
	for _, c := range batch {
		l.queue = append(l.queue, outgoing{wire.PeerRequest, st, c, c.parent()})
	}
	st.pending += len(batch)
	l.pending += len(batch)
	l.mu.Unlock()
	l.forwarder.proxy.metrics.Add(tracing.ForwardedRequests, int64(len(batch)))
	l.wakeWriter()
}

// close ends the stream, drops its unwritten requests and ignores further responses. st may be nil.
func (st *stream) close() {
	if st == nil {
		return
	}
	l := st.link
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.dead || st.closed {
		return
	}
	st.closed = true
	l.pending -= st.pending
	if st.id == 0 {
		return
	}
	delete(l.streams, st.id)
	if st.pending > 0 {
		l.queue = slices.DeleteFunc(l.queue, func(o outgoing) bool { return o.stream == st && o.call != nil })
	}
	l.queue = append(l.queue, outgoing{kind: wire.PeerClose, stream: st})
	l.wakeWriter()
}

func (l *link) wakeWriter() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// write sends queued messages in batches until the link closes.
func (l *link) write() {
	defer l.forwarder.proxy.running.Done()
	out := wire.AppendPeer(nil, &wire.PeerMessage{
		Kind:    wire.PeerBegin,
		Process: l.forwarder.processID,
		Number:  l.number,
	})
	var batch []outgoing
	for {
		l.mu.Lock()
		batch, l.queue = l.queue, batch[:0]
		l.mu.Unlock()
		for _, o := range batch {
			out = o.append(out)
			if len(out) >= peerFlushBytes {
				if _, err := l.conn.Write(out); err != nil {
					l.close(err)
					return
				}
				out = out[:0]
			}
		}
		if clear(batch); cap(batch) > peerMaxIdleQueue {
			batch = nil
		}
		if len(out) > 0 {
			if _, err := l.conn.Write(out); err != nil {
				l.close(err)
				return
			}
			if out = out[:0]; cap(out) > peerMaxIdleBuffer {
				out = nil
			}
			continue // more may have been queued
		}
		select {
		case <-l.wake:
		case <-l.done:
			return
		}
	}
}

// append appends the encoded message to out. It takes no lock, as the call and session fields it reads do not change.
func (o outgoing) append(out []byte) []byte {
	if o.stream == nil && o.trace != nil {
		return append(out, o.trace...)
	}
	m := wire.PeerMessage{Kind: o.kind}
	switch o.kind {
	case wire.PeerOpen:
		s := o.stream.session
		m.Term, m.Session, m.Number = o.stream.link.peer.term, s.client.Session, o.stream.number
		m.Host, m.Listener = s.client.Host, s.listenerNode
	case wire.PeerRequest:
		left := o.call.timeout.remaining()
		m.Ordinal, m.Deadline, m.Trace, m.Frame = o.call.ordinal, uint32(left.Milliseconds()), o.trace, o.call.frame
	}
	if o.stream != nil {
		m.Stream = o.stream.id
	}
	return wire.AppendPeer(out, &m)
}

// closeIfSilent closes the link if the peer stays silent too long while requests are outstanding. That happens if its
// host vanishes, or its process is frozen and no other sidecar becomes active. The requests are then requeued and get a
// deadline again.
func (l *link) closeIfSilent() {
	defer l.forwarder.proxy.running.Done()
	ticker := time.NewTicker(linkTick)
	defer ticker.Stop()
	for silentTicks := 0; ; {
		select {
		case <-ticker.C:
		case <-l.done:
			return
		}
		l.mu.Lock()
		waiting := l.pending > 0
		if silentTicks++; !waiting || l.receivedSinceTick.Swap(false) {
			silentTicks = 0
		}
		ping := silentTicks >= linkPingAfter && !l.dead
		if ping {
			l.queue = append(l.queue, outgoing{kind: wire.PeerPing})
		}
		l.mu.Unlock()
		if ping {
			l.wakeWriter()
		}
		if silentTicks >= linkSilentTicks {
			l.close(errLinkSilent)
			return
		}
	}
}

// read handles the peer's messages until the link fails.
func (l *link) read() error {
	in := newPeerReader(l.conn, maxPeerResponse+wire.PeerOverhead)
	for {
		message, err := in.next()
		if err != nil {
			return err
		}
		m, err := wire.ParsePeer(message)
		if err != nil {
			return err
		}
		if m.Kind == wire.PeerSilence { // it is sent unasked, so it does not show that requests arrive
			report := coordinator.SilenceReport{Members: parseSilences(m.Frame), At: time.Now()}
			l.forwarder.proxy.backend().Coordinator.SetSilence(&report)
		} else if !l.receivedSinceTick.Load() {
			l.receivedSinceTick.Store(true)
		}
		if m.Kind == wire.PeerTrace {
			l.forwarder.proxy.config.Tracer.ForceTracing(m.Group, time.Duration(m.Deadline)*time.Millisecond)
		}
		if m.Kind != wire.PeerResponse {
			continue
		}
		l.mu.Lock()
		st := l.streams[m.Stream]
		if st != nil {
			st.pending--
			l.pending--
		}
		l.mu.Unlock()
		if st == nil {
			continue // the client has disconnected
		}
		m.Frame = in.retain(m.Frame)
		if err := l.handleResponse(st, &m); err != nil {
			return err
		}
	}
}

// handleResponse processes one PeerResponse.
func (l *link) handleResponse(st *stream, m *wire.PeerMessage) error {
	switch m.Code {
	case wire.PeerAnswered:
		l.pauseBackoff = 0
		if !l.everAnswered.Load() {
			l.everAnswered.Store(true)
		}
	case wire.PeerInactive: // no longer active, or not yet; Peers reports the change
		if !l.paused.Load() {
			l.pauseBackoff = min(max(2*l.pauseBackoff, linkPauseMin), linkPauseMax)
			l.paused.Store(true)
			time.AfterFunc(l.pauseBackoff, func() {
				l.paused.Store(false)
				l.forwarder.proxy.parked.notify()
			})
		}
	case wire.PeerRefused:
		p := l.forwarder.proxy
		if peerTooOld(m) {
			p.warnings.WarnLimited("older "+l.peer.node, 1, "active sidecar is too old for a forwarded request",
				"peer", l.peer.node, "client", st.session.client.Host, "err", string(m.Frame),
				"hint", "upgrade the active sidecar; the client retries until then")
			break
		}
		p.warnings.WarnLimited("refused "+l.peer.node, maxErrorLogLines, "active sidecar rejected a forwarded request",
			"peer", l.peer.node, "client", st.session.client.Host, "err", string(m.Frame))
	}
	return st.session.receive(st, m)
}

// refusalCode returns the error code that a client gets for a request that the active sidecar has refused.
func refusalCode(refusal *wire.PeerMessage, req kmsg.Request) int16 {
	switch {
	case peerTooOld(refusal):
		return kerr.CoordinatorLoadInProgress.Code
	case refusal.Error == kerr.CoordinatorNotAvailable.Code:
		// An overloaded peer has not decoded the request, so it could not choose the code that suits its type.
		return api.TimeoutCode(req)
	}
	return refusal.Error
}

// peerTooOld reports whether the active sidecar rejected a request as not meant for the coordinator. This sidecar
// routed it there, so the peer runs an older version, and clients must retry until it is upgraded.
//
// They get COORDINATOR_LOAD_IN_PROGRESS, which makes them back off for every request type. After
// COORDINATOR_NOT_AVAILABLE, Java's share and streams groups would rediscover the coordinator and retry in a tight loop
// (AbstractHeartbeatRequestManager).
func peerTooOld(m *wire.PeerMessage) bool {
	return m.Error == kerr.UnknownServerError.Code && bytes.HasSuffix(m.Frame, []byte(notForCoordinator))
}
