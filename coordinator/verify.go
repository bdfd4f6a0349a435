package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// After a commit its topics are looked up in the background, in case one was just recreated (group.State.Verify). The
// sooner that happens, the more certain the result. So occasional commits are verified at once, and a steady stream
// at a fixed rate.
const (
	verifyEvery = 500 * time.Millisecond
	verifyBurst = 8
)

// verifier paces these lookups. It belongs to the loop.
type verifier struct {
	busy bool      // a lookup is scheduled or in flight
	next time.Time // the earliest start of the next one; up to verifyBurst intervals in the past
}

// verifyCommits starts or schedules a lookup if there are unverified commits.
func (c *Coordinator) verifyCommits(now time.Time) {
	v := &c.verifier
	if v.busy || !c.state.HasUnverified() {
		return
	}
	v.busy = true
	if wait := v.next.Sub(now); wait > 0 {
		time.AfterFunc(wait, func() { c.start(func() { c.finishVerifying(nil, nil) }) })
		return
	}
	if oldest := now.Add(-verifyBurst * verifyEvery); v.next.Before(oldest) {
		v.next = oldest
	}
	v.next = v.next.Add(verifyEvery)
	names := c.state.UnverifiedTopics()
	c.topics.Refresh(names, nil, func(err error) {
		go c.start(func() { c.finishVerifying(names, err) }) // done may be called by the loop itself
	})
}

// finishVerifying continues after a lookup of the topics, or after a pause.
func (c *Coordinator) finishVerifying(names []string, err error) {
	now := time.Now()
	c.verifier.busy = false
	if err != nil {
		names, c.verifier.next = nil, now.Add(verifyEvery)
	}
	c.applySnapshots(now, names)
	c.verifyCommits(now)
}

// applySnapshots corrects the unverified commits for which the upstream's last answers suffice.
func (c *Coordinator) applySnapshots(now time.Time, refreshed []string) {
	if c.activation != nil && c.state.HasUnverified() && !c.diskIsFull(now) {
		c.record(now, func() group.Effects { return c.state.Verify(now, refreshed) })
	}
}
