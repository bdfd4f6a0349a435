package group

import (
	"slices"
	"time"
)

// A consumer that is killed and restarted would stall its group until its old session expires. To avoid that, a new
// member replaces an existing one if both use the same sidecar, client id and subscription, and the old member's client
// has closed its connections.
//
// Unlike Kafka: dynamic members can be replaced, not only static ones. As in Kafka, a closed connection alone never
// removes a member.

const (
	maxClosedSessions = 1 << 13 // between this and twice this many closed connections are remembered
	maxConnections    = 4       // connections tracked per member
)

// closedSessions is the set of member connections that clients have closed since activation.
type closedSessions struct{ newer, older map[Session]bool }

func (c closedSessions) has(id Session) bool { return c.newer[id] || c.older[id] }

// SessionClosed records that a client has closed a connection that it used as a group member.
func (s *State) SessionClosed(id Session) {
	if c := &s.closedSessions; len(c.newer) >= maxClosedSessions || c.newer == nil {
		c.older = c.newer
		c.newer = map[Session]bool{}
	}
	s.closedSessions.newer[id] = true
}

// connectionHistory tracks the connections that a member has used since activation.
type connectionHistory struct {
	sender      sender // of the last request; differs from identity once a static member has restarted elsewhere
	connections []connectionUse
	release     memberRelease
	isReported  bool // a sidecar has listed the member as its own (see State.ExtendSessions)
}

// sender identifies where a request came from: the client id, the client's host and the sidecar that received it.
type sender struct{ clientID, host, via string }

func senderOf(c *Client) sender { return sender{c.ID, c.Host, c.Via} }

type connectionUse struct {
	session Session
	at      time.Time
}

// recordRequest records that the member sent the request of the current Step.
func (p *connectionHistory) recordRequest(s *State) {
	c := &s.in.Client
	p.sender = senderOf(c)
	p.release.note(s)
	p.connections = slices.DeleteFunc(p.connections, func(use connectionUse) bool { return use.session == c.Session })
	if len(p.connections) == maxConnections {
		p.connections = slices.Delete(p.connections, 0, 1)
	}
	p.connections = append(p.connections, connectionUse{c.Session, s.now})
}

// hasDisconnected is hasClosedAll for a member that used the same sidecar as the current request.
func (s *State) hasDisconnected(p *connectionHistory, within time.Duration) bool {
	return p.sender.via == s.in.Client.Via && s.hasClosedAll(p, within)
}

// hasClosedAll reports whether a member's client has closed every connection that it used within the given time of its
// last request. Older connections are ignored, because the sidecar may have closed them, which is not reported.
func (s *State) hasClosedAll(p *connectionHistory, within time.Duration) bool {
	if len(p.connections) == 0 {
		return false
	}
	last := p.connections[len(p.connections)-1].at
	return !slices.ContainsFunc(p.connections, func(use connectionUse) bool {
		return last.Sub(use.at) <= within && !s.closedSessions.has(use.session)
	})
}

// hasMoved reports whether a sidecar takes a member's application for exited, although it now uses another sidecar.
func (s *State) hasMoved(p *connectionHistory, kind leaveKind) bool {
	return kind == leaveAfterExit && len(p.connections) > 0 && p.sender.via != s.in.Client.Via
}

// isSameClient reports whether a member is dynamic and has the same client id and host as the current request.
func (s *State) isSameClient(who *identity) bool {
	return who.instance == nil && who.clientID == s.in.Client.ID && who.clientHost == s.in.Client.Host
}

// findPredecessor returns the disconnected member that a new member replaces, or nil.
func (g *consumerGroup) findPredecessor(s *State, p *profile) (predecessor *consumerMember) {
	if len(s.closedSessions.newer) == 0 {
		return nil
	}

	for _, m := range g.byID {
		if !s.isSameClient(&m.identity) || m.subscription.key != p.subscription.key {
			continue
		}
		disconnected := s.hasDisconnected(&m.connectionHistory, g.sessionTimeoutOf(s, m))
		if disconnected && (predecessor == nil || m.id < predecessor.id) {
			predecessor = m
		}
	}
	return predecessor
}

// findPredecessor returns the disconnected member that a new member replaces, or nil.
func (c *classicGroup) findPredecessor(s *State, j *joinRequest) *member {
	if len(s.closedSessions.newer) == 0 || j.InstanceID != nil {
		return nil
	}

	for _, m := range c.members {
		if s.isSameClient(&m.identity) && s.hasDisconnected(&m.connectionHistory, m.sessionTimeout) &&
			c.hasSameSubscription(m, j.protocols) {
			return m
		}
	}
	return nil
}

// hasSameSubscription reports whether the protocols match the member's, ignoring a consumer's generation and owned
// partitions.
func (c *classicGroup) hasSameSubscription(m *member, protocols []protocol) bool {
	if c.protocolTypeName() != consumerType {
		return m.matches(protocols)
	}
	supported := func(p protocol) bool { return m.metadata(p.name) != nil }
	return slices.Equal(sortedTopics(m.protocols), sortedTopics(protocols)) && slices.ContainsFunc(protocols, supported)
}

// isRevoking reports whether a cooperative consumer joined with partitions that are not in its assignment. Those
// partitions get a new owner only after it rejoins.
func (m *member) isRevoking() bool {
	owned := ownedPartitions(m.protocols)
	for _, t := range Assignment(m.assignment) {
		for _, p := range t.Partitions {
			delete(owned, Partition{t.Topic, p})
		}
	}
	return len(owned) > 0
}

// replaceRestarted lets a new member of a classic group replace its disconnected predecessor, and reports whether it
// responded to the join.
//
// Only a follower in a Stable group inherits the assignment directly: a leader must see all subscriptions, a custom
// assignor may assign more than partitions, and partitions that were being revoked need a rebalance. In those cases the
// predecessor is removed, and the caller must start a rebalance by adding the new member.
func (s *State) replaceRestarted(c *classicGroup, old, m *member, join parkedRequest) (answered bool) {
	stableFollower := c.state == stable && c.leader != old.id
	usesBuiltinAssignor := slices.Contains(builtinAssignors, c.protocolName()) && m.metadata(c.protocolName()) != nil
	inPlace := stableFollower && usesBuiltinAssignor && c.fitsInPlace(m, old) && !old.isRevoking()
	if !inPlace {
		c.addCause(s, MemberRestarted, &old.identity, 0, nil)
		c.noteDeparture(s, old.id, old.assignment, leaveKindOf(nil))
		s.removeMember(c, old)
		return false
	}

	s.dropPending(c, m.id)
	m.recordRequest(s)
	s.takePlace(c, old, m, join)
	return true
}

// fitsInPlace reports whether the group's records have space for m in place of old.
func (c *classicGroup) fitsInPlace(m, old *member) bool {
	return len(m.id) <= len(old.id) && c.exceededLimit(m, old) == nil
}

// takePlace gives m the assignment of old, which it replaces in a Stable group, and responds to its join.
func (s *State) takePlace(c *classicGroup, old, m *member, join parkedRequest) {
	m.assignment = old.assignment
	m.slot = old.slot
	m.lastPoll = s.now
	s.dismissSuccessor(old)
	s.timers.cancel(&old.sessionTimer)
	c.replace(old, m)
	c.noteReplacement(s, &old.identity, &m.identity, old.assignment)
	s.checkReleases(c.group.id)
	s.resetSession(m)
	s.putRound(c)
	s.putGroupRecord(c.group, keyGroup, c.encode())
	s.respond(join.call, s.joinResponse(c, m, join.version))
}
