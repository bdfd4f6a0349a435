package groups

import (
	"io"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// printImpact names and returns every member that stops reading when a command rebalances a group and withholds some
// partitions.
func printImpact(out io.Writer, d *group.Description, withheld []group.Target) (affected []group.MemberName) {
	hasEager := false
	covered := coverageOf(withheld)
	for i := range d.Members {
		m := &d.Members[i]
		hasEager = hasEager || mayBeEager(d, m)
		if mayBeEager(d, m) || ownsAny(m, covered) {
			affected = append(affected, m.MemberName)
		}
	}

	// The list can be shortened only if it is clear who is left out of it.
	names := allMemberNames(affected)
	if len(affected) == len(d.Members) {
		names = memberNames(affected)
	}
	if len(affected) > 0 {
		members := phrase.Quantity(len(d.Members), "member")
		phrase.Fprintf(out, "This affects %d of %s: %s.\n", len(affected), members, names)
	}

	if hasEager || keepsAnyPartition(d, covered) {
		phrase.Fprintf(out, "%s\n", rebalanceEffect(d, hasEager))
	}
	return affected
}

// keepsAnyPartition reports whether a member of a group has a partition that is not withheld.
func keepsAnyPartition(d *group.Description, withheld coverage) bool {
	for i := range d.Members {
		for _, owned := range d.Members[i].Partitions {
			isKept := func(index int32) bool { return !withheld.has(owned.Topic, index) }
			if slices.ContainsFunc(owned.Partitions, isKept) {
				return true
			}
		}
	}
	return false
}

// rebalanceEffect returns what a rebalance does to the partitions that a command does not name.
func rebalanceEffect(d *group.Description, hasEager bool) string {
	isKIP848 := d.Type == group.ConsumerType
	switch {
	case isKIP848 && hasEager:
		return "Members that use the classic protocol may stop reading until they have rejoined."
	case isKIP848:
		return "Other partitions do not stop."
	case hasEager:
		return "The group rebalances eagerly, so all members stop reading until the slowest has rejoined."
	}
	return "Other partitions stay assigned, but any member that commits synchronously can stop until the slowest " +
		"has rejoined."
}

// printDeadline prints when a command removes members. who begins the sentence.
func printDeadline(out io.Writer, who string, action group.Action, deadline time.Duration) {
	phrase.Fprintf(out, "%s that keeps the %s waiting for %v (--release-timeout) is removed, and its uncommitted "+
		"work is repeated.\n", who, action, deadline)
}

// mayBeEager reports whether a member may revoke all its partitions in every rebalance. The description of a KIP-848
// group does not have the assignors of its classic members.
func mayBeEager(d *group.Description, m *group.MemberDescription) bool {
	if d.Type == group.ConsumerType {
		return m.Type == group.ClassicType
	}
	return !group.IsCooperative(d.Protocol)
}

// ownsAny reports whether one of the targets includes a partition of a member.
func ownsAny(m *group.MemberDescription, targets coverage) bool {
	for _, owned := range m.Partitions {
		for _, index := range owned.Partitions {
			if targets.has(owned.Topic, index) {
				return true
			}
		}
	}
	return false
}
