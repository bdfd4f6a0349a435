package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// A Step's records, undo records, requests and replies stay in memory until they are replicated. That backlog would
// grow without bound if clients wrote faster than the log. Above a size limit, requests that may write therefore wait
// in order, and are rejected after the commit timeout. Read-only requests are still executed.

// Groups and offsets may use half of Config.Memory. Unreplicated records may use 1/64, which covers a second or two on
// a slow disk. A single request may exceed the limit.
const (
	stateMemoryDivisor   = 2
	backlogMemoryDivisor = 64
	minBacklogBytes      = 1 << 20
	maxBacklogBytes      = 64 << 20

	recordOverhead = 200 // bytes of memory per record in flight, beyond its key and value
)

const slowLogWarning = "rejecting commits because they arrive faster than they can be stored; clients will retry " +
	"(check disk latency and the other sidecars)"

// backlogFull reports whether the unreplicated records have reached their size limit.
func (c *Coordinator) backlogFull() bool {
	limit := int64(maxBacklogBytes)
	if c.config.Memory > 0 {
		limit = min(max(c.config.Memory/backlogMemoryDivisor, minBacklogBytes), limit)
	}
	return int64(c.activation.bytes) >= limit
}

// postpone queues a request that may write if the backlog is full or others are already queued, and reports whether it
// did. The session's later requests wait behind it.
func (c *Coordinator) postpone(r *Request) bool {
	if c.activation == nil {
		return false
	}
	wouldOvertake := c.postponed.Len() > 0 && !c.runningPostponed
	if !wouldOvertake && !c.backlogFull() {
		return false
	}
	if !c.state.MayWrite(&group.Input{Request: r.Body, Client: r.Client}) {
		return false
	}
	c.postponed.Wait(r)
	c.ownership.CommitsWait(time.Now())
	return true
}

// runPostponed executes postponed requests until none are left or the backlog is full again.
func (c *Coordinator) runPostponed() {
	c.runningPostponed = true
	defer func() { c.runningPostponed = false }()
	for c.postponed.Len() > 0 && c.activation != nil && !c.backlogFull() {
		c.postponed.Pop()
	}
}

// rejectOverdue fails a request that has waited too long in a queue.
func (c *Coordinator) rejectOverdue(r *Request, warning string) {
	c.metrics.Add(tracing.CommitTimeouts, 1)
	c.warnings.Warn(warning)
	c.fail(r, api.TimeoutCode(r.Body))
}

// stateMemoryFull reports whether groups and offsets have used up their share of memory.
func (c *Coordinator) stateMemoryFull() bool {
	return c.config.Memory > 0 && c.state.Size().Bytes >= c.config.Memory/stateMemoryDivisor
}

// rejectIfNoMemory rejects a request that would grow the state beyond its share of memory, and reports whether it did.
// Existing offsets can still be committed, deleted and fetched.
func (c *Coordinator) rejectIfNoMemory(r *Request) bool {
	if c.activation == nil || !c.stateMemoryFull() {
		return false
	}
	grows := c.state.MayGrow(&group.Input{Request: r.Body, Client: r.Client, Topics: c.topics})
	if !grows || c.groupOwner(api.GroupsOf(r.Body)[0]) != ownership.Local {
		return false
	}
	c.metrics.Add(tracing.MemoryRefusals, 1)
	const hint = "raise the container's memory limit, or delete unused groups"
	size := c.state.Size()
	c.warnings.Warn("memory limit reached; rejecting new groups and offsets with a retriable error",
		"groups", size.Groups, "keys", size.Keys, "bytes", size.Bytes, "hint", hint)
	const why = "the sidecar has no memory for more groups or offsets"
	c.reject(r, api.TimeoutCode(r.Body), group.RejectMemory, why, hint)
	return true
}
