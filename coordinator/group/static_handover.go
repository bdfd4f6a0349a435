package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"
)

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

// GroupsWithStaticMembers returns the sorted ids of the groups for which HasStaticMembers is true.
func (s *State) GroupsWithStaticMembers() (ids []string) {
	for id := range s.groupsWithRecords {
		if s.HasStaticMembers(id) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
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

// ExpireDisconnectedInstances ends the sessions of the static members that have these instance ids, unless they are
// connected to a sidecar within the first seconds after the failover. After a restart of all sidecars, clients may take
// much longer to reconnect, so it does nothing.
func (s *State) ExpireDisconnectedInstances(id string, instances []string) {
	if len(instances) == 0 || s.reconnectBy.IsZero() {
		return
	}

	for _, m := range slices.Collect(s.memberSessions()) {
		isNamed := m.group == id && m.instance != nil && slices.Contains(instances, *m.instance)
		if isNamed && !s.isConnected(m) && m.at.After(s.reconnectBy) {
			s.timers.move(m.timer, s.reconnectBy)
		}
	}
}

// isConnected reports whether the connection of a member's last request is open. Until its first request in this
// activation, its sidecar's report counts.
func (s *State) isConnected(m memberSession) bool {
	if !m.wasHeard() {
		return m.history.isReported
	}
	return !s.closedSessions.has(m.history.connections[len(m.history.connections)-1].session)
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
