package coordinator

import (
	"errors"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// logsWithin replaces renewWithin for an OffsetFetch if the upstream has no topic ids: the lookup takes three requests.
const logsWithin = time.Second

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
	// Our own requests are written to the upstream: old data would stand for another topic's records there. An OffsetFetch
	// asks too, because the upstream may be back as a new cluster.
	blind, topics := c.blind() && !r.Own, group.Topics(c.topics)
	if isOffsetFetch(r) {
		topics = strictTopics{topics, c.state}
	} else if blind {
		return false
	}
	var names []string
	var ids [][16]byte
	onlyOld := false
	if c.guard(func() { names, ids, onlyOld = c.state.UnknownTopics(r.Body, r.Client, topics) }) != nil || len(names)+len(ids) == 0 {
		return false // the step will show the fault
	}
	optional, patience, slowUntil := onlyOld && !r.Own || blind, renewWithin, &c.slowUntil
	if isOffsetFetch(r) && slices.ContainsFunc(names, c.lacksID) {
		patience, slowUntil = logsWithin, &c.slowLogsUntil
	}
	if optional && time.Now().Before(*slowUntil) {
		return false
	}
	goOn := c.lines.Await(r, behind)
	answered := func(err error) { goOn(func(queue []*Request) { c.handleRefreshed(queue, err, slowUntil) }) }
	var slow *time.Timer // where there is an answer already, a hanging upstream should hardly be noticed
	if optional {
		slow = time.AfterFunc(patience, func() { answered(errSlow) })
	}
	c.topics.Refresh(names, ids, func(err error) {
		if slow != nil {
			slow.Stop()
		}
		go answered(err) // done may be called by the loop itself
	})
	return true
}

func isOffsetFetch(r *Request) bool { return r.Body.Key() == int16(kmsg.OffsetFetch) }

func (c *Coordinator) lacksID(topic string) bool {
	id, _, known := c.topics.Topic(topic)
	return known && id == [16]byte{}
}

// strictTopics does not count old data as fresh just because the last request to the upstream failed.
type strictTopics struct {
	group.Topics
	state *group.State
}

func (t strictTopics) Fresh(name string, within time.Duration) bool {
	return t.Topics.Fresh(name, within) && t.state.StaleTopics([]string{name}, time.Now().Add(-within)) == nil
}

// handleRefreshed continues with requests when the upstream has answered for the topics of the first, or has failed to.
func (c *Coordinator) handleRefreshed(queue []*Request, err error, slowUntil *time.Time) {
	switch {
	case errors.Is(err, errSlow):
		*slowUntil = time.Now().Add(blindTime)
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
