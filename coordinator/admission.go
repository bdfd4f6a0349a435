package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// admit reports whether r can be executed now. If not, r has been answered some other way or is waiting, and the
// requests behind it are taken care of too. topicsLookedUp is true if r's topics have just been looked up.
func (c *Coordinator) admit(r *Request, behind []*Request, topicsLookedUp bool) bool {
	switch {
	case c.serveOffLoop(r, behind), // it covers many groups or asks for a report
		c.router.Diverts(r, behind),   // its group is owned by the upstream cluster or is migrating
		c.rejectIfNoMemory(r, behind), // it would exceed the memory limit
		c.router.Imports(r, behind),   // its group's offsets must be imported first
		!topicsLookedUp && c.lookUpTopics(r, behind),
		c.postpone(r, behind): // too many records are waiting for the log
		return false
	}
	return true
}

// serveOffLoop handles requests that cover many groups or ask for a report. It reports whether it took r.
func (c *Coordinator) serveOffLoop(r *Request, behind []*Request) bool {
	switch api.TraitsOf(r.Body).Strategy {
	case api.Batched:
		return c.serveInPieces(r, behind)
	case api.List:
		return c.serveListGroups(r, behind)
	case api.Config:
		if req, _ := r.Body.(*kmsg.DescribeConfigsRequest); req == nil || !report.IsRequest(req) {
			return false
		}
		c.serveReport(r, behind)
	default:
		return false
	}
	return true
}

// resume executes a session's queued requests in order, until one of them has to wait again.
func (c *Coordinator) resume(queue []*Request) {
	for i, r := range queue {
		if c.activation == nil {
			r.Done(nil, ErrInactive)
			continue
		}
		if !c.admit(r, queue[i+1:], false) {
			return
		}
		c.step(r, c.upstreamUnreachable())
	}
}
