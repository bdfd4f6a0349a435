package coordinator

import (
	"sync/atomic"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/queue"
)

// Request is a decoded group or offset request from a client.
type Request = queue.Request

// ErrInactive means that the request must be resubmitted to the active sidecar.
var ErrInactive = queue.ErrInactive

// Status describes whether this sidecar's coordinator is active, and in which term.
type Status struct {
	Active  bool
	Term    uint64
	Changed <-chan struct{} // closed when the status changes
}

// publishedStatus is a Status that one goroutine sets and any may get.
type publishedStatus struct {
	current atomic.Pointer[Status]
	changed chan struct{}
}

func (p *publishedStatus) get() Status { return *p.current.Load() }

func (p *publishedStatus) set(active bool, term uint64) {
	old := p.changed
	p.changed = make(chan struct{})
	p.current.Store(&Status{Active: active, Term: term, Changed: p.changed})
	if old != nil {
		close(old)
	}
}

// Topics is the coordinator's cache of upstream topic metadata.
type Topics interface {
	group.Topics
	// Refresh fetches the given topics and calls done once, from any goroutine. The error is nil if the cache was
	// updated, and non-nil if the upstream did not respond in time.
	Refresh(names []string, ids [][16]byte, done func(error))
}
