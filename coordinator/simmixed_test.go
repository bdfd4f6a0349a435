package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// mixedGroup has members of both protocols, which come and go: it is upgraded and downgraded again and again.
const mixedGroup = "m"

// mixedFacts is what the simulation knows of that group.
type mixedFacts struct {
	members []*mixedMember
	changes int32 // requests that may move its epoch
	leaving int   // members of the consumer protocol that have asked to leave,
	gone    int   // and were answered
	born    int   // member ids made by clients
}

// mixedMember is a consumer of orders. A classic one is eager: it gives up everything before it joins.
type mixedMember struct {
	*conn
	classic  bool
	instance *string
	id       string
	epoch    int32 // or generation
	owned    []int32
	settled  bool // the last answer has brought nothing new

	target, said []int32 // of the consumer protocol: what it is to have, and has reported
	full         bool    // its next heartbeat says everything

	state  memberState // of the classic one
	left   int         // mixedFacts.gone when it began to join
	others []string    // the members, if it leads
}

func (m *mixedMember) step() {
	switch {
	case len(m.unanswered) > 0:
	case m.epoch > 0 && m.IntN(12) == 0:
		m.leave()
	case m.epoch == 0 && m.id == "" && m.IntN(3) > 0: // it stays away for a while
	case len(m.owned) > 0 && m.IntN(4) == 0:
		m.commit(mixedGroup, m.id, m.epoch, func(code int16) {
			if code == kerr.UnknownMemberID.Code {
				m.failed(code)
			}
		})
	default:
		m.rest()
	}
}

func (m *mixedMember) rest() {
	switch {
	case len(m.unanswered) > 0:
	case !m.classic:
		m.consumerBeat()
	case m.state == memberJoined:
		m.sync()
	case m.state == memberStable:
		m.beat()
	default:
		m.join()
	}
}

func (m *mixedMember) rests() bool { return m.settled && m.conn.rests() }

// own is the moment from which it reads these partitions, and no others. If time passes, their last owner may have been removed.
func (m *mixedMember) own(partitions []int32) {
	for _, other := range m.mixed.members {
		if other != m && !m.slow && slices.ContainsFunc(partitions, func(p int32) bool { return slices.Contains(other.owned, p) }) {
			m.t.Errorf("%s gets %v, and %s has %v", m.name, partitions, other.name, other.owned)
		}
	}
	m.owned = partitions
}

func (m *mixedMember) consumerBeat() {
	if m.id == "" {
		m.mixed.born++
		m.id = fmt.Sprint("consumer-", m.mixed.born)
	}
	if m.IntN(2) == 0 { // else it is slow to give up partitions
		m.owned = m.target
	}
	r := shortBeat(m.id, m.epoch)
	if m.full || m.epoch == 0 {
		r = consumerBeat(m.id, m.epoch, m.owned...)
	} else if !slices.Equal(m.said, m.owned) {
		r.Topics = owning(m.owned)
	}
	if m.epoch == 0 {
		m.mixed.changes++
	}
	r.Group, r.InstanceID, m.said, m.full = mixedGroup, m.instance, m.owned, false
	m.send(r, func(response kmsg.Response) {
		r := response.(*kmsg.ConsumerGroupHeartbeatResponse)
		if r.ErrorCode != 0 {
			m.failed(r.ErrorCode)
			return
		}
		if r.MemberEpoch < m.epoch {
			m.t.Errorf("%s goes back from epoch %d to %d", m.name, m.epoch, r.MemberEpoch)
		}
		changed := r.Assignment != nil && !slices.Equal(partitionsIn(r.Assignment), m.target)
		m.settled = r.MemberEpoch == m.epoch && !changed && slices.Equal(m.said, m.target)
		if m.epoch = r.MemberEpoch; r.Assignment != nil {
			m.target = partitionsIn(r.Assignment)
			m.own(slices.Compact(slices.Sorted(slices.Values(slices.Concat(m.owned, m.target)))))
		}
	})
}

func (m *mixedMember) join() {
	r := joinOrders()
	r.Version, r.Group, r.MemberID, r.SessionTimeoutMillis = 9, mixedGroup, m.id, 10_000
	m.owned, m.settled, m.left = nil, false, m.mixed.gone
	m.mixed.changes++
	m.send(r, func(response kmsg.Response) {
		switch r := response.(*kmsg.JoinGroupResponse); r.ErrorCode {
		case 0:
			m.id, m.epoch, m.others, m.state = r.MemberID, r.Generation, nil, memberJoined
			for _, other := range r.Members {
				m.others = append(m.others, other.MemberID)
			}
		case kerr.MemberIDRequired.Code:
			m.id = r.MemberID
		default:
			m.failed(r.ErrorCode)
		}
	})
}

func (m *mixedMember) sync() {
	r := kmsg.NewPtrSyncGroupRequest()
	r.Version, r.Group, r.Generation, r.MemberID = 3, mixedGroup, m.epoch, m.id
	first := m.IntN(2)
	for i, id := range m.others {
		t := kmsg.ConsumerMemberAssignmentTopic{Topic: "orders"}
		for p := range 3 {
			if (p+first)%len(m.others) == i {
				t.Partitions = append(t.Partitions, int32(p))
			}
		}
		assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{t}}
		r.GroupAssignment = append(r.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: assignment.AppendTo(nil)})
	}
	m.send(r, func(response kmsg.Response) {
		r, assignment := response.(*kmsg.SyncGroupResponse), kmsg.ConsumerMemberAssignment{}
		if r.ErrorCode != 0 {
			m.failed(r.ErrorCode)
			return
		}
		if m.state = memberStable; assignment.ReadFrom(r.MemberAssignment) == nil && len(assignment.Topics) > 0 {
			m.own(assignment.Topics[0].Partitions)
		}
	})
}

func (m *mixedMember) beat() {
	r := kmsg.NewPtrHeartbeatRequest()
	r.Version, r.Group, r.Generation, r.MemberID = 3, mixedGroup, m.epoch, m.id
	m.send(r, func(response kmsg.Response) {
		if code := response.(*kmsg.HeartbeatResponse).ErrorCode; code != 0 {
			m.failed(code)
			return
		}
		m.settled = true
	})
}

// leave ends its process; the next has another member id. A static member keeps its place half of the time.
func (m *mixedMember) leave() {
	beat := shortBeat(m.id, -1)
	if beat.Group, beat.InstanceID = mixedGroup, m.instance; m.instance != nil && m.IntN(2) == 0 {
		beat.MemberEpoch = -2
	}
	var r kmsg.Request = beat
	if m.classic {
		r = &kmsg.LeaveGroupRequest{Version: 3, Group: mixedGroup, Members: []kmsg.LeaveGroupRequestMember{{MemberID: m.id}}}
	}
	if m.mixed.changes++; !m.classic {
		m.mixed.leaving++
	}
	id := m.id
	*m = mixedMember{conn: m.conn, classic: m.classic, instance: m.instance}
	m.send(r, func(response kmsg.Response) {
		beat, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse)
		if !ok {
			return
		}
		if m.mixed.gone++; beat.ErrorCode != 0 && beat.ErrorCode != kerr.UnknownMemberID.Code && !m.slow { // if it was sent again
			m.t.Errorf("%s leaves: %s", id, errorName(beat.ErrorCode))
		}
	})
}

// failed handles an error like clients do.
func (m *mixedMember) failed(code int16) {
	m.settled, m.full, m.state = false, true, memberRejoins
	switch code {
	case kerr.RebalanceInProgress.Code:
		return
	case kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code, kerr.CoordinatorLoadInProgress.Code, kerr.UnreleasedInstanceID.Code:
	case kerr.UnknownMemberID.Code, kerr.FencedMemberEpoch.Code, kerr.IllegalGeneration.Code:
		wasMember := m.epoch > 0
		if m.epoch, m.owned, m.target = 0, nil, nil; m.classic && code == kerr.UnknownMemberID.Code {
			m.id = ""
		}
		// As at Kafka, the classic group that is left by the last of the others has a generation that its members may not know.
		if !wasMember || code == kerr.IllegalGeneration.Code && m.mixed.leaving > m.left {
			return
		}
	default:
		m.t.Errorf("%s: %s", m.name, errorName(code))
	}
	if !m.slow {
		m.t.Errorf("%s: %s, though no time has passed", m.name, errorName(code))
	}
}

// checkMixed: the group has those members who think so, with the partitions that they read, and these are all.
func (s *simulation) checkMixed() {
	s.t.Helper()
	a := newSession(s.leader.c, 205).submit(&kmsg.ConsumerGroupDescribeRequest{Version: 1, Groups: []string{mixedGroup}})
	synctest.Wait()
	g := a.response.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	var got, want []string
	var read []int32
	for _, m := range g.Members {
		var partitions []int32
		for _, t := range m.Assignment.TopicPartitions {
			partitions = append(partitions, t.Partitions...)
		}
		got = append(got, fmt.Sprint(m.MemberID, " ", m.MemberEpoch, partitions))
	}
	for _, m := range s.mixed.members {
		want, read = append(want, fmt.Sprint(m.id, " ", m.epoch, m.owned)), append(read, m.owned...)
	}
	slices.Sort(got)
	slices.Sort(want)
	if slices.Sort(read); g.State != "Stable" || !slices.Equal(got, want) || !slices.Equal(read, []int32{0, 1, 2}) {
		s.t.Errorf("the mixed group is %s with %s, want %s", g.State, strings.Join(got, ", "), strings.Join(want, ", "))
	}
	if !s.slow && g.Epoch > 1+s.mixed.changes {
		s.t.Errorf("its epoch is %d after %d changes", g.Epoch, s.mixed.changes)
	}
}
