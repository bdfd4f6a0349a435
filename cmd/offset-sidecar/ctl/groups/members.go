package groups

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// ownersIn returns the member to which each partition is assigned.
func ownersIn(d *group.Description) map[group.Partition]*group.MemberName {
	owners := map[group.Partition]*group.MemberName{}
	for i := range slices.Backward(d.Members) {
		for _, t := range d.Members[i].Partitions {
			for _, index := range t.Partitions {
				owners[group.Partition{Topic: t.Topic, Index: index}] = &d.Members[i].MemberName
			}
		}
	}
	return owners
}

// subscribedTopics returns, sorted, the topics that the members name in their subscriptions.
func subscribedTopics(d *group.Description) []string {
	var topics []string
	for i := range d.Members {
		topics = append(topics, d.Members[i].Topics...)
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// blockers returns the members for which a command waits: those that hold up a rebalance, or else those that have not
// revoked a withheld partition.
func blockers(d *group.Description) []group.MemberName {
	// With KIP-848, members do not wait for each other, so those that have the partitions matter more.
	holders := d.Control.Holding
	if d.Type == group.ConsumerType && len(holders) > 0 {
		return holders
	}

	var late []group.MemberName
	for _, m := range d.Members {
		switch m.Activity {
		case group.Awaited, group.Assigning, group.Unsynced, group.Revoking, group.Away:
			late = append(late, m.MemberName)
		}
	}
	if len(late) > 0 {
		return late
	}
	return holders
}

// memberNames lists the first few members for a message.
func memberNames(all []group.MemberName) string { return phrase.ShortList(displayNames(all), " and ") }

// allMemberNames is like memberNames, but leaves out no member.
func allMemberNames(all []group.MemberName) string { return phrase.List(displayNames(all)) }

func displayNames(members []group.MemberName) (names []string) {
	for _, m := range members {
		names = append(names, m.String())
	}
	return names
}
