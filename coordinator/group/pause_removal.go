package group

import (
	"cmp"
	"slices"
	"time"
)

// A seek, pause or resume rebalances the group. A member that hangs would delay that for its rebalance timeout, while eager
// members read nothing. But removing a member that is only slow would fail the commit of its batch. So a late member is
// removed only if the command names it as stalled, or has a deadline for all members.
//
// In a pause or resume, healthy members learn of the rebalance only after the stalled ones have rejoined or been
// removed. Otherwise even a cooperative member would stop, because its next commit waits behind its JoinGroup.

// Removal selects which members a command may remove. It lasts until the members have followed the command.
type Removal struct {
	Stalled        []string `json:"stalled,omitempty"`     // the ids of the members that may be removed
	DeadlineMillis int32    `json:"deadline_ms,omitempty"` // if set, any member may be removed
}

// Removal returns which members the command may remove, or nil if it may remove none.
func (cmd *Command) Removal() *Removal {
	if len(cmd.Stalled) == 0 && cmd.DeadlineMillis == 0 {
		return nil
	}
	return &Removal{Stalled: cmd.Stalled, DeadlineMillis: cmd.DeadlineMillis}
}

// Covers reports whether a member is removed if it is late. r may be nil.
func (r *Removal) Covers(member string) bool {
	return r != nil && (r.DeadlineMillis > 0 || slices.Contains(r.Stalled, member))
}

// Deadline returns how long a member may keep the command waiting.
func (r *Removal) Deadline() time.Duration {
	return cmp.Or(duration(r.DeadlineMillis), DefaultSeekDeadline)
}

// startRemoval replaces the Removal, and starts its deadline. removal may be nil.
func (c *control) startRemoval(removal *Removal, now time.Time) {
	c.Removal = removal
	c.removalSince = now
}

// removeLateForPause removes the members that are late for a pause or resume. It ends the Removal once every command
// has been followed, so that it does not apply to later rebalances.
func (c *control) removeLateForPause(s *State) {
	if c.Removal == nil {
		return
	}

	if c.pausesAreFollowed() && !c.isRevoking() {
		c.Removal = nil
		c.markChanged(s)
		return
	}
	if s.now.Sub(c.removalSince) < c.Removal.Deadline() {
		return
	}

	c.removeMembers(s, LateForPauseReason, func(member string) bool {
		return c.Removal.Covers(member) && c.isLateForPause(s, member)
	})
}

// spares reports whether a member may keep reading during a join phase, because the group is still waiting for a
// stalled one. A member that has to meet a deadline or revoke a partition is never spared. c may be nil.
func (c *control) spares(g *classicGroup, member string) bool {
	if c == nil || c.Removal == nil {
		return false
	}
	hasDeadline := c.Removal.Covers(member) || c.isRevoking()
	if hasDeadline || c.group.ownsAny(member, c.pauses) {
		return false
	}

	return slices.ContainsFunc(c.Removal.Stalled, func(stalled string) bool {
		return g.byID[stalled] != nil && g.waitsFor(stalled)
	})
}

// pausesAreFollowed reports whether the rebalance for a pause or resume has ended, and no member has a paused
// partition.
func (c *control) pausesAreFollowed() bool {
	if c.Reassign {
		return false
	}

	if g, isClassic := c.group.machine().(*classicGroup); isClassic {
		isRebalancing := g.state == preparingRebalance || g.state == completingRebalance
		if isRebalancing || g.awaitsSync() {
			return false
		}
	}

	for m := range c.group.machine().eachMember() {
		if c.group.ownsAny(m.id, c.pauses) || c.keepsPaused(m.id) {
			return false
		}
	}
	return true
}

// isLateForPause reports whether a pause or resume is waiting for a member. As with a seek, each phase of a classic
// rebalance gets the whole deadline.
func (c *control) isLateForPause(s *State, member string) bool {
	g, isClassic := c.group.machine().(*classicGroup)
	if !isClassic {
		return c.group.ownsAny(member, c.pauses)
	}
	if g.timeInState(s) < c.Removal.Deadline() {
		return false
	}

	hasNotRevoked := g.state == stable && c.keepsPaused(member)
	return hasNotRevoked || g.waitsFor(member)
}
