package part

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A commit can precede the work, so a member that goes away may take unprocessed records with it. That concerns only the
// holders: the members that have had a partition of the part. Others may come and go.

func (m *Machine) observeMembers(described *group.Description) {
	present := map[string]bool{}
	for _, member := range described.Members {
		present[member.ID] = true
		if slices.ContainsFunc(member.Partitions, m.overlapsPart) && !m.leavers[member.ID] {
			m.holders[member.ID] = true
		}
	}
	maps.DeleteFunc(m.leavers, func(id string, _ bool) bool { return !present[id] })

	awaitsExit := m.phase == Leaving && m.exit == nil
	for id := range m.holders {
		if present[id] {
			continue
		}
		delete(m.holders, id)
		if m.dependsOnMembers() || awaitsExit {
			// It may have crashed, however the rest of the application ends.
			m.isInDoubt = true
			m.failHere(Interrupted, "a consumer timed out or was replaced, with %s", m.describePosition())
		}
	}
}

// dependsOnMembers reports whether a holder that goes away now could take records with it unnoticed.
func (m *Machine) dependsOnMembers() bool {
	return m.hasDelivered && m.phase != Stopping && m.phase != Leaving && !m.phase.IsFinal()
}

func (m *Machine) overlapsPart(assigned group.TopicPartitions) bool {
	return slices.ContainsFunc(assigned.Partitions, func(partition int32) bool {
		return m.cursorOf(assigned.Topic, rangefile.TopicID{}, partition) != nil
	})
}

func (m *Machine) noteLeave(now time.Time, id, member string) {
	if id == m.task.Group && m.holders[member] {
		delete(m.holders, member)
		m.leavers[member] = true
		m.sawLeave = true
		m.loseMember(now, "a consumer left the group")
	}
}

// haveHoldersLeft reports whether the application has closed its consumers. One that has crashed has not, even if a
// script around it exits with 0.
func (m *Machine) haveHoldersLeft() bool { return m.sawLeave && len(m.holders) == 0 }

// loseMember fails the part, unless everything is committed and the application can still vouch for its work by exiting
// with 0.
func (m *Machine) loseMember(now time.Time, what string) {
	if !m.dependsOnMembers() {
		return
	}
	m.hasLostMember = true

	// A job commits and leaves at once, before a snapshot has that commit.
	hasAskedToFinish := !slices.ContainsFunc(m.cursors, func(c *cursor) bool { return !m.isFinishedBy(c, c.lastCommit) })
	switch {
	case !hasAskedToFinish:
		m.failHere(Interrupted, "%s, with %s%s", what, m.describePosition(), m.adviseOnIdleness())
	case m.task.SeesExit:
		m.finish(now, Leaving)
	default:
		m.failHere(Interrupted, "%s, with everything committed but perhaps not processed. A Job cannot see how the "+
			"application exits: keep it running until SIGTERM, or use 'backfill'", what)
	}
}

// adviseOnIdleness returns advice for an application that may have ended because its last record was held back, or "".
func (m *Machine) adviseOnIdleness() string {
	if m.holdsSecondRecord() {
		return ". If it ends when it is idle, let it wait for longer: its second record is held back for " +
			m.options.IdleTime().String() + ", unless you " + TrustAdvice
	}
	isWaitingForEnd := func(c *cursor) bool { return c.isDelivered && c.limit < c.Stop }
	if !slices.ContainsFunc(m.cursors, isWaitingForEnd) {
		return ""
	}
	return ". If it ends when it is idle, let it wait for over " + commitWait.String() +
		": a partition's last record is held back until the others are committed, or for that long"
}
