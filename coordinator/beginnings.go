package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// ReportBeginnings notes where the clients of a sidecar began to read the partitions that have no offset. via names that
// sidecar as in [group.Client]. Sidecars repeat their reports, so one that comes at a bad time is dropped.
func (c *Coordinator) ReportBeginnings(via string, list []group.TopicBeginnings) {
	c.post(func() {
		if now := time.Now(); c.mayAdvanceSeeks(now) {
			c.applyEffects(now, 0, c.state.NoteBeginnings(now, via, list))
		}
	})
}
