package group

import "github.com/twmb/franz-go/pkg/kmsg"

// A static member stays in its group when it stops, so it would hold up a handover until its session expires.

// HasStaticMembers reports whether any member of a group has an instance id.
func (s *State) HasStaticMembers(id string) bool {
	switch g := s.groups[id].machine().(type) {
	case *classicGroup:
		return len(g.static) > 0
	case *consumerGroup:
		return len(g.static) > 0
	}
	return false
}

// RemoveInstances removes the static members that have these instance ids, for a migration.
func (e Editor) RemoveInstances(id string, instances []string) {
	if len(instances) == 0 || !e.s.HasStaticMembers(id) {
		return
	}

	var leaving []kmsg.LeaveGroupRequestMember
	for _, instance := range instances {
		leaving = append(leaving, kmsg.LeaveGroupRequestMember{InstanceID: &instance, Reason: new(MigrationReason)})
	}
	e.s.groups[id].machine().leave(e.s, leaving)
}

// RemoveAbsentMembers removes the static members of a KIP-848 group that have left for now, for a migration.
func (e Editor) RemoveAbsentMembers(id string) {
	g, isConsumer := e.s.groups[id].machine().(*consumerGroup)
	if !isConsumer {
		return
	}

	var absent []string
	for _, m := range g.sortedMembers() {
		if m.epoch == StaticLeaveEpoch {
			absent = append(absent, *m.instance)
		}
	}
	e.RemoveInstances(id, absent)
}
