package groups

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A pause or resume removes a late member only if its plan names that member as stalled, or with --release-timeout.

const (
	// maxStalledBytes limits the member ids in a command, so that the sidecars do not refuse it as too large.
	maxStalledBytes = 32 << 10

	// removalHintAfter is longer than a member that is not busy takes to notice a rebalance.
	removalHintAfter = 6 * time.Second

	cannotRemoveWarning = "warning: the active sidecar runs an older version, which ignores --release-timeout and " +
		"waits for a hung member until its max.poll.interval.ms; restart any member that hangs"
)

// addStalled names the group's stalled members in the command. The command replaces an unfinished one, so it also names
// the members that were named there.
func (p *pauseChange) addStalled(d *group.Description) {
	stalled := d.Stalled
	if earlier := d.Control.Removal; earlier != nil {
		stalled = slices.Concat(stalled, earlier.Stalled)
	}

	size := 0
	for _, m := range d.Members {
		if slices.Contains(stalled, m.ID) && size+len(m.ID) <= maxStalledBytes {
			size += len(m.ID)
			p.stalled = append(p.stalled, m.MemberName)
			p.cmd.Stalled = append(p.cmd.Stalled, m.ID)
		}
	}
}

// printRemoval prints which members the command may remove.
func (p *pauseChange) printRemoval(d *group.Description) {
	if !d.AppliesRemoval {
		phrase.Fprintf(p.invocation.Stderr, "%s\n", cannotRemoveWarning)
		return
	}
	removal := p.cmd.Removal()
	if removal == nil {
		return
	}

	if len(p.stalled) > 0 {
		phrase.Fprintf(p.invocation.Stdout, "Stalled: %s.\n", allMemberNames(p.stalled))
	}
	who := "A stalled member"
	if removal.DeadlineMillis > 0 {
		who = "Any member"
	}
	printDeadline(p.invocation.Stdout, who, p.cmd.Action, removal.Deadline())
}

// removalHint returns how to end the wait for members that will not be removed, or "" if there are none.
func (p *pauseChange) removalHint(d *group.Description) string {
	isKept := func(m group.MemberName) bool { return !d.Control.Removal.Covers(m.ID) }
	switch {
	case !slices.ContainsFunc(blockers(d), isKept):
		return ""
	case !d.AppliesRemoval:
		return cannotRemoveWarning
	}
	return fmt.Sprintf("to remove members that do not respond, repeat the command with --release-timeout %v, "+
		"or longer than your slowest batch", group.DefaultSeekDeadline)
}

// departedBlockers returns the members that a command was waiting for, and that are no longer in the group.
func departedBlockers(before, after *group.Description) (departed []group.MemberName) {
	for _, awaited := range blockers(before) {
		isSame := func(m group.MemberDescription) bool { return m.ID == awaited.ID }
		if !slices.ContainsFunc(after.Members, isSame) {
			departed = append(departed, awaited)
		}
	}
	return departed
}
