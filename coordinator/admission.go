package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// admit says whether a request can be executed now. Otherwise it is answered in another way or has to wait, and so do those behind
// it. Asked says that its topics have just been asked for.
func (c *Coordinator) admit(r *Request, behind []*Request, asked bool) bool {
	switch {
	case c.answerApart(r, behind), // its row says so
		c.router.Diverts(r, behind), // its group is at home at the upstream, or moving
		c.overflows(r, behind),      // there is no memory for it
		c.router.Imports(r, behind), // its group has yet to be taken over
		!asked && c.lookUp(r, behind),
		c.postpone(r, behind): // the log is behind
		return false
	}
	return true
}

// answerApart serves a request that looks at many groups or asks for a report, and says whether it did.
func (c *Coordinator) answerApart(r *Request, behind []*Request) bool {
	switch api.Is(r.Body).Served {
	case api.Pieces:
		return c.inPieces(r, behind)
	case api.List:
		return c.list(r, behind)
	case api.Config:
		if req, _ := r.Body.(*kmsg.DescribeConfigsRequest); req == nil || !IsReport(req) {
			return false
		}
		c.report(r, behind)
	default:
		return false
	}
	return true
}

// resume continues the waiting requests of a session, up to the next that has to wait.
func (c *Coordinator) resume(queue []*Request) {
	for i, r := range queue {
		if c.activation == nil {
			r.Done(nil, ErrInactive)
			continue
		}
		if !c.admit(r, queue[i+1:], false) {
			return
		}
		c.step(r, c.blind())
	}
}
