package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// dispatch is the handler of c.sessions: it executes a request whose turn has come, or makes it wait.
func (c *Coordinator) dispatch(r *Request) {
	if c.activation == nil { // an earlier request ended it
		r.Done(nil, ErrInactive)
	} else if c.admit(r, false) {
		c.step(r, c.upstreamUnreachable())
	}
}

// admit reports whether r can be executed now. If not, r has been answered some other way or is waiting.
// topicsLookedUp is true if r's topics have just been looked up.
func (c *Coordinator) admit(r *Request, topicsLookedUp bool) bool {
	switch {
	case c.serveOffLoop(r), // it covers many groups or asks for a report
		c.rejectIfNoMemory(r), // it would exceed the memory limit
		!c.router.Route(r),    // it involves the upstream coordinator
		!topicsLookedUp && c.lookUpTopics(r),
		c.postpone(r): // too many records are waiting for the log
		return false
	}
	return true
}

// serveOffLoop handles requests that cover many groups or ask for a report. It reports whether it took r.
func (c *Coordinator) serveOffLoop(r *Request) bool {
	switch api.TraitsOf(r.Body).Strategy {
	case api.Batched:
		return c.serveInPieces(r)
	case api.List:
		return c.serveListGroups(r)
	case api.Config:
		if req, _ := r.Body.(*kmsg.DescribeConfigsRequest); req == nil || !api.IsReportRequest(req) {
			return false
		}
		c.serveReport(r)
	default:
		return false
	}
	return true
}
