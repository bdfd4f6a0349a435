package group

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A process that has started after a seek has no old position, so its commits are true. A new member id does not show
// that: an evicted client rejoins, and commits its old batch. So a new member is a newcomer only if its connection is new,
// and no client that the group has lost may be coming back. A failover forgets the newcomers, which only makes the guard
// more cautious.

const (
	// maxFirstJoinOrdinal is the most requests that a new connection has carried by the join that adds its member. An
	// earlier member has needed at least four to join, get its assignment, fetch its offsets and leave.
	maxFirstJoinOrdinal = 4
	// rejoinTime is how long a client may wait before it rejoins on a new connection.
	rejoinTime = time.Minute
	// maxEvicted limits the evicted members that a group remembers.
	maxEvicted = 64
)

// noteEviction remembers a member whose session has expired, unless its process has closed its connections. librdkafka
// notices that by itself, and rejoins without being told.
func (b *machineBase) noteEviction(s *State, who *identity, history *connectionHistory) {
	if s.hasClosedAll(history, rejoinTime) {
		return
	}
	if len(b.evicted) == maxEvicted {
		b.evicted = slices.Delete(b.evicted, 0, 1)
	}
	b.evicted = append(b.evicted, who.clientID)
}

// noteNewMember records whether the member that the current request adds is a newcomer.
func (b *machineBase) noteNewMember(s *State, id string) {
	// Each evicted member can come back only once.
	evicted := slices.Index(b.evicted, s.in.Client.ID)
	if evicted >= 0 {
		b.evicted = slices.Delete(b.evicted, evicted, evicted+1)
	}

	c := s.controls[b.group.id]
	if c == nil || len(c.Seeks) == 0 {
		return
	}
	hasNewConnection := s.in.Client.Ordinal <= maxFirstJoinOrdinal
	mayBeEvicted := evicted >= 0 || s.now.Sub(c.rejectedMemberAt) < rejoinTime
	if hasNewConnection && !mayBeEvicted && !c.mayHaveOlderID(s, id) {
		c.newcomers[id] = true
	} else {
		delete(c.newcomers, id) // with KIP-848, a client keeps its id
	}
}

// mayHaveOlderID reports whether the sender of the current request may still be in the group from before the seek. After
// the restart of its sidecar, kafka-go joins as a new member.
func (c *control) mayHaveOlderID(s *State, id string) bool {
	for member, history := range c.group.connectionHistories() {
		isSuspect := member != id && !c.newcomers[member] && history.sender == senderOf(&s.in.Client)
		if isSuspect && !s.hasDisconnected(history, rejoinTime) {
			return true
		}
	}
	return false
}

// noteRejectedMember records if the response to the current request tells a client that it is no longer a member.
func (s *State) noteRejectedMember(req kmsg.Request) {
	isRejection := func(reply Reply) bool { return reply.Call == s.in.Call && isUnknownMember(reply.Response) }
	if id, _ := api.SingleGroup(req); s.controls[id] != nil && slices.ContainsFunc(s.effects.Replies, isRejection) {
		s.controls[id].rejectedMemberAt = s.now
	}
}

func isUnknownMember(resp kmsg.Response) bool {
	switch resp := resp.(type) {
	case *kmsg.HeartbeatResponse:
		return resp.ErrorCode == errUnknownMember
	case *kmsg.JoinGroupResponse:
		return resp.ErrorCode == errUnknownMember
	case *kmsg.SyncGroupResponse:
		return resp.ErrorCode == errUnknownMember
	case *kmsg.ConsumerGroupHeartbeatResponse:
		return resp.ErrorCode == errUnknownMember || resp.ErrorCode == errFencedEpoch
	}
	return false
}

// forgetDepartedNewcomers keeps the set from growing while a seek waits for a consumer.
func (c *control) forgetDepartedNewcomers() {
	if len(c.newcomers) == 0 {
		return
	}

	present := map[string]bool{}
	for m := range c.group.machine().eachMember() {
		if c.newcomers[m.id] {
			present[m.id] = true
		}
	}
	c.newcomers = present
}
