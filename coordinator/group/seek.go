package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A seek withholds its partitions until every member has dropped its position in them. Then it writes the offsets and
// has the partitions assigned again, so that their new owners fetch the offsets.
//
// One rebalance is not enough: several clients keep their position if they get a partition back. A KIP-848 member
// reports what it has revoked. A classic member does not, so one that may own a withheld partition counts as a
// "holder" until it has left, or
//
//   - no longer lists the partition as owned in its joins (cooperative rebalancing), or
//   - has received an assignment without it and then sent a heartbeat. The SyncGroup alone proves nothing, because
//     kafka-python may discard the response and rejoin.
//
// A classic group rebalances until a join phase ends without holders. That usually takes two rounds.

const (
	maxRevocationRounds = 4 // after these, and after the deadline, holders are removed even though they respond
	maxRemovedMembers   = 20

	abandonSeekAfter = time.Hour        // an unfinished seek, as after a rollback and another upgrade
	reportSeekFor    = 10 * time.Minute // how long a finished seek stays visible

	lateReason = "it did not revoke its partitions in time for a seek"
)

// SeekPhase is how far a seek has come in one partition. The values are stable.
type SeekPhase string

// The phases of a seek. It passes through the first four in order.
const (
	Withheld  SeekPhase = "releasing" // the partition is withheld until no member has it
	Written   SeekPhase = "written"   // the offset is stored
	Fetched   SeekPhase = "fetched"   // the partition's owner has fetched it
	Committed SeekPhase = "committed" // and has then committed a higher one

	Ignored  SeekPhase = "ignored"  // the owner has continued from its old position, and its commits count again
	Replaced SeekPhase = "replaced" // a client outside the group has committed another offset
)

// Seek is the progress of a seek in one partition.
type Seek struct {
	Target
	TopicID []byte    `json:"topic_id,omitempty"`
	Command string    `json:"command"` // its Command.ID
	Phase   SeekPhase `json:"phase"`
	From    int64     `json:"from"`     // the offset that it replaces; -1 if there is none
	Since   int64     `json:"since_ms"` // Unix milliseconds when it was last requested, written or fetched
	// Deferred is a commit that was acknowledged but is not stored yet, because it may be stale; or 0.
	Deferred int64 `json:"deferred,omitempty"`
	// Reader is a checksum of the id of the member that has last fetched the offset, while the guard lasts.
	Reader uint32 `json:"reader,omitempty"`

	guard // seek_guard.go
}

// revocation is the state of waiting for members to revoke partitions. It starts again after a failover.
type revocation struct {
	holders   map[string]holderState // by member id; only members that use the classic protocol
	startedAt time.Time
	rounds    int
}

type holderState uint8

const (
	holding   holderState = iota // nothing shows that it has dropped its position
	reporting                    // its last join listed the partition as owned
	notified                     // it was sent an assignment without the partition
)

func (s *State) newSeeks(g *group, cmd *Command, topics Topics) (seeks []Seek) {
	for _, t := range cmd.Targets {
		seek := Seek{Target: t, Command: cmd.ID, Phase: Withheld, From: -1, Since: s.now.UnixMilli()}
		if o, ok := s.Offset(g.id, t.partition(), topics); ok && !o.Replaced {
			seek.From = o.Offset
		}
		if id, _, _ := topics.Topic(t.Topic); id != [16]byte{} {
			seek.TopicID = id[:]
		}
		seeks = append(seeks, seek)
	}
	return seeks
}

// withSeeks returns the seeks sorted by partition. In each, the last of the newer ones replaces the others.
func withSeeks(older, newer []Seek) []Seek {
	all := map[Partition]Seek{}
	for _, seek := range older {
		all[seek.partition()] = seek
	}
	for _, seek := range newer {
		if old := all[seek.partition()]; old.Deferred != 0 { // the members may be that far
			seek.From, seek.Deferred = old.Deferred, old.Deferred
		}
		all[seek.partition()] = seek
	}
	return slices.SortedFunc(maps.Values(all), func(a, b Seek) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

func (c *control) isRevoking() bool {
	return slices.ContainsFunc(c.Seeks, func(seek Seek) bool { return seek.Phase == Withheld })
}

// revokes reports whether a seek waits for a partition to be revoked.
func (c *control) revokes(p Partition) bool {
	seek := c.seekOf[p]
	return seek != nil && seek.Phase == Withheld
}

// startRevocation finds the holders. If no member can have a position, it writes the offsets at once. After a failover it
// is not known which assignments the members have received, so all are holders.
func (c *control) startRevocation(s *State, afterFailover bool) {
	unsettled := afterFailover || c.Reassign || len(c.holders) > 0
	c.revocation = revocation{holders: map[string]holderState{}, startedAt: s.now}
	switch g := c.group.machine().(type) {
	case *classicGroup:
		for _, m := range g.members {
			known := !unsettled && g.state == stable && !m.awaitsSync
			if !known || c.mayOwn(m.id, c.revokes) || reportsOwned(m.protocols, c.revokes) {
				c.holders[m.id] = holding
			}
		}
		if len(c.holders) == 0 {
			c.writeAll(s)
			c.Reassign = unsettled
			return
		}
	case *consumerGroup:
		for id, m := range g.byID {
			if m.isClassic() && (unsettled || c.mayOwn(id, c.revokes)) {
				c.holders[id] = holding
			}
		}
	}
	c.Reassign = true
	c.markChanged(s)
}

// mayOwn reports whether a member's assignment, or what it has yet to revoke, has a partition that matches.
func (c *control) mayOwn(member string, matches func(Partition) bool) bool {
	switch g := c.group.machine().(type) {
	case *classicGroup:
		if m := g.byID[member]; m != nil {
			return slices.ContainsFunc(Assignment(m.assignment), func(t TopicPartitions) bool {
				return slices.ContainsFunc(t.Partitions, func(p int32) bool { return matches(Partition{t.Topic, p}) })
			})
		}
	case *consumerGroup:
		if m := g.byID[member]; m != nil {
			return slices.ContainsFunc(m.owned(), func(p assignedPartition) bool { return matches(g.named(p.id())) })
		}
	}
	return false
}

// reportsOwned reports whether a join lists a partition that matches as owned.
func reportsOwned(protocols []protocol, matches func(Partition) bool) bool {
	for p := range ownedPartitions(protocols) {
		if matches(p) {
			return true
		}
	}
	return false
}

// noteJoin updates a classic member's state from its join. c may be nil, as for noteSync and noteHeartbeat.
func (c *control) noteJoin(member string, protocols []protocol) {
	if c == nil || c.holders == nil {
		return
	}
	switch state, holds := c.holders[member]; {
	case reportsOwned(protocols, c.revokes):
		c.holders[member] = reporting
	case state == reporting:
		delete(c.holders, member)
	case holds:
		c.holders[member] = holding
	}
}

// noteSync records that a classic member was sent its assignment.
func (c *control) noteSync(member string) {
	if c == nil {
		return
	}
	if state, holds := c.holders[member]; holds && state == holding && !c.mayOwn(member, c.revokes) {
		c.holders[member] = notified
	}
}

// noteHeartbeat records a classic member's heartbeat in its current generation, and reports whether the member has
// thereby stopped being a holder.
func (c *control) noteHeartbeat(s *State, member string) bool {
	if c == nil || c.holders[member] != notified {
		return false
	}
	delete(c.holders, member)
	c.advance(s)
	return true
}

// advanceClassic starts the next rebalance of a classic group, once each member has its assignment from the last one.
func (c *control) advanceClassic(s *State, g *classicGroup) {
	switch {
	case g.state == empty:
		c.writeAll(s)
		c.reassigned(s)
	case g.state == stable && (c.Reassign || c.isRevoking() && !g.awaitsSync()):
		g.addCause(s, SeekOrPause, nil, 0, nil)
		s.prepareRebalance(g)
	}
}

// endJoinPhase writes the offsets if a classic group has no holders left. The assignment that follows then includes
// the partitions. c may be nil.
func (c *control) endJoinPhase(s *State, g *classicGroup) {
	if c == nil || !c.isRevoking() {
		return
	}
	c.rounds++
	overdue := c.rounds >= maxRevocationRounds && s.now.Sub(c.startedAt) >= c.deadline()
	for _, m := range slices.Clone(g.members) {
		if m.join.call != 0 {
			c.noteJoin(m.id, m.protocols)
		}
		if _, holds := c.holders[m.id]; holds && overdue {
			c.noteRemoved(s, &m.identity)
			g.addCause(s, Left, &m.identity, 0, new(lateReason))
			s.removeMember(g, m)
		}
	}
	maps.DeleteFunc(c.holders, func(id string, _ holderState) bool { return g.byID[id] == nil })
	if len(c.holders) == 0 {
		c.writeAll(s)
	}
}

// writeRevoked writes the offsets of the partitions that no member of a KIP-848 group has.
func (c *control) writeRevoked(s *State, g *consumerGroup) {
	maps.DeleteFunc(c.holders, func(id string, _ holderState) bool { return g.byID[id] == nil })
	if len(c.holders) > 0 || c.isLarge() && s.in.Request != nil { // the next tick writes them together
		return
	}
	c.write(s, func(p Partition) bool {
		t := g.topics.byName[p.Topic]
		return t == nil || g.owners[partitionID{t.id, p.Index}] == nil
	})
}

func (c *control) writeAll(s *State) { c.write(s, func(Partition) bool { return true }) }

// write stores the offsets of the revoked partitions, and adds the offsets that they replace to the group's events.
func (c *control) write(s *State, revoked func(Partition) bool) {
	var written []*Seek
	for i := range c.Seeks {
		seek := &c.Seeks[i]
		if seek.Phase != Withheld || !revoked(seek.partition()) {
			continue
		}
		// Keep From if the new offset is already stored: a failover may have lost only the control record.
		if o, ok := c.stored(s, seek); ok && o.offset != seek.Offset && seek.Deferred == 0 {
			seek.From = o.offset
		}
		s.storeOffset(c.group.id, seek.partition(), seek.incarnation(s), seek.Offset, seek.Metadata)
		seek.Phase, seek.Since, seek.Deferred = Written, s.now.UnixMilli(), 0
		c.Reassign = c.Reassign || !c.Pauses.Has(seek.partition())
		written = append(written, seek)
	}
	if len(written) > 0 {
		s.addMoves(c.group.id, written)
		c.markChanged(s)
	}
	if !c.isRevoking() {
		c.holders = nil
	}
}

// incarnation identifies the topic as it was when the seek was requested, so that the offset does not apply to a
// recreated topic.
func (seek *Seek) incarnation(s *State) incarnation {
	var id [16]byte
	copy(id[:], seek.TopicID)
	return s.incarnation(seek.Topic, id)
}

// stored returns the group's offset in the partition of a seek.
func (c *control) stored(s *State, seek *Seek) (committedOffset, bool) {
	o, ok := decodeOffset(s.Record(appendOffsetKey(nil, c.group.id, seek.Topic, seek.Partition)))
	return o, ok && !seek.incarnation(s).replaces(&o, seek.Partition)
}

// storeOffset commits an offset that the sidecars have chosen. It has no leader epoch, which would make a consumer
// check its log for truncation.
func (s *State) storeOffset(id string, p Partition, topic incarnation, offset int64, metadata string) {
	o := committedOffset{offset: offset, leaderEpoch: -1, metadata: []byte(metadata), expiresAt: -1}
	o.committedAt, o.idConfirmedAt = s.now.UnixMilli(), s.now.UnixMilli()
	topic.stamp(&o, p.Index)
	s.put(s.partitionOf(id), appendOffsetKey(nil, id, p.Topic, p.Index), o.encode())
}

// removeLateMembers removes the members that have kept a seek waiting for its deadline. In a classic group the deadline
// applies to each phase of a rebalance, and to any member, because one that does not rejoin holds up all others.
func (c *control) removeLateMembers(s *State) {
	if !c.isRevoking() || s.now.Sub(c.startedAt) < c.deadline() {
		return
	}
	isLate := func(member string) bool { return c.isLate(s, member) }
	for _, who := range c.removeMembers(s, lateReason, isLate) {
		c.noteRemoved(s, who)
	}
}

// removeMembers removes the members that match, including static ones, and returns them.
func (c *control) removeMembers(s *State, reason string, matches func(member string) bool) (removed []*identity) {
	var leaving []kmsg.LeaveGroupRequestMember
	for m := range c.group.machine().eachMember() {
		if matches(m.id) {
			removed = append(removed, m.identity)
			leaving = append(leaving, kmsg.LeaveGroupRequestMember{MemberID: m.id, InstanceID: m.instance, Reason: &reason})
		}
	}
	if len(leaving) > 0 {
		c.group.machine().leave(s, leaving)
	}
	return removed
}

func (c *control) isLate(s *State, member string) bool {
	g, classic := c.group.machine().(*classicGroup)
	if !classic {
		_, holds := c.holders[member]
		return holds || c.mayOwn(member, c.revokes)
	}
	return g.timeInState(s) >= c.deadline() && g.waitsFor(member)
}

func (c *control) noteRemoved(s *State, who *identity) {
	if len(c.Removed) < maxRemovedMembers {
		name := who.name()
		for _, text := range []*string{&name.ID, &name.Instance, &name.Client} {
			*text = displayName(*text) // each may have 32 KiB
		}
		c.Removed = append(c.Removed, name)
		c.markChanged(s)
	}
}

// dropOldSeeks forgets finished and abandoned seeks. A Written seek waits for a consumer indefinitely.
func (c *control) dropOldSeeks(s *State) {
	n := len(c.Seeks)
	c.Seeks = slices.DeleteFunc(c.Seeks, func(seek Seek) bool {
		age := s.now.Sub(time.UnixMilli(seek.Since))
		if seek.Phase == Withheld {
			c.Reassign = c.Reassign || age >= abandonSeekAfter
			return age >= abandonSeekAfter
		}
		return seek.Phase != Written && seek.Deferred == 0 && age >= reportSeekFor
	})
	if len(c.Seeks) < n {
		c.start(s)
		c.markChanged(s)
	}
}
