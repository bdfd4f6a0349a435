package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/line"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
)

// Request is one decoded group or offset request of a client.
type Request = line.Request

// ErrInactive gives a request back, to be submitted again.
var ErrInactive = line.ErrInactive

// Status says whether this sidecar's coordinator answers, and in which term.
type Status struct {
	Active  bool
	Term    uint64
	Changed <-chan struct{} // closed when this Status no longer holds
}

// Topics is the coordinator's source for the upstream's topics.
type Topics interface {
	group.Topics
	// Refresh asks the upstream for these topics and calls done once, from any goroutine: with nil when the table now
	// holds the upstream's answer, with an error when the upstream could not be asked in time.
	Refresh(names []string, ids [][16]byte, done func(error))
}

// Upstream is the upstream cluster (upstream.Client).
type Upstream = router.Upstream
