package coordinator

import (
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// errSlow: the upstream has not answered within renewWithin.
var errSlow = errors.New("the upstream is slow")

// blind says that the upstream could not be asked a moment ago. Unverified topics are then accepted, and not asked for
// again at each request: heartbeats wait behind the question.
func (c *Coordinator) blind() bool {
	return !c.blindUntil.IsZero() && time.Now().Before(c.blindUntil)
}

// lookUp begins to ask the upstream for unknown topics of the request, and says whether it did. The client's answer
// depends on them (Kafka refuses commits for unknown topics), and its later requests wait behind it.
func (c *Coordinator) lookUp(r *Request, behind []*Request) bool {
	if c.blind() && !r.Own { // our own requests are written to the upstream: old data would stand for another topic's records there
		return false
	}
	var names []string
	var ids [][16]byte
	onlyOld := false
	if c.guard(func() { names, ids, onlyOld = c.state.UnknownTopics(r.Body, r.Client, c.topics) }) != nil || len(names)+len(ids) == 0 {
		return false // the step will show the fault
	}
	onlyOld = onlyOld && !r.Own
	if onlyOld && time.Now().Before(c.slowUntil) {
		return false
	}
	goOn := c.lines.Await(r, behind)
	answered := func(err error) { goOn(func(queue []*Request) { c.handleRefreshed(queue, err) }) }
	var slow *time.Timer // where there is an answer already, a hanging upstream should hardly be noticed
	if onlyOld {
		slow = time.AfterFunc(renewWithin, func() { answered(errSlow) })
	}
	c.topics.Refresh(names, ids, func(err error) {
		if slow != nil {
			slow.Stop()
		}
		go answered(err) // done may be called by the loop itself
	})
	return true
}

// handleRefreshed continues with requests when the upstream has answered for the topics of the first, or has failed to.
func (c *Coordinator) handleRefreshed(queue []*Request, err error) {
	switch {
	case errors.Is(err, errSlow):
		c.slowUntil = time.Now().Add(blindTime)
	case err != nil:
		c.blindUntil = time.Now().Add(blindTime)
	default:
		c.blindUntil = time.Time{}
	}
	first, behind := queue[0], queue[1:]
	if first.Own && err != nil {
		c.fail(first, api.TimeoutCode(first.Body))
		c.resume(behind)
		return
	}
	if c.admit(first, behind, true) { // else its group has moved meanwhile, or another Kafka has answered
		c.step(first, err != nil)
		c.resume(behind)
	}
}
