package coordinator

import (
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The state belongs to the loop. Other goroutines read it with look, and change it with change, which waits for the records.

var errNotDone = errors.New("the records of a change were not replicated")

// onLoop runs a function on the loop, and says whether it did.
func (c *Coordinator) onLoop(f func()) bool {
	done := make(chan struct{})
	select {
	case c.tasks <- func() { defer close(done); f() }:
		<-done
		return true
	case <-c.stopped:
		return false
	}
}

// look runs a function that only reads on the loop, and says whether it did.
func (c *Coordinator) look(f func(*group.State)) bool { return c.onLoop(func() { f(c.state) }) }

// change lets the state yield records in one activation, and waits until they are replicated.
func (c *Coordinator) change(term uint64, f func(now time.Time, s *group.State) group.Effects) error {
	done := make(chan error, 1)
	ran := c.onLoop(func() {
		now := time.Now()
		if c.activation == nil || c.activation.term != term || c.diskIsFull(now) {
			done <- errNotDone
			return
		}
		c.lastCall++
		call := c.lastCall
		c.calls[call] = &Request{Body: kmsg.NewPtrHeartbeatRequest(), Done: func(r kmsg.Response, err error) {
			if err == nil && r.(*kmsg.HeartbeatResponse).ErrorCode != 0 {
				err = errNotDone
			}
			done <- err
		}}
		err := c.guard(func() {
			effects := f(now, c.state)
			effects.Replies = append(effects.Replies, group.Reply{Call: call, Response: kmsg.NewPtrHeartbeatResponse(), Fence: true})
			c.perform(now, call, effects)
		})
		if err != nil {
			delete(c.calls, call)
			c.breakDown(err)
			done <- errNotDone
		}
	})
	if !ran {
		return errNotDone
	}
	return <-done
}

// start lets the loop run a function, without waiting for its end.
func (c *Coordinator) start(f func()) {
	select {
	case c.tasks <- f:
	case <-c.stopped:
	}
}

// record lets the state yield records that no request waits for. It says whether the activation goes on.
func (c *Coordinator) record(now time.Time, f func() group.Effects) bool {
	err := c.guard(func() { c.perform(now, 0, f()) })
	if err != nil {
		c.breakDown(err)
	}
	return err == nil
}

// confirm answers a request that was not executed by a Step, once it is certain that this sidecar was allowed to.
func (c *Coordinator) confirm(now time.Time, r *Request, reply group.Reply) {
	c.lastCall++
	reply.Call = c.lastCall
	c.calls[reply.Call] = r
	c.perform(now, reply.Call, group.Effects{Replies: []group.Reply{reply}})
}

// Barrier returns nil once it is certain that this sidecar was active after the call, and that its log has all earlier records.
func (c *Coordinator) Barrier() error {
	return c.change(c.Status().Term, func(time.Time, *group.State) group.Effects { return group.Effects{} })
}
