package coordinator

import (
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// Only the event loop touches group state. Other goroutines read it with readState and modify it with changeState,
// which waits until the resulting records are replicated.

var errNotReplicated = errors.New("the change was not replicated")

// onLoop runs f on the event loop and waits for it. It reports false if the loop has stopped or f has panicked.
func (c *Coordinator) onLoop(f func()) (returned bool) {
	done := make(chan struct{})
	select {
	case c.tasks <- func() { defer close(done); f(); returned = true }:
		<-done
		return returned
	case <-c.stopped:
		return false
	}
}

// readState is onLoop for a function that reads the state and must not modify it.
func (c *Coordinator) readState(f func(*group.State)) bool { return c.onLoop(func() { f(c.state) }) }

// changeState runs f, unless it is nil, on the event loop and waits until its records are replicated and a read
// barrier has completed. It fails if this sidecar is not active in term, the activation ends or the commit timeout
// passes.
func (c *Coordinator) changeState(term uint64, f func(now time.Time, s *group.State) group.Effects) error {
	done := make(chan error, 1)
	ran := c.onLoop(func() {
		now := time.Now()
		if c.activation == nil || c.activation.term != term {
			done <- errNotReplicated
			return
		}
		if f != nil && c.diskIsFull(now) {
			done <- errNotReplicated
			return
		}

		parked := &parkedReply{reply: group.Reply{ReadBarrier: true}, callback: func(err error) { done <- err }}
		if f != nil {
			effects := f(now, c.state)
			c.ownership.Observe(now, effects.Records)
			c.queueEffects(now, 0, effects)
			parked.needsReplicas = len(effects.Records) > 0
		}
		c.park(now, parked)
		c.startBarrier(now)
	})
	if !ran {
		return errNotReplicated
	}
	return <-done
}

// post hands f to the event loop without waiting for it to finish.
func (c *Coordinator) post(f func()) {
	select {
	case c.tasks <- f:
	case <-c.stopped:
	}
}

// confirmAndReply sends a reply that no Step produced. The reply waits for replication and read barriers like any
// other.
func (c *Coordinator) confirmAndReply(now time.Time, r *Request, reply group.Reply) {
	c.lastCall++
	reply.Call = c.lastCall
	c.calls[reply.Call] = r
	c.applyEffects(now, reply.Call, group.Effects{Replies: []group.Reply{reply}})
}

// Barrier returns nil once a quorum has confirmed that this sidecar was active after the call began and its log
// contains all earlier records.
func (c *Coordinator) Barrier() error {
	return c.changeState(c.Status().Term, func(time.Time, *group.State) group.Effects { return group.Effects{} })
}

// Inventory describes the offsets in this sidecar's replica. unapplied are the records that the log has not delivered.
func (c *Coordinator) Inventory(unapplied []replicate.Record) (h ownership.Inventory, err error) {
	err = errors.New("the coordinator has not loaded the replica")
	c.onLoop(func() {
		if !c.discarded || c.rebuild() == nil {
			h = c.ownership.Inventory()
			err = nil
			for _, r := range unapplied {
				c.ownership.AddUnapplied(&h, group.Record(r))
			}
		}
	})
	return h, err
}
