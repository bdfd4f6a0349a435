package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// The results of a Step are kept until they are replicated: records, the values that they replaced, requests and replies. While
// the log is slower than the clients, that would grow without limit. So above a certain size, requests that may write wait for
// the log, in their order, and are refused after the commit time-out. All others are executed.

// Half of the process's memory (Config.Memory) is for groups and offsets, and a 64th for records that are not replicated yet: a
// second or two of a slow disk. A single request may add more.
const (
	stateShare, backlogShare    = 2, 64
	backlogLeast, backlogAtMost = 1 << 20, 64 << 20

	recordRoom = 200 // memory for a record in flight beside its bytes
)

const logIsSlow = "commits are refused, and clients retry them: they come faster than the log stores them; check the disk and the other sidecars"

// isBehind says that the log is slower than the clients.
func (c *Coordinator) isBehind() bool {
	most := int64(backlogAtMost)
	if c.config.Memory > 0 {
		most = min(max(c.config.Memory/backlogShare, backlogLeast), most)
	}
	return int64(c.activation.bytes) >= most
}

// postpone lets a request that may write wait if the log is behind or others wait already, and says whether it did. Later
// requests of its session wait, too.
func (c *Coordinator) postpone(r *Request, behind []*Request) bool {
	if c.activation == nil || !c.isBehind() && (c.postponed.Len() == 0 || c.catching) {
		return false
	}
	writes := false
	if c.guard(func() { writes = c.state.MayWrite(&group.Input{Request: r.Body, Client: r.Client}) }) != nil || !writes {
		return false // the step will show the fault
	}
	c.postponed.Wait(r, behind)
	c.router.CommitsWait(time.Now())
	return true
}

// catchUp executes postponed requests until the log is behind again.
func (c *Coordinator) catchUp() {
	c.catching = true
	defer func() { c.catching = false }()
	for c.postponed.Len() > 0 && c.activation != nil && !c.isBehind() {
		c.resume(c.postponed.First())
	}
}

// refuseOverdue refuses a request that has waited too long in a queue.
func (c *Coordinator) refuseOverdue(queue []*Request, warning string) {
	c.metrics.Add(tracing.CommitTimeouts, 1)
	c.warnings.Warn(warning)
	c.fail(queue[0], api.TimeoutCode(queue[0].Body))
	c.resume(queue[1:])
}

// isCrowded says that the state has used its share of the memory.
func (c *Coordinator) isCrowded() bool {
	return c.config.Memory > 0 && c.state.Bytes() >= c.config.Memory/stateShare
}

// overflows refuses a request that would make the state larger when its share of the memory is used up, and says whether it did.
// Existing offsets can still be committed, deleted and fetched.
func (c *Coordinator) overflows(r *Request, behind []*Request) bool {
	if c.activation == nil || r.Own || !c.isCrowded() {
		return false
	}
	grows := false
	if c.guard(func() { grows = c.state.Grows(&group.Input{Request: r.Body, Client: r.Client, Topics: c.topics}) }) != nil || !grows {
		return false
	}
	c.metrics.Add(tracing.MemoryRefusals, 1)
	c.warnings.Warn("there is no memory for more groups and offsets: new ones are refused, and clients retry; give the container more, or delete groups",
		"groups", c.state.Groups(), "keys", c.state.Keys(), "bytes", c.state.Bytes())
	c.turnAway(r, api.TimeoutCode(r.Body), group.NoMemory, "there is no memory for more groups and offsets", "give the container more, or delete groups")
	c.resume(behind)
	return true
}
