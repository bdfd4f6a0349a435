package proxy

import (
	"sync/atomic"
	"time"
)

const (
	linkPauseMin = 2 * time.Millisecond
	linkPauseMax = 100 * time.Millisecond
)

// linkPause keeps sessions off a link for a moment after the peer has reported that it is not active. Otherwise they
// would resend their requests in a tight loop. Any goroutine may call isActive; the rest is for the link's reader.
type linkPause struct {
	active  atomic.Bool
	backoff time.Duration // length of the latest pause
}

func (p *linkPause) isActive() bool { return p.active.Load() }

// start begins a pause twice as long as the last, and notifies parked when it ends. It does nothing during a pause.
func (p *linkPause) start(parked *parkedSessions) {
	if p.isActive() {
		return
	}

	p.backoff = min(max(2*p.backoff, linkPauseMin), linkPauseMax)
	p.active.Store(true)
	time.AfterFunc(p.backoff, func() {
		p.active.Store(false)
		parked.notify()
	})
}

// resetBackoff makes the next pause the shortest.
func (p *linkPause) resetBackoff() { p.backoff = 0 }
