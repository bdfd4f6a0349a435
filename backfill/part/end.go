package part

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Outcome is how a process has ended.
type Outcome int

// The outcomes, from the best to the worst.
const (
	Succeeded  Outcome = iota // exit status 0
	Terminated                // the status of SIGTERM
	Errored                   // any other status, or too slow to stop
	Killed                    // SIGKILL, but not from the worker
)

// Exit is how an application has ended: as the worst of its processes.
type Exit struct {
	Outcome    Outcome
	Status     string // as in "exit status 1"
	WasStopped bool   // it was running until the worker sent SIGTERM
}

// commit is a committed offset, and when it was first seen.
type commit struct {
	offset int64
	at     time.Time
}

// awaitEnd ends the phase Revoking. A session can outlast the final wait, so each holder must show that it has survived.
func (m *Machine) awaitEnd(now time.Time, described *group.Description) {
	unfinished := m.firstUnfinished()
	if m.isLastChance {
		if unfinished == nil {
			m.beginFinalWait(now)
		}
		return
	}

	if m.revokedAt.IsZero() {
		if !hasRevokedAll(described) {
			return
		}
		m.revokedAt = now
	}
	isSilent := func(member group.MemberDescription) bool {
		return m.holders[member.ID] && member.LastSeen.Before(m.finishedAt)
	}
	if slices.ContainsFunc(described.Members, isSilent) || m.verifiedAt.Before(m.finishedAt) {
		return
	}
	isLastCheck := m.task.IsByKey() && !m.task.SeesExit
	if isLastCheck && m.verifiedAt.Before(m.revokedAt) {
		return
	}

	switch {
	case unfinished != nil:
		m.failf(Interrupted, "the application moved its offset in %s back to %d", unfinished.name(), unfinished.committed)
	case m.task.SeesExit:
		m.phase = Stopping
	default:
		m.phase = Done
	}
}

// awaitExit finishes a part once its application has ended, and the upstream cluster has been checked after that.
func (m *Machine) awaitExit() {
	if m.exit != nil && !m.verifiedAt.Before(m.finishedAt) {
		m.phase = Done
	}
}

// Exited records that all processes of the application have ended. The latest snapshot must have its last commit.
func (m *Machine) Exited(now time.Time, exit Exit) {
	m.exit = &exit
	looksFinished := exit.Outcome == Succeeded && !exit.WasStopped && m.firstUnfinished() == nil

	switch {
	case m.phase.IsFinal():
	case m.phase == Stopping && m.hasEndedCleanly() && m.task.IsByKey():
		// Production must also have stood still while the application stored its last work.
		m.finish(now, Leaving)
	case m.phase == Stopping && m.hasEndedCleanly():
		m.phase = Done
	case m.phase == Stopping:
		m.failHere(Interrupted, "everything was committed, but the application did not end cleanly after SIGTERM (%s), "+
			"so its last work may be lost. If it always ends like that, add --accept-any-exit", exit.Status)
	case looksFinished && m.haveHoldersLeft():
		m.finish(now, Leaving)
	case looksFinished:
		m.failHere(Interrupted, "the application exited (%s) with everything committed, but did not leave its group, so "+
			"it may have crashed behind a script. Make it close its consumers, and give them no group.instance.id", exit.Status)
	case !m.sawJoin:
		m.failf(Interrupted, "the application exited (%s) before it joined group %s through the worker; %s",
			exit.Status, phrase.Group(m.task.Group), m.explainNoJoin())
	case exit.Outcome == Killed:
		m.failf(Interrupted, "the application exited (%s), with %s", exit.Status, m.describePosition())
	default:
		m.failHere(Interrupted, "the application exited (%s), with %s%s",
			exit.Status, m.describePosition(), m.adviseOnIdleness())
	}
}

// hasEndedCleanly reports whether the application has had its chance to store its work, and has reported no error.
func (m *Machine) hasEndedCleanly() bool {
	switch {
	case m.exit == nil:
		return false
	case m.exit.Outcome == Succeeded:
		return m.exit.WasStopped || m.haveHoldersLeft()
	case !m.exit.WasStopped || m.hasLostMember:
		// SIGTERM may only have overtaken a crash.
		return false
	}
	return m.exit.Outcome == Terminated || m.options.AcceptAnyExit
}

// noteCommit records a new committed offset. It settles the commits that are lower and at least a final wait older: the
// application has had the time for their records, and does not hang on one.
func (m *Machine) noteCommit(now time.Time, c *cursor) {
	c.settled = min(c.settled, max(c.Start, c.committed))
	c.unsettled = slices.DeleteFunc(c.unsettled, func(old commit) bool { return old.offset >= c.committed })
	if m.phase != Joining && m.phase != Reading {
		// A commit on revocation or at an exit does not show that the application is still working.
		return
	}

	for len(c.unsettled) > 0 {
		oldest := c.unsettled[0]
		if now.Sub(oldest.at) < m.options.CopyWait() || m.verifiedAt.Before(oldest.at) {
			break
		}
		c.settled = max(c.settled, min(oldest.offset, c.Stop))
		c.unsettled = c.unsettled[1:]
	}
	c.unsettled = append(c.unsettled, commit{c.committed, now})
}

// settled returns the offsets that a failed part need not repeat. After a crash, a sink may have stored nothing at all.
func (m *Machine) settled() (ranges rangefile.Ranges) {
	if m.phase != Failed || m.isInDoubt || !m.hasEndedCleanly() {
		return nil
	}
	if m.mayHoldWork() && !m.rest.wasQuiet {
		return nil
	}
	for _, c := range m.cursors {
		ranges = append(ranges, c.before(c.settled)...)
	}
	return ranges
}
