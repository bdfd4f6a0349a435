package proxy

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
)

const (
	linkDialTimeout = 3 * time.Second // for connecting to the active sidecar, including the handshake
	linkBackoffMin  = 20 * time.Millisecond
	linkBackoffMax  = time.Second
)

// forwarder maintains a link to the active sidecar while another sidecar is active.
type forwarder struct {
	proxy     *Proxy
	processID [16]byte      // identifies this run of the process
	linkCount atomic.Uint64 // links created so far
	active    atomic.Pointer[activePeer]

	mu   sync.Mutex         // guards stop, and serializes updates of active
	stop context.CancelFunc // ends the current maintainLink
}

// activePeer is an immutable snapshot of the active sidecar and the link to it, if one is up.
type activePeer struct {
	term       uint64
	node       string // "" if this sidecar or none is active
	generation uint64 // incremented on each change, since the same node may become active again
	link       *link
}

func (f *forwarder) init(p *Proxy) {
	f.proxy = p
	f.processID = uuid.NewV4()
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
	case current.link != nil && !current.link.pause.isActive():
		return target{term: current.term, link: current.link}
	}
	return target{}
}

// followActive tracks changes of the active sidecar. The link to the previous one is closed immediately, even if its
// socket looks healthy, and its requests are requeued in their sessions.
func (f *forwarder) followActive() {
	p := f.proxy
	defer p.running.Done()
	defer f.switchTo(activePeer{})

	var unknownCluster [16]byte
	cluster := unknownCluster
	for {
		backend := p.backend()
		status := backend.Coordinator.Status()
		term, node, changed := backend.Peers.Active()

		// A sidecar without a replica changes clusters without a Replace, so only the log id shows it.
		latest := backend.Peers.LogID()
		if cluster != unknownCluster && latest != cluster {
			p.clusterChanges.Add(1)
		}
		cluster = latest

		// If the local coordinator and the peers disagree, the higher term wins.
		isLocallyActive := status.Active && status.Term >= term
		if node == backend.Node || isLocallyActive {
			node = ""
		}
		f.switchTo(activePeer{term: term, node: node})

		select {
		case <-status.Changed:
		case <-changed:
		case <-backend.replaced:
			// Replace has already counted this change of clusters.
			cluster = unknownCluster
		case <-p.ctx.Done():
			return
		}
	}
}

// switchTo records which sidecar is active. If that is news, it closes the link to the previous one, starts dialing the
// new one if it is a peer, and has the parked sessions try again.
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
		// The previous active sidecar's reports must not stay in effect.
		f.proxy.backend().Coordinator.SetSilence(nil)
		var ctx context.Context
		ctx, f.stop = context.WithCancel(f.proxy.ctx)
		f.proxy.running.Add(1)
		go f.maintainLink(ctx, to)
	}
	f.mu.Unlock()

	if old.link != nil {
		old.link.close(fmt.Errorf("the active sidecar has changed in term %d", to.term))
	}
	f.proxy.parked.notify()
}

// setLink replaces peer's link old with next; either may be nil. It returns false if the active sidecar or its link has
// changed in the meantime, so that a late dial or close cannot disturb a newer link.
func (f *forwarder) setLink(peer activePeer, old, next *link) bool {
	f.mu.Lock()
	current := f.active.Load()
	if current.generation != peer.generation || current.link != old {
		f.mu.Unlock()
		return false
	}
	peer.link = next
	f.active.Store(&peer)
	f.mu.Unlock()

	if next != nil {
		f.proxy.parked.notify()
	}
	return true
}

// linkWarnAfter is how long dials may fail without a warning. An active sidecar that exits closes its port before the
// others learn that it is gone.
const linkWarnAfter = 2 * time.Second

// maintainLink keeps a link to the active sidecar open, redialing with backoff, until ctx is canceled.
func (f *forwarder) maintainLink(ctx context.Context, to activePeer) {
	p := f.proxy
	defer p.running.Done()

	lostAt := time.Now()
	var delay time.Duration
	for {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return
		}
		delay = min(max(2*delay, linkBackoffMin), linkBackoffMax)

		dialCtx, cancel := context.WithTimeout(ctx, linkDialTimeout)
		conn, err := p.backend().Peers.Dial(dialCtx, to.node)
		cancel()
		if err != nil {
			if ctx.Err() == nil && time.Since(lostAt) > linkWarnAfter {
				p.warnings.WarnLimited("link "+to.node, 1, "active sidecar is unreachable, retrying",
					"peer", to.node, "err", err)
			}
			continue
		}

		disablePacing(conn)
		l := newLink(f, to, conn)
		isStillActive := f.setLink(to, nil, l)
		if !isStillActive {
			_ = conn.Close()
			return
		}

		l.run()
		lostAt = time.Now()

		// A concurrent close may not have withdrawn the link yet, which would block the next one.
		f.setLink(to, l, nil)

		// Only a link that has worked resets the backoff. A peer might accept connections and close them at once.
		if l.everAnswered.Load() {
			delay = 0
		}
	}
}
