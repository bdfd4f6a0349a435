package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// SilenceInterval is how often the active sidecar sends a SilenceReport to its peers.
const SilenceInterval = time.Second

// SilenceReport lists the members that the active sidecar has not heard from lately. The next active sidecar uses it to
// continue the members' sessions (see package group).
type SilenceReport struct {
	Members group.Silences
	At      time.Time // by the local clock
}

// ReportSilence first extends the sessions of the members that their own sidecar has heard from, and then returns the
// silent ones. It returns false if the coordinator is not active.
func (c *Coordinator) ReportSilence(heard group.Silences) (silent group.Silences, active bool) {
	c.onLoop(func() {
		if active = c.activation != nil; !active {
			return
		}
		now := time.Now()
		if len(heard) > 0 {
			c.state.ExtendSessions(now, heard)
		}
		// As in handleTimer, members are not to blame for requests that this sidecar has held up.
		if !c.diskFull && !c.backlogFull() && now.Sub(c.watchdogAt) <= suspensionThreshold {
			silent = c.state.SilentMembers(now)
		}
		c.SetSilence(&SilenceReport{silent, now})
	})
	return silent, active
}

// SetSilence stores the report of the sidecar that was last active, or nil if it has sent none.
func (c *Coordinator) SetSilence(r *SilenceReport) { c.silence.Store(r) }

// Silence returns the stored report.
func (c *Coordinator) Silence() *SilenceReport { return c.silence.Load() }
