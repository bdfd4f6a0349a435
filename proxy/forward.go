package proxy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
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
				p.clusterChanges.Add(1)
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
