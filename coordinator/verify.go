package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// After a commit, its topics are looked up in the background in case one was just recreated (group.Editor.Verify).
// The sooner the lookup, the more reliable the result, so occasional commits are verified immediately and a steady
// stream at a fixed rate.
const (
	verifyInterval = 500 * time.Millisecond
	verifyBurst    = 8
)

// verifier rate-limits those lookups. It belongs to the event loop.
type verifier struct {
	busy         bool      // a lookup is scheduled or in flight
	nextLookupAt time.Time // the earliest start of the next one; up to verifyBurst intervals in the past
}

// verifyCommits starts or schedules a lookup if there are unverified commits.
func (c *Coordinator) verifyCommits(now time.Time) {
	v := &c.verifier
	if v.busy || c.state.Size().Unverified == 0 {
		return
	}
	v.busy = true
	if wait := v.nextLookupAt.Sub(now); wait > 0 {
		time.AfterFunc(wait, func() { c.post(func() { c.finishVerifying(nil, nil) }) })
		return
	}
	if oldest := now.Add(-verifyBurst * verifyInterval); v.nextLookupAt.Before(oldest) {
		v.nextLookupAt = oldest
	}
	v.nextLookupAt = v.nextLookupAt.Add(verifyInterval)
	names := c.state.UnverifiedTopics()
	c.topics.Refresh(names, nil, func(err error) {
		go c.post(func() { c.finishVerifying(names, err) }) // this callback may run on the event loop
	})
}

// finishVerifying applies the result of a lookup, if there was one, and starts the next.
func (c *Coordinator) finishVerifying(names []string, err error) {
	now := time.Now()
	c.verifier.busy = false
	if err != nil {
		names = nil
		c.verifier.nextLookupAt = now.Add(verifyInterval)
	}
	c.applySnapshots(now, names)
	c.verifyCommits(now)
}

// applySnapshots verifies, and corrects if necessary, the commits for which the cached topic metadata is sufficient.
func (c *Coordinator) applySnapshots(now time.Time, refreshed []string) {
	if c.activation != nil && c.state.Size().Unverified > 0 && !c.diskIsFull(now) {
		c.applyEffects(now, 0, c.state.Edit(now, func(e group.Editor) { e.Verify(refreshed) }))
	}
}
