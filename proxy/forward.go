package proxy

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	linkDialTimeout   = 3 * time.Second // for connecting to the active sidecar, including the handshake
	linkBackoffMin    = 20 * time.Millisecond
	linkBackoffMax    = time.Second
	linkPauseMin      = 2 * time.Millisecond // pause after the peer reports that it is not active
	linkPauseMax      = 100 * time.Millisecond
	linkTick          = time.Second
	linkPingAfter     = 2         // silent ticks with requests outstanding before a ping
	linkSilentTicks   = 10        // silent ticks before the link is closed
	peerFlushBytes    = 64 << 10  // buffered bytes that trigger a write to a peer
	peerMaxIdleBuffer = 128 << 10 // largest write buffer kept for reuse; the active sidecar has one per peer
	peerMaxIdleQueue  = 4096      // largest queue capacity kept for reuse, in messages
	maxPeerResponse   = 256 << 20 // bytes; a larger response becomes an error
)

var (
	errLinkSilent         = errors.New("peer is not responding")
	errUnexpectedResponse = errors.New("response matches no request")
)

// forwarder maintains a link to the active sidecar while another sidecar is active.
type forwarder struct {
	proxy     *Proxy
	processID [16]byte      // identifies this run of the process
	linkCount atomic.Uint64 // links created so far
	active    atomic.Pointer[activePeer]

	mu   sync.Mutex // serializes updates of active
	stop context.CancelFunc
}

// activePeer is an immutable snapshot of the active sidecar and the link to it, if one is up.
type activePeer struct {
	term       uint64
	node       string // "" if this sidecar or none is active
	generation uint64 // incremented on each change, since the same node may become active again
	link       *link
}

func (f *forwarder) init(p *Proxy) {
	f.proxy, f.processID = p, uuid.New()
	f.stop = func() {}
	f.active.Store(&activePeer{})
}

// target returns the local coordinator if it is active and no peer has a higher term, otherwise the link if it is
// usable.
func (f *forwarder) target(localStatus coordinator.Status) target {
	current := f.active.Load()
	switch {
	case localStatus.Active && localStatus.Term >= current.term:
		return target{term: localStatus.Term}
	case current.link != nil && !current.link.paused.Load():
		return target{term: current.term, link: current.link}
	}
	return target{}
}

// followActive tracks changes of the active sidecar. The link to the previous one is closed immediately, even if its
// socket looks healthy, and its requests are requeued in their sessions.
func (f *forwarder) followActive() {
	p := f.proxy
	defer p.running.Done()
	defer func() { f.switchTo(activePeer{}) }()
	for cluster := ([16]byte{}); ; {
		b := p.backend()
		status := b.Coordinator.Status()
		term, node, changed := b.Peers.Active()
		if id := b.Peers.LogID(); id != cluster { // a sidecar without a replica changes clusters without a Replace
			if cluster != [16]byte{} {
				p.epoch.Add(1)
			}
			cluster = id
		}
		if node == b.Node || status.Active && status.Term >= term {
			node = ""
		}
		f.switchTo(activePeer{term: term, node: node})
		select {
		case <-status.Changed:
		case <-changed:
		case <-b.replaced:
			cluster = [16]byte{}
		case <-p.ctx.Done():
			return
		}
	}
}

func (f *forwarder) switchTo(to activePeer) {
	f.mu.Lock()
	old := f.active.Load()
	if old.term == to.term && old.node == to.node {
		f.mu.Unlock()
		return
	}
	f.stop()
	f.stop = func() {}
	to.generation = old.generation + 1
	f.active.Store(&to)
	if to.node != "" {
		f.proxy.backend().Coordinator.SetSilence(nil) // an older version sends no reports
		var ctx context.Context
		ctx, f.stop = context.WithCancel(f.proxy.ctx)
		f.proxy.running.Add(1)
		go f.maintainLink(ctx, to)
	}
	f.mu.Unlock()
	if old.link != nil {
		old.link.close(fmt.Errorf("superseded by term %d", to.term))
	}
	f.proxy.parked.notify()
}

// setLink replaces the link from with l, which may be nil. It returns false if the active sidecar or the link has
// changed in the meantime.
func (f *forwarder) setLink(to activePeer, from, l *link) bool {
	f.mu.Lock()
	current := f.active.Load()
	ok := current.generation == to.generation && current.link == from
	if ok {
		to.link = l
		f.active.Store(&to)
	}
	f.mu.Unlock()
	if ok && l != nil {
		f.proxy.parked.notify()
	}
	return ok
}

// linkWarnAfter is how long dials may fail without a warning. An active sidecar that exits closes its port before the
// others learn that it is gone.
const linkWarnAfter = 2 * time.Second

// maintainLink keeps a link to the active sidecar open, redialing with backoff, until ctx is canceled.
func (f *forwarder) maintainLink(ctx context.Context, to activePeer) {
	p := f.proxy
	defer p.running.Done()
	lost := time.Now()
	for delay, next := time.Duration(0), time.Duration(0); ; {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return
		}
		delay = max(next, linkBackoffMin)
		next = min(2*delay, linkBackoffMax)
		dialCtx, cancel := context.WithTimeout(ctx, linkDialTimeout)
		conn, err := p.backend().Peers.Dial(dialCtx, to.node)
		cancel()
		if err != nil {
			if ctx.Err() == nil && time.Since(lost) > linkWarnAfter {
				p.warnings.WarnLimited("link "+to.node, 1, "active sidecar is unreachable, retrying",
					"peer", to.node, "err", err)
			}
			continue
		}
		disablePacing(conn)
		l := newLink(f, to, conn)
		if !f.setLink(to, nil, l) {
			_ = conn.Close()
			return
		}
		l.run()
		lost = time.Now()
		f.setLink(to, l, nil)      // a concurrent close may not have cleared it yet, which would block the next link
		if l.everAnswered.Load() { // the link worked, so redial immediately
			delay, next = 0, 0
		}
	}
}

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

// stream carries one session's requests to the active sidecar during one term.
type stream struct {
	link    *link
	session *session
	number  uint64

	calls []*call // in flight, in order; guarded by session.mu

	// Guarded by the link's mu.
	id      uint32 // 0 until opened
	closed  bool
	pending int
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
		left := o.call.timeout
		if !o.call.deadlineOnlyIfQueued {
			left = max(0, time.Until(o.call.deadline))
		}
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

// peerTooOld reports whether the active sidecar rejected a request as not meant for the coordinator. This sidecar
// routed it there, so the peer runs an older version, and clients must retry until it is upgraded.
//
// They get COORDINATOR_LOAD_IN_PROGRESS, which makes them back off for every request type. After
// COORDINATOR_NOT_AVAILABLE, Java's share and streams groups would rediscover the coordinator and retry in a tight loop
// (AbstractHeartbeatRequestManager).
func peerTooOld(m *wire.PeerMessage) bool {
	return m.Error == kerr.UnknownServerError.Code && bytes.HasSuffix(m.Frame, []byte(notForCoordinator))
}

// receive applies a peer's response to its call. It ignores responses on a stream that has ended.
func (s *session) receive(st *stream, m *wire.PeerMessage) error {
	s.mu.Lock()
	if s.stream != st {
		s.mu.Unlock()
		return nil
	}
	byOrdinal := func(c *call, ordinal uint64) int { return int(int64(c.ordinal - ordinal)) }
	i, found := slices.BinarySearchFunc(st.calls, m.Ordinal, byOrdinal)
	if !found {
		s.mu.Unlock()
		return errUnexpectedResponse
	}
	c := st.calls[i]
	var result outcome
	switch m.Code {
	case wire.PeerAnswered:
		if len(m.Frame) < 4 || binary.BigEndian.Uint32(m.Frame) != binary.BigEndian.Uint32(c.frame[4:]) {
			s.mu.Unlock()
			return errUnexpectedResponse
		}
		result.frame = m.Frame
	case wire.PeerRefused:
		code := m.Error
		if peerTooOld(m) {
			code = kerr.CoordinatorLoadInProgress.Code
		} else if code == kerr.CoordinatorNotAvailable.Code { // the peer has not decoded the request
			code = api.TimeoutCode(c.request)
		}
		result.response = api.ErrorResponse(c.request, code)
	}
	st.calls = slices.Delete(st.calls, i, i+1)
	s.finishAttempt(c, result, result.empty())
	resend := s.needsResend()
	s.mu.Unlock()
	if resend {
		s.park()
	}
	s.wake()
	return nil
}

// requeueStream requeues the calls of a stream whose link has closed.
func (s *session) requeueStream(st *stream) {
	s.mu.Lock()
	if s.stream != st {
		s.mu.Unlock()
		return
	}
	s.stream = nil
	for _, c := range st.calls {
		s.finishAttempt(c, outcome{}, true)
	}
	st.calls = nil
	resend := s.needsResend()
	s.mu.Unlock()
	if resend {
		s.park()
	}
	s.wake()
}
