package group

import (
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// A pause withholds partitions until they are resumed or its time is up. pause_entries.go decides which ones, and
// pause_offsets.go which stay paused for lack of an offset. The assignors know nothing of pauses or seeks: the withheld
// partitions are filtered out of what they have assigned.

// withEntries returns a copy of the Control with other pauses, and without the rules that await an offset.
func (c *control) withEntries(entries PauseEntries) Control {
	planned := c.Control
	planned.Entries = entries
	planned.Pauses = entries.Rules(c.Pauses)
	return planned
}

// endPauses resumes the partitions whose pause has reached its time limit, and those that have got the offset that they await.
func (c *control) endPauses(s *State) {
	if len(c.Pauses) == 0 {
		return
	}

	planned := c.Control
	left, ended := c.Entries.splitEnded(s.now)
	if len(ended) > 0 {
		planned = c.withEntries(left)
	}

	planned, fits := c.withAwaiting(s, planned)
	switch {
	case !fits:
		// Too many partitions would await an offset, so everything stays paused until an operator resumes it.
		planned = c.withEntries(c.Entries.withoutPassedLimits(s.now))
		planned.Pauses = append(planned.Pauses, c.Pauses.awaiting()...)
	case len(ended) > 0:
		s.addAutomaticResume(c.group.id, ended)
	}

	if len(ended) > 0 {
		c.Entries = planned.Entries
		c.markChanged(s)
	}
	if !slices.Equal(planned.Pauses, c.Pauses) {
		c.Pauses = planned.Pauses
		c.KeepsOut = planned.KeepsOut
		c.requestReassignment()
		c.markChanged(s)
	}
	if !maps.Equal(planned.Uncommitted, c.Uncommitted) {
		c.Uncommitted = planned.Uncommitted
		c.markChanged(s)
	}
}

// filterAssignments removes the withheld partitions from the assignments that a classic group's leader has sent. c may
// be nil.
func (c *control) filterAssignments(s *State, g *classicGroup) {
	if c == nil {
		return
	}
	c.finishReassignment(s)

	// Only the assignments of consumers have a known format.
	if g.protocolTypeName() != consumerType || checksAssignment(g) {
		return
	}

	framework := quirks.FrameworkWithAssignor(g.protocolName())
	for _, m := range g.members {
		m.assignment = c.filterAssignment(m.assignment, &framework)
	}
}

// filterAssignment returns a classic assignment without the withheld partitions, but with its version and user data.
// It returns the leader's own bytes if it cannot decode them or has nothing to remove.
func (c *control) filterAssignment(encoded []byte, framework *quirks.Framework) []byte {
	assignment, ok := quirks.DecodeAssignment(encoded)
	if !ok {
		return encoded
	}

	kept := assignment.Topics[:0]
	removed := 0
	for _, topic := range assignment.Topics {
		countBefore := len(topic.Partitions)
		topic.Partitions = slices.DeleteFunc(topic.Partitions, func(index int32) bool {
			return c.withholds(Partition{topic.Topic, index})
		})
		removed += countBefore - len(topic.Partitions)

		if len(topic.Partitions) > 0 {
			kept = append(kept, topic)
		}
	}
	if removed == 0 {
		return encoded
	}

	if framework.IsCopartitioned {
		kept = keepCommonPartitions(kept)
	}
	assignment.Topics = kept
	return assignment.AppendTo(nil)
}

// filterTarget returns a KIP-848 member's target without the withheld partitions. c may be nil.
func (c *control) filterTarget(g *consumerGroup, target []partitionID) []partitionID {
	if c == nil {
		return target
	}
	return slices.DeleteFunc(slices.Clone(target), func(p partitionID) bool { return c.withholds(g.named(p)) })
}

// keepsPaused reports whether a cooperative member's last join lists a paused partition as owned. Such a member keeps
// reading until it has seen its new assignment, and then joins again without the partition. Eager members never do.
func (c *control) keepsPaused(member string) bool {
	g, isClassic := c.group.machine().(*classicGroup)
	return isClassic && IsCooperative(g.protocolName()) && reportsOwned(g.byID[member].protocols, c.pauses)
}

// IsCooperative reports whether a classic assignor is cooperative, going by its name. With a custom one whose name
// lacks "cooperative", a pause may be reported as complete just before the members have revoked the partitions.
func IsCooperative(assignor string) bool { return strings.Contains(assignor, "cooperative") }
