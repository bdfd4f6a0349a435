package group

import (
	"slices"
	"time"
)

// A consumer that is killed and started again would leave its group standing until its old session ends. So a new member takes the
// place of one that came through the same sidecar with the same client id and subscription, and whose connections its client has closed.
//
// Unlike Kafka: there only static members have a place to come back to. A closed connection alone still removes nobody.

const (
	maxClosed      = 1 << 13 // connections remembered as closed: at least this many, at most twice as many
	maxConnections = 4       // of a member
)

// closedSessions are the connections of members that their clients have closed, in this activation.
type closedSessions struct{ newer, older map[Session]bool }

// Closed notes that a client has gone, and with it a connection on which it was a member.
func (s *State) Closed(id Session) {
	if c := &s.closed; len(c.newer) >= maxClosed || c.newer == nil {
		c.newer, c.older = map[Session]bool{}, c.newer
	}
	s.closed.newer[id] = true
}

// connectionHistory is where a member was heard from in this activation.
type connectionHistory struct {
	via         string // the sidecar, as in Client
	connections []connectionUse
}

type connectionUse struct {
	session Session
	at      time.Time
}

// recordRequest notes that the request of this Step is the member's.
func (p *connectionHistory) recordRequest(s *State) {
	c := &s.in.Client
	p.via = c.Via
	p.connections = slices.DeleteFunc(p.connections, func(on connectionUse) bool { return on.session == c.Session })
	if len(p.connections) == maxConnections {
		p.connections = slices.Delete(p.connections, 0, 1)
	}
	p.connections = append(p.connections, connectionUse{c.Session, s.now})
}

// hasDisconnected says that a member came through the sidecar of this Step's request, and that its client has closed all connections that it
// has used within that time. Older ones may have been closed by the sidecar, which is not reported.
func (s *State) hasDisconnected(p *connectionHistory, within time.Duration) bool {
	if len(p.connections) == 0 || p.via != s.in.Client.Via {
		return false
	}
	last := p.connections[len(p.connections)-1].at
	return !slices.ContainsFunc(p.connections, func(on connectionUse) bool {
		return last.Sub(on.at) <= within && !s.closed.newer[on.session] && !s.closed.older[on.session]
	})
}

// isSameClient says that a dynamic member has the client id and host of this Step's request.
func (s *State) isSameClient(who *identity) bool {
	return who.instance == nil && who.clientID == s.in.Client.ID && who.clientHost == s.in.Client.Host
}

// findPredecessor gives the member whose place a new one takes; nil: there is none.
func (n *consumerGroup) findPredecessor(s *State, p *profile) (place *consumerMember) {
	if len(s.closed.newer) == 0 {
		return nil
	}
	for _, m := range n.byID {
		if s.isSameClient(&m.identity) && m.subscription.key == p.subscription.key && s.hasDisconnected(&m.connectionHistory, n.sessionTimeoutOf(s, m)) && (place == nil || m.id < place.id) {
			place = m
		}
	}
	return place
}

// findPredecessor is the same in a classic group.
func (c *classicGroup) findPredecessor(s *State, j *joinRequest) *member {
	if len(s.closed.newer) == 0 || j.InstanceID != nil {
		return nil
	}
	for _, m := range c.members {
		if s.isSameClient(&m.identity) && s.hasDisconnected(&m.connectionHistory, m.sessionTimeout) && c.hasSameSubscription(m, j.protocols) {
			return m
		}
	}
	return nil
}

// hasSameSubscription ignores what a consumer says of its generation and partitions.
func (c *classicGroup) hasSameSubscription(m *member, protocols []protocol) bool {
	if c.protocolTypeName() != consumerType {
		return m.matches(protocols)
	}
	return slices.Equal(sortedTopics(m.protocols), sortedTopics(protocols)) && slices.ContainsFunc(protocols, func(p protocol) bool { return m.metadata(p.name) != nil })
}

// isRevoking says that a cooperative consumer joined with partitions that its assignment lacks. They get an owner only when it joins again.
func (m *member) isRevoking() bool {
	owned := ownedPartitions(m.protocols)
	for _, t := range Assignment(m.assignment) {
		for _, p := range t.Partitions {
			delete(owned, ownedPartition{t.Topic, p})
		}
	}
	return len(owned) > 0
}

// replaceRestarted lets a new member of a classic group take the place of one that has gone, and says whether its join is answered. Only a
// follower of a stable group simply gets its partitions: a leader must see all subscriptions, other assignors may have given more
// than partitions, and those that the old member was giving up need a rebalance. Else that is removed, and the new one joins as any does.
func (s *State) replaceRestarted(c *classicGroup, id string, j *joinRequest) (answered bool) {
	old := c.findPredecessor(s, j)
	if old == nil {
		return false
	}
	m := &member{identity: identity{id, nil, old.clientID, old.clientHost}, protocols: j.protocols}
	inPlace := c.state == stable && c.leader != old.id && slices.Contains(builtinAssignors, c.protocolName()) && m.metadata(c.protocolName()) != nil &&
		len(id) <= len(old.id) && c.exceededLimit(m, old) == nil && !old.isRevoking()
	if !inPlace {
		c.addCause(s, CameBack, &old.identity, 0, nil)
		s.removeMember(c, old)
		return false
	}
	m.rebalanceTimeout, m.sessionTimeout, m.assignment, m.slot, m.polled = j.rebalance, j.session, old.assignment, old.slot, s.now
	if j.MemberID == "" {
		m.origin = j.origin()
	}
	s.dropPending(c, id)
	s.timers.cancel(&old.session)
	c.replace(old, m)
	s.resetSession(m)
	m.recordRequest(s)
	s.putRound(c)
	key, value := c.record()
	s.put(c.group.partition, key, value)
	s.respondJoin(j.call, s.joinResponse(c, m, j.Version))
	return true
}
