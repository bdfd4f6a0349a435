package line

import (
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ErrInactive: the request was not executed, or the activation that was to answer it has ended. It may be submitted
// again, in its session's order, once this sidecar or another is active.
var ErrInactive = errors.New("coordinator is not active")

// Request is one decoded group or offset request of a client.
type Request struct {
	Body   kmsg.Request
	Client group.Client
	// Term is the activation for which the request is meant (Status.Term when it was submitted). Any other answers
	// ErrInactive, so that no newer request of a session is executed before those that have to be sent again.
	Term uint64
	// Span is the request's; its owner ends it, and not before Done.
	Span *tracing.Span
	// Done is called once, from any goroutine, also the coordinator's loop: it must not block. The error is nil or ErrInactive.
	Done func(kmsg.Response, error)

	// The rest is for the coordinator's rooms.
	Own   bool      // our own request: answered here wherever its group is at home
	Aside bool      // the upstream is to answer it, though its group has no home yet
	Kept  time.Time // since when it waits for a moving group
	Took  time.Time // when it was executed, if it is traced
	Room  *int      // what is left for the answers to all parts of a request; nil: this is no part
	since time.Time // when it began to wait in a queue, or for others of its session
}
