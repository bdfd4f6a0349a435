package proxy

import (
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	core "github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	linkTick        = time.Second
	linkPingAfter   = 2  // silent ticks with requests outstanding before a ping
	linkSilentTicks = 10 // silent ticks before the link is closed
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
	pause             linkPause
	receivedSinceTick atomic.Bool   // a message has arrived since the last tick
	everAnswered      atomic.Bool   // at least one request has succeeded
	wake              chan struct{} // capacity 1; wakes the writer
	done              chan struct{} // closed by close

	mu           sync.Mutex // guards the fields below
	closed       bool
	streams      map[uint32]*stream
	lastStreamID uint32
	pending      int // requests sent and not yet answered
	// queue only references frames. They belong to the clients' slots, which bound their total size and stop reading
	// when full, so enqueueing never blocks.
	queue []outgoing
}

// outgoing is a message in a link's queue.
type outgoing struct {
	kind    wire.PeerKind
	stream  *stream // set for PeerOpen, PeerRequest and PeerClose
	call    *call   // set for PeerRequest
	payload []byte  // the call's trace context, or the whole encoded message if it was posted
}

func newLink(f *forwarder, to activePeer, conn net.Conn) *link {
	to.link = nil
	return &link{
		forwarder: f, peer: to, number: f.linkCount.Add(1), conn: conn,
		wake:    make(chan struct{}, 1),
		done:    make(chan struct{}),
		streams: map[uint32]*stream{},

		// This asks for the watches, which must arrive before any response.
		queue: []outgoing{{kind: wire.PeerReads, payload: listMessage(wire.PeerReads, []core.Read{})}},
	}
}

// run serves the link until it is closed.
func (l *link) run() {
	p := l.forwarder.proxy
	p.metrics.Add(tracing.ForwardLinks, 1)
	p.logger.Debug("connected to the active sidecar", "peer", l.peer.node, "term", l.peer.term)

	// The peer may have just become active, and needs this to continue the members' sessions (silence.go).
	l.post(wire.PeerSilence, silenceMessage(p.clients.silences(time.Now())))

	p.running.Add(2)
	go l.write()
	go l.closeIfSilent()

	err := l.read()
	l.close(err)
	p.metrics.Add(tracing.ForwardLinks, -1)
}

// close closes the link and requeues its requests in their sessions. It may be called from any goroutine.
func (l *link) close(cause error) {
	l.mu.Lock()
	if l.closed {
		l.mu.Unlock()
		return
	}

	l.closed = true
	streams := l.streams
	l.streams = nil
	l.queue = nil
	close(l.done)
	l.mu.Unlock()

	_ = l.conn.Close()

	// The link is withdrawn first, so that the requeued requests do not pick it again.
	l.forwarder.setLink(l.peer, l, nil)

	p := l.forwarder.proxy
	if errors.Is(cause, errLinkSilent) || errors.Is(cause, errUnexpectedResponse) || isPeerProtocolError(cause) {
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
	if !l.closed {
		l.queue = append(l.queue, outgoing{kind: kind, payload: message})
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
	if l.closed || st.closed {
		l.mu.Unlock()
		st.session.requeueStream(st)
		return
	}

	// The peer learns of a stream with its first request.
	if st.id == 0 {
		l.lastStreamID++
		st.id = l.lastStreamID
		l.streams[st.id] = st
		l.queue = append(l.queue, outgoing{kind: wire.PeerOpen, stream: st})
	}

	for _, c := range batch {
		l.queue = append(l.queue, outgoing{kind: wire.PeerRequest, stream: st, call: c, payload: c.parent()})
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

	if l.closed || st.closed {
		return
	}

	st.closed = true
	l.pending -= st.pending
	if st.id == 0 {
		// The peer has never heard of this stream.
		return
	}

	delete(l.streams, st.id)
	if st.pending > 0 {
		l.queue = slices.DeleteFunc(l.queue, func(o outgoing) bool { return o.stream == st && o.call != nil })
	}
	l.queue = append(l.queue, outgoing{kind: wire.PeerClose, stream: st})
	l.wakeWriter()
}

func (l *link) wakeWriter() { signal(l.wake) }

// write sends queued messages in batches until the link closes. It sets no deadline, because closeIfSilent closes a
// link on which requests are stuck.
func (l *link) write() {
	defer l.forwarder.proxy.running.Done()

	begin := wire.PeerMessage{Kind: wire.PeerBegin, Process: l.forwarder.processID, Number: l.number}
	out := peerWriter{conn: l.conn, buf: wire.AppendPeer(nil, &begin)}
	var batch []outgoing
	for {
		l.mu.Lock()
		batch, l.queue = l.queue, batch
		l.mu.Unlock()

		for _, message := range batch {
			out.buf = message.appendTo(out.buf)
			if err := out.flushIfFull(); err != nil {
				l.close(err)
				return
			}
		}
		batch = recycleBatch(batch)

		if len(out.buf) > 0 {
			if err := out.flush(); err != nil {
				l.close(err)
				return
			}

			// More may have been queued during the write.
			continue
		}

		select {
		case <-l.wake:
		case <-l.done:
			return
		}
	}
}

// appendTo appends the encoded message to out. It takes no lock, as the fields that it reads no longer change.
func (o outgoing) appendTo(out []byte) []byte {
	isEncoded := o.stream == nil && o.payload != nil
	if isEncoded {
		return append(out, o.payload...)
	}

	m := wire.PeerMessage{Kind: o.kind}
	if o.stream != nil {
		m.Stream = o.stream.id
	}

	switch o.kind {
	case wire.PeerOpen:
		s := o.stream.session
		m.Term = o.stream.link.peer.term
		m.Number = o.stream.number
		m.Session = s.client.Session
		m.Host = s.client.Host
		m.Listener = s.listenerNode
	case wire.PeerRequest:
		m.Ordinal = o.call.ordinal
		m.Deadline = uint32(o.call.timeout.remaining().Milliseconds())
		m.Trace = o.payload
		m.Frame = o.call.frame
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

	silentTicks := 0
	for silentTicks < linkSilentTicks {
		select {
		case <-ticker.C:
		case <-l.done:
			return
		}

		l.mu.Lock()
		isSilent := false
		if l.pending > 0 {
			isSilent = !l.receivedSinceTick.Swap(false)
		}
		if isSilent {
			silentTicks++
		} else {
			silentTicks = 0
		}

		// A healthy peer is also silent while it parks a join, but it responds to a ping.
		needsPing := silentTicks >= linkPingAfter && !l.closed
		if needsPing {
			l.queue = append(l.queue, outgoing{kind: wire.PeerPing})
		}
		l.mu.Unlock()

		if needsPing {
			l.wakeWriter()
		}
	}
	l.close(errLinkSilent)
}

// read handles the peer's messages until the link fails.
func (l *link) read() error {
	p := l.forwarder.proxy
	in := newPeerReader(l.conn, maxPeerResponse+wire.PeerOverhead)
	lists := watchReceiver{proxy: p}
	for {
		m, err := in.next()
		if err != nil {
			return err
		}

		// Messages that are sent unasked do not show that our requests arrive.
		isUnasked := m.Kind == wire.PeerSilence || m.Kind == wire.PeerWatches || m.Kind == wire.PeerLimits
		if !isUnasked && !l.receivedSinceTick.Load() {
			l.receivedSinceTick.Store(true)
		}

		switch m.Kind {
		case wire.PeerSilence:
			report := coordinator.SilenceReport{Members: parseSilences(m.Frame), At: time.Now()}
			p.backend().Coordinator.SetSilence(&report)
		case wire.PeerWatches, wire.PeerLimits, wire.PeerShares:
			if err := lists.receive(&m); err != nil {
				return err
			}
		case wire.PeerTrace:
			p.config.Tracer.ForceTracing(m.Group, time.Duration(m.Deadline)*time.Millisecond)
		case wire.PeerResponse:
			st := l.countResponse(m.Stream)
			if st == nil {
				continue
			}
			m.Frame = in.retain(m.Frame)
			if err := l.handleResponse(st, &m); err != nil {
				return err
			}
		}
	}
}

// countResponse records that a response has arrived on a stream, and returns the stream. It returns nil if the stream
// has been closed, usually because its client has disconnected.
func (l *link) countResponse(streamID uint32) *stream {
	l.mu.Lock()
	defer l.mu.Unlock()

	st := l.streams[streamID]
	if st != nil {
		st.pending--
		l.pending--
	}
	return st
}

// handleResponse notes what a PeerResponse shows about the peer, and passes it to its session.
func (l *link) handleResponse(st *stream, m *wire.PeerMessage) error {
	switch m.Code {
	case wire.PeerAnswered:
		l.pause.resetBackoff()
		if !l.everAnswered.Load() {
			l.everAnswered.Store(true)
		}
	case wire.PeerInactive:
		// The link stays open, because the peer may be about to become active. If not, followActive learns of it.
		l.pause.start(&l.forwarder.proxy.parked)
	case wire.PeerRefused:
		l.logRefusal(st, m)
	}
	return st.session.receive(st, m)
}

func (l *link) logRefusal(st *stream, m *wire.PeerMessage) {
	l.forwarder.proxy.warnings.WarnLimited("refused "+l.peer.node, maxErrorLogLines,
		"active sidecar rejected a forwarded request",
		"peer", l.peer.node, "client", st.session.client.Host, "err", string(m.Frame))
}

// refusalCode returns the error code that a client gets for a request that the active sidecar has refused.
func refusalCode(refusal *wire.PeerMessage, req kmsg.Request) int16 {
	if refusal.Error == kerr.CoordinatorNotAvailable.Code {
		// An overloaded peer has not decoded the request, so it could not choose the code that suits its type.
		return api.TimeoutCode(req)
	}
	return refusal.Error
}
