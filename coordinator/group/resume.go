package group

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// Several clients rejoin their classic group when their sidecar has restarted, although nothing has changed.
//
// Unlike Kafka: that does not rebalance a Stable group.
//
//   - A member that still has its id gets its generation and assignment back. A leader computes an assignment as usual.
//     It is discarded. If it covers different partitions than the current one, a rebalance starts.
//   - kafka-go forgets its id, and so looks like a second consumer with the same client id. The old member may still be
//     reading, so the join waits for that member's session to expire, and then takes its place.
//
// The only evidence of a restart is the sidecar's start time, which every Session carries, so it survives a failover.
// A wrong clock can cause a rebalance or skip a needless one. It cannot give a partition two owners.

// startedUUIDVersion is the UUID version of a Session whose last six bytes are a start time.
const startedUUIDVersion = 8

// WithStart returns a random session id marked with the time at which its sidecar started.
func (id Session) WithStart(started time.Time) Session {
	id[6] = id[6]&0x0f | startedUUIDVersion<<4
	copy(id[10:], binary.BigEndian.AppendUint64(nil, uint64(started.UnixMilli()))[2:])
	return id
}

// started returns when the session's sidecar started, in Unix milliseconds, or 0 if its version predates WithStart.
func (id Session) started() int64 {
	if id[6]>>4 != startedUUIDVersion {
		return 0
	}
	return int64(binary.BigEndian.Uint64(id[8:]) & (1<<48 - 1))
}

// successor is a new member whose join waits for the session of an old one to expire.
type successor struct {
	*member
	call parkedRequest
}

// hasPlainAssignment reports whether a group is Stable, and its assignment consists only of partitions.
func (c *classicGroup) hasPlainAssignment() bool {
	return c.state == stable && c.protocolTypeName() == consumerType &&
		slices.Contains(builtinAssignors, c.protocolName())
}

// unchangedSinceRestart reports whether the group's state last changed before the request's sidecar started.
func (c *classicGroup) unchangedSinceRestart(s *State) bool {
	return s.in.Client.Session.started() > max(c.stateTimestamp, 0)
}

// mayResume reports whether a join follows a restart of its sidecar and changes nothing about m.
func (s *State) mayResume(c *classicGroup, m *member, j *joinRequest) bool {
	started := j.client.Session.started()
	restartIsRecent := s.now.Sub(time.UnixMilli(started)).Abs() <= m.sessionTimeout
	if !restartIsRecent || !c.unchangedSinceRestart(s) {
		return false
	}

	wantsRebalance := started == m.noResumeFor || quirks.ForcesRebalance(stringOrEmpty(j.Reason))
	if wantsRebalance {
		return false
	}

	sameTimeouts := m.sessionTimeout == j.sessionTimeout && m.rebalanceTimeout == j.rebalanceTimeout
	sameAssignors := slices.EqualFunc(m.protocols, j.protocols, func(a, b protocol) bool { return a.name == b.name })
	if !sameTimeouts || !sameAssignors || !c.hasSameSubscription(m, j.protocols) {
		return false
	}

	afterJoin := &member{protocols: j.protocols, assignment: m.assignment}
	return !afterJoin.isRevoking() && s.mayKeepPlace(c, m)
}

// mayKeepPlace reports whether the member's assignment is final, and the group can do without a rebalance.
func (s *State) mayKeepPlace(c *classicGroup, m *member) bool {
	isFinal := c.hasPlainAssignment() && !m.isRevoking() && !s.controls[c.group.id].isBusy()
	if !isFinal {
		return false
	}

	// The leader's response must have the metadata of all members.
	return c.leader != m.id || !c.hasUnknownMetadata()
}

// changesPartitions reports whether the assignment of a leader that has resumed covers different partitions than the
// current one, for example because some were added while it was disconnected.
func (s *State) changesPartitions(c *classicGroup, req *kmsg.SyncGroupRequest) bool {
	if c.leader != req.MemberID || len(req.GroupAssignment) == 0 || !c.unchangedSinceRestart(s) ||
		!c.hasPlainAssignment() {
		return false
	}

	control := s.controls[c.group.id]
	current := map[Partition]bool{}
	proposed := map[Partition]bool{}
	add := func(set map[Partition]bool, assignment []byte) {
		for _, t := range Assignment(assignment) {
			for _, index := range t.Partitions {
				if p := (Partition{t.Topic, index}); control == nil || !control.withholds(p) {
					set[p] = true
				}
			}
		}
	}

	for _, m := range c.members {
		add(current, m.assignment)
	}

	for _, a := range req.GroupAssignment {
		add(proposed, a.MemberAssignment)
	}
	return !maps.Equal(current, proposed)
}

// awaitPredecessor looks for a member of the same client that has been silent since the sidecar restarted. If there is
// one, it parks the join of m until that member expires, and returns true.
// Clients that use KIP-394 keep their ids, so they never wait.
func (s *State) awaitPredecessor(c *classicGroup, m *member, j *joinRequest) bool {
	if j.MemberID != "" || j.InstanceID != nil || !c.unchangedSinceRestart(s) {
		return false
	}

	for _, old := range c.members {
		isCandidate := old.successor == nil && s.isSameClient(&old.identity) && old.isSilentSinceRestart(j.client)
		expiresInTime := !old.sessionTimer.at.After(s.now.Add(j.rebalanceTimeout))
		if isCandidate && expiresInTime && s.mayResume(c, old, j) {
			m.recordRequest(s)
			old.successor = &successor{m, j.call}
			return true
		}
	}
	return false
}

// isSilentSinceRestart reports whether a member's last request came through the client's sidecar before that restarted.
// A member that has not been heard from since the failover also counts as silent.
func (p *connectionHistory) isSilentSinceRestart(client *Client) bool {
	if len(p.connections) == 0 {
		return true
	}

	last := p.connections[len(p.connections)-1]
	return p.sender.via == client.Via && last.session.started() != client.Session.started()
}

// promoteSuccessor gives the place of an expired member to its successor, and reports whether it could.
func (s *State) promoteSuccessor(c *classicGroup, old *member) bool {
	next := old.successor
	if next == nil || !s.mayKeepPlace(c, old) || !c.fitsInPlace(next.member, old) {
		return false
	}
	old.successor = nil
	s.takePlace(c, old, next.member, next.call)
	return true
}

// dismissSuccessor makes the member's successor, if it has one, join again as an ordinary new member.
func (s *State) dismissSuccessor(m *member) {
	if next := m.successor; next != nil {
		m.successor = nil
		s.failJoin(next.call, "", errRebalance)
	}
}
