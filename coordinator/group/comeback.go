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

// presence is where a member was heard from in this activation.
type presence struct {
	via         string // the sidecar, as in Client
	connections []heardOn
}

type heardOn struct {
	session Session
	at      time.Time
}

// hear notes that the request of this Step is the member's.
func (p *presence) hear(s *State) {
	c := &s.in.Client
	p.via = c.Via
	p.connections = slices.DeleteFunc(p.connections, func(on heardOn) bool { return on.session == c.Session })
	if len(p.connections) == maxConnections {
		p.connections = slices.Delete(p.connections, 0, 1)
	}
	p.connections = append(p.connections, heardOn{c.Session, s.now})
}

// hasGone says that a member came through the sidecar of this Step's request, and that its client has closed all connections that it
// has used within that time. Older ones may have been closed by the sidecar, which is not reported.
func (s *State) hasGone(p *presence, within time.Duration) bool {
	if len(p.connections) == 0 || p.via != s.in.Client.Via {
		return false
	}
	last := p.connections[len(p.connections)-1].at
	return !slices.ContainsFunc(p.connections, func(on heardOn) bool {
		return last.Sub(on.at) <= within && !s.closed.newer[on.session] && !s.closed.older[on.session]
	})
}

// isSameClient says that a dynamic member has the client id and host of this Step's request.
func (s *State) isSameClient(who *identity) bool {
	return who.instance == nil && who.clientID == s.in.Client.ID && who.clientHost == s.in.Client.Host
}

// placeFor gives the member whose place a new one takes; nil: there is none.
func (n *consumerGroup) placeFor(s *State, p *profile) (place *consumerMember) {
	if len(s.closed.newer) == 0 {
		return nil
	}
	for _, m := range n.byID {
		if s.isSameClient(&m.identity) && m.subscription.key == p.subscription.key && s.hasGone(&m.presence, n.sessionTimeoutOf(s, m)) && (place == nil || m.id < place.id) {
			place = m
		}
	}
	return place
}

// placeFor is the same in a classic group.
func (c *classic) placeFor(s *State, j *joining) *member {
	if len(s.closed.newer) == 0 || j.InstanceID != nil {
		return nil
	}
	for _, m := range c.members {
		if s.isSameClient(&m.identity) && s.hasGone(&m.presence, m.sessionTimeout) && c.subscribesAlike(m, j.protocols) {
			return m
		}
	}
	return nil
}

// subscribesAlike ignores what a consumer says of its generation and partitions.
func (c *classic) subscribesAlike(m *member, protocols []protocol) bool {
	if c.typeName() != consumerType {
		return m.matches(protocols)
	}
	return slices.Equal(topicsOf(m.protocols), topicsOf(protocols)) && slices.ContainsFunc(protocols, func(p protocol) bool { return m.metadata(p.name) != nil })
}

// isGivingUp says that a cooperative consumer joined with partitions that its assignment lacks. They get an owner only when it joins again.
func (m *member) isGivingUp() bool {
	owned := ownedBy(m.protocols)
	for _, t := range Assignment(m.assignment) {
		for _, p := range t.Partitions {
			delete(owned, ownedPartition{t.Topic, p})
		}
	}
	return len(owned) > 0
}

// comeBack lets a new member of a classic group take the place of one that has gone, and says whether its join is answered. Only a
// follower of a stable group simply gets its partitions: a leader must see all subscriptions, other assignors may have given more
// than partitions, and those that the old member was giving up need a rebalance. Else that is removed, and the new one joins as any does.
func (s *State) comeBack(c *classic, id string, j *joining) (answered bool) {
	old := c.placeFor(s, j)
	if old == nil {
		return false
	}
	m := &member{identity: identity{id, nil, old.clientID, old.clientHost}, protocols: j.protocols}
	inPlace := c.state == stable && c.leader != old.id && slices.Contains(plainAssignors, c.protocolName()) && m.metadata(c.protocolName()) != nil &&
		len(id) <= len(old.id) && c.shortage(m, old) == nil && !old.isGivingUp()
	if !inPlace {
		c.because(s, CameBack, &old.identity, 0, nil)
		s.removeMember(c, old)
		return false
	}
	m.rebalanceTimeout, m.sessionTimeout, m.assignment, m.seat, m.polled = j.rebalance, j.session, old.assignment, old.seat, s.now
	if j.MemberID == "" {
		m.origin = j.origin()
	}
	s.dropPending(c, id)
	s.timers.cancel(&old.session)
	c.replace(old, m)
	s.resetSession(m)
	m.hear(s)
	s.putRound(c)
	key, value := c.record()
	s.put(c.group.partition, key, value)
	s.answerJoin(j.call, s.joined(c, m, j.Version))
	return true
}
