package coordinator

import (
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// admit says whether a request can be executed now. Otherwise it is answered in another way or has to wait, and so do those behind
// it. Asked says that its topics have just been asked for.
func (c *Coordinator) admit(r *Request, behind []*Request, asked bool) bool {
	switch {
	case c.answerApart(r, behind), // its row says so
		c.passThrough(r, behind), // its group is at home at the upstream, or moving
		c.overflows(r, behind),   // there is no memory for it
		c.importFor(r, behind),   // its group has yet to be taken over
		!asked && c.lookUp(r, behind),
		c.postpone(r, behind): // the log is behind
		return false
	}
	return true
}

// answerApart serves a request in its row's way, unless that is a step of the groups' state, and says whether it did.
func (c *Coordinator) answerApart(r *Request, behind []*Request) bool {
	is := api.Is(r.Body)
	if is.There() && (c.upstream == nil || r.Own) {
		return false
	}
	switch is.Served {
	case api.Pieces:
		return c.inPieces(r, behind)
	case api.List:
		return c.list(r, behind)
	case api.Report:
		c.report(r, behind)
	case api.Move:
		c.alterHomes(r, behind)
	case api.Transaction:
		c.commitInTransaction(r, behind)
	case api.AsShare:
		c.serveThere(r, behind, group.IsShare)
	case api.AsStreams:
		c.serveThere(r, behind, group.IsStreams)
	case api.Relay:
		c.relayEach(r, behind)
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
