package group

import "time"

// minJoinPhase is the shortest join phase that nobody has joined.
//
// Unlike Kafka: there a group of static members whose rebalance timeout is 0 completes its join phase again and again,
// as fast as its timer can, until their sessions have ended.
const minJoinPhase = time.Second

// resetSession gives a member its session timeout from now.
func (s *State) resetSession(m *member) { s.timers.arm(&m.session, s.now, m.sessionTimeout) }

// rebalanceOrComplete begins a rebalance, or continues the current one.
func (s *State) rebalanceOrComplete(c *classicGroup) {
	if c.state == preparingRebalance {
		s.maybeCompleteJoin(c)
		return
	}
	s.prepareRebalance(c)
}

// prepareRebalance begins the join phase.
func (s *State) prepareRebalance(c *classicGroup) {
	if c.state == completingRebalance {
		for _, m := range c.members {
			m.assignment = nil
			if s.completeParkedSync(m, syncError(m.sync.version, errRebalance)) {
				s.resetSession(m)
			}
		}
	}
	s.timers.cancel(&c.syncPhase)
	for _, m := range c.members {
		m.awaitsSync = false
	}
	initial := c.state == empty
	c.transition(preparingRebalance, s.now)
	c.beginRebalance(s)
	if initial {
		// The group is new: time for others to join, so that it does not rebalance once for each (KIP-134).
		c.initial, c.delay = true, s.cfg.InitialRebalanceDelay
		c.remainingDelay = max(0, c.rebalanceTimeout()-c.delay)
		s.timers.arm(&c.joinPhase, s.now, c.delay)
		return
	}
	if c.allJoined() {
		s.completeJoin(c)
		return
	}
	c.initial = false
	s.timers.arm(&c.joinPhase, s.now, c.rebalanceTimeout())
}

// maybeCompleteJoin ends the join phase once all members have joined; an initial rebalance keeps its delay.
func (s *State) maybeCompleteJoin(c *classicGroup) {
	if c.state == preparingRebalance && c.previous != empty && c.allJoined() {
		s.completeJoin(c)
	}
}

// The phases of a rebalance, each with a deadline.
type (
	joinPhase struct{ *classicGroup }
	syncPhase struct{ *classicGroup }
)

// expire is the end of the initial delay, which new members may have prolonged, or of the rebalance timeout.
func (p joinPhase) expire(s *State) {
	c := p.classicGroup
	if next := min(s.cfg.InitialRebalanceDelay, c.remainingDelay); c.initial && c.newMemberAdded && next > 0 {
		c.newMemberAdded = false
		c.remainingDelay = max(0, c.remainingDelay-c.delay)
		c.delay = next
		s.timers.arm(&c.joinPhase, s.now, next)
		return
	}
	s.completeJoin(c)
}

// completeJoin ends the join phase: dynamic members that have not joined are removed, and the others make the
// next generation (completeClassicGroupJoin).
func (s *State) completeJoin(c *classicGroup) {
	s.timers.cancel(&c.joinPhase)
	for _, m := range append([]*member(nil), c.members...) {
		if m.join.call == 0 && m.instance == nil {
			c.addCause(s, NotRejoined, &m.identity, m.rebalanceTimeout, nil)
			s.removeMember(c, m)
		}
	}
	if !c.electLeader() && len(c.members) > 0 {
		// Nobody has joined. Session timeouts will show which members are gone.
		c.initial = false
		s.timers.arm(&c.joinPhase, s.now, max(c.rebalanceTimeout(), minJoinPhase))
		return
	}
	c.generation++
	s.recordJoinPhaseEnd(c)
	c.initial, c.newMemberAdded = false, false
	c.departed = nil
	for _, m := range c.members {
		m.awaitsSync = false
	}
	if len(c.members) == 0 {
		c.protocol, c.leader = nil, ""
		c.subscribed = c.subscribedTopics()
		c.transition(empty, s.now)
		key, value := c.record()
		s.put(c.group.partition, key, value)
		s.deleteRecord(c.group, keyRound)
		s.deleteRecord(c.group, keyDeparted)
		c.endRebalance(s, Emptied)
		return
	}
	chosen := c.selectProtocol()
	c.protocol = &chosen
	c.subscribed = c.subscribedTopics()
	c.transition(completingRebalance, s.now)
	// Unlike Kafka: the round is replicated before members learn of it, so that it continues after a failover, and no
	// generation is ever given out twice.
	s.putRound(c)
	s.deleteRecord(c.group, keyDeparted) // the round makes it meaningless
	for _, m := range c.members {
		s.completeParkedJoin(c, m, s.joinResponse(c, m, m.join.version))
		s.resetSession(m)
		m.isNew, m.awaitsSync, m.polled = false, true, s.now
	}
	s.timers.arm(&c.syncPhase, s.now, c.rebalanceTimeout())
}

// flush records the members that have gone while the others are still asked to join again. Joins are sent again
// after a failover; nobody may then wait for members that have left or were silent.
//
// Unlike Kafka: there a member that has left is back after a failover, until its session times out.
func (c *classicGroup) flush(s *State) {
	c.departedDirty = false
	if c.state == preparingRebalance && c.group.runtime == &c.machineBase { // else the group is deleted
		s.putGroupRecord(c.group, keyDeparted, encodeDeparted(c))
	}
}

func (s *State) putRound(c *classicGroup) {
	c.assignSlots()
	s.putGroupRecord(c.group, keyRound, encodeRound(c))
}

// expire removes the members that have not synced in this generation (expirePendingSync).
func (p syncPhase) expire(s *State) {
	c := p.classicGroup
	if c.state != completingRebalance && c.state != stable {
		return
	}
	late := false
	for _, m := range append([]*member(nil), c.members...) {
		if m.awaitsSync {
			late = true
			c.addCause(s, NotSynced, &m.identity, c.rebalanceTimeout(), nil)
			s.removeMember(c, m)
		}
	}
	if late {
		s.prepareRebalance(c)
	}
}

// expire ends the session of a silent member. One that waits for an answer is alive, except a new one whose join
// has waited too long.
func (m *member) expire(s *State) {
	c := m.group
	if !m.isNew && (m.join.call != 0 || m.sync.call != 0) {
		return
	}
	why, timeout := SessionExpired, m.sessionTimeout
	if m.isNew {
		why, timeout = NewMemberGone, newMemberJoinTimeout
	}
	c.addCause(s, why, &m.identity, timeout, nil)
	s.removeMember(c, m)
	switch {
	case c.state == stable || c.state == completingRebalance:
		s.prepareRebalance(c)
	case c.state == preparingRebalance && c.allJoined():
		s.completeJoin(c)
	}
}

// expire forgets an unused member id. The rebalance may have waited only for it (KAFKA-7909).
func (p *pendingMember) expire(s *State) {
	c := p.group
	s.dropPending(c, p.id)
	if c.state == preparingRebalance && c.allJoined() {
		s.completeJoin(c)
	}
}

func (c *classicGroup) stop(s *State) {
	s.timers.cancel(&c.joinPhase)
	s.timers.cancel(&c.syncPhase)
	for _, m := range c.members {
		s.timers.cancel(&m.session)
	}
	for _, p := range c.pending {
		s.timers.cancel(&p.timer)
	}
}

// newMemberJoinTimeout limits the parked join of a new member, which cannot send heartbeats yet (KAFKA-7610;
// group.new.member.join.timeout.ms, fixed in Kafka too).
const newMemberJoinTimeout = 5 * time.Minute
