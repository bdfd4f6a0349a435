package group

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// largeGroup is a group of many consumers that each support two assignors and subscribe to many topics.
type largeGroup struct {
	t      testing.TB
	s      *State
	now    time.Time
	topics []string
	ids    []string
	calls  uint64
}

func newLargeGroup(t testing.TB, members, topics int) *largeGroup {
	a := &largeGroup{t: t, s: NewState(scriptConfig()), now: time.UnixMilli(1_000_000_000_000)}
	a.s.Activate(a.now, 1)
	for i := range topics {
		a.topics = append(a.topics, fmt.Sprintf("company.department.events-%03d", i))
	}
	for i := range members {
		a.ids = append(a.ids, fmt.Sprintf("consumer-orders-1-%032d", i))
	}
	return a
}

// metadata returns a member's subscription, with one owned partition in each of the given number of topics.
func (a *largeGroup) metadata(member, owned int) []byte {
	m := kmsg.NewConsumerMemberMetadata()
	m.Version, m.Topics = 1, a.topics
	for i := range owned {
		o := kmsg.NewConsumerMemberMetadataOwnedPartition()
		o.Topic, o.Partitions = a.topics[(member+i)%len(a.topics)], []int32{int32(member)}
		m.OwnedPartitions = append(m.OwnedPartitions, o)
	}
	return m.AppendTo(nil)
}

func (a *largeGroup) join(member, owned int) []Reply {
	a.calls++
	j := kmsg.NewPtrJoinGroupRequest()
	j.Version, j.Group, j.ProtocolType, j.SessionTimeoutMillis, j.RebalanceTimeoutMillis = 3, "g", "consumer", 45_000, 60_000
	j.MemberID = a.ids[member]
	said := a.metadata(member, owned)
	j.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: said}, {Name: "cooperative-sticky", Metadata: append(said[:len(said):len(said)], 0, 0, 0, 1)}}
	client := Client{ID: "consumer-orders-1", Host: "/10.0.0.1", Session: Session{1, byte(member), byte(member >> 8)}, Ordinal: a.calls}
	if a.s.groups["g"] == nil || classicIn(a.s.groups["g"]).byID[j.MemberID] == nil {
		j.MemberID = ""
	}
	return a.s.Step(a.now, Input{Call: uint64(member + 1), Request: j, Client: client, NewID: fmt.Sprintf("%032d", member)}).Replies
}

// joinAll joins every member and returns the leader's response.
func (a *largeGroup) joinAll(owned int) *kmsg.JoinGroupResponse {
	a.t.Helper()
	var replies []Reply
	for i := range a.ids {
		replies = append(replies, a.join(i, owned)...)
	}
	replies = append(replies, a.s.Tick(a.now).Replies...)
	var leader *kmsg.JoinGroupResponse
	for _, r := range replies {
		joined := r.Response.(*kmsg.JoinGroupResponse)
		if joined.ErrorCode != 0 {
			a.t.Fatalf("%s: %s", joined.MemberID, errName(joined.ErrorCode))
		}
		if joined.MemberID == joined.LeaderID {
			leader = joined
		}
	}
	if len(replies) != len(a.ids) || leader == nil || len(leader.Members) != len(a.ids) {
		a.t.Fatalf("%d of %d have joined", len(replies), len(a.ids))
	}
	return leader
}

// assign sends the leader's sync, which assigns each member one partition in each of several topics.
func (a *largeGroup) assign(leader *kmsg.JoinGroupResponse, each int) Effects {
	s := kmsg.NewPtrSyncGroupRequest()
	s.Version, s.Group, s.MemberID, s.Generation = 3, "g", leader.MemberID, leader.Generation
	for i, id := range a.ids {
		given := kmsg.NewConsumerMemberAssignment()
		for j := range each {
			given.Topics = append(given.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: a.topics[(i+j)%len(a.topics)], Partitions: []int32{int32(i)}})
		}
		s.GroupAssignment = append(s.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: given.AppendTo(nil)})
	}
	return a.s.Step(a.now, Input{Call: 1e6, Request: s})
}

// failOver rebuilds the runtime state from the records, as a new coordinator would.
func (a *largeGroup) failOver() {
	a.s.Deactivate()
	a.s.Activate(a.now, 2)
}

// A group of 1,000 members with 100 topics each forms however many partitions they own, and all of their metadata
// survives a failover.
func TestLargeGroupSurvivesFailover(t *testing.T) {
	for _, owned := range []int{0, 1, 10, 100} {
		a := newLargeGroup(t, 1000, 100)
		a.joinAll(0)
		leader := a.joinAll(owned)
		for i, m := range leader.Members {
			if !bytes.Equal(m.ProtocolMetadata, a.metadata(i, owned)) {
				t.Fatalf("the leader received different metadata for %s", m.MemberID)
			}
		}
		g := a.s.groups["g"]
		t.Logf("%3d owned: %7d bytes of metadata, round record of %d bytes", owned, classicIn(g).metadata.bytes, len(g.record(keyRound)))
		if len(g.record(keyRound)) > maxRecordBytes-100 {
			t.Errorf("the round record has %d bytes", len(g.record(keyRound)))
		}
		a.failOver()
		if replies := a.join(7, owned); len(replies) != 1 || replies[0].Response.(*kmsg.JoinGroupResponse).Generation != leader.Generation {
			t.Errorf("%d owned partitions: a join retried after a failover caused a rebalance", owned)
		}
		if e := a.assign(leader, 2); len(e.Records) != 1 || len(e.Rejections) != 0 {
			t.Errorf("%d records, %v", len(e.Records), e.Rejections)
		}
		a.failOver()
		if c := classicIn(g); c.state != stable || len(c.members) != 1000 || len(c.subscribed) != 100 || len(c.members[9].assignment) == 0 {
			t.Errorf("after a failover: state %s, %d members, %d topics", c.state, len(c.members), len(c.subscribed))
		}
	}
}

// The previous version cannot read packed metadata. It must still be able to read the rest of the round record, and the
// assignments in the group record. It then treats a rejoining member as changed.
func TestPreviousVersionCanReadLargeGroups(t *testing.T) {
	a := newLargeGroup(t, 1000, 100)
	a.joinAll(0)
	leader := a.joinAll(10)
	a.assign(leader, 2)
	g := a.s.groups["g"]
	r := kbin.Reader{Src: g.record(keyRound)}
	if r.Int16() != 1 || r.Int32() != leader.Generation || *r.NullableString() != "consumer" || *r.NullableString() != "range" || r.String() != leader.LeaderID {
		t.Fatal("the round record has an unexpected header")
	}
	r.Int64()
	if n := r.Int32(); n != 1000 {
		t.Fatalf("%d members", n)
	}
	for i := range 1000 {
		if id := r.String(); id != a.ids[i] {
			t.Fatalf("member %d is %q", i, id)
		}
		r.NullableString()
		shortBytes(&r)
		shortBytes(&r)
		r.Span(4 + 4 + 16 + 8)
		if n := r.Int32(); n != 2 || r.String() != "range" || len(r.NullableBytes()) != 0 || r.String() != "cooperative-sticky" || len(r.NullableBytes()) != 0 {
			t.Fatalf("member %d has %d protocols", i, n)
		}
	}
	var v kmsg.GroupMetadataValue
	if err := v.ReadFrom(g.record(keyGroup)); err != nil || len(v.Members) != 1000 || len(v.Members[0].Subscription) != 0 || len(v.Members[0].Assignment) == 0 {
		t.Errorf("%v, %d members", err, len(v.Members))
	}
}

// A member that exceeds a limit gets GROUP_MAX_SIZE_REACHED, and the rejection names the limit.
func TestExceededLimitIsReported(t *testing.T) {
	join := func(s *State, i int, client string, said int) (code string, e Effects) {
		j := kmsg.NewPtrJoinGroupRequest()
		j.Version, j.Group, j.ProtocolType, j.SessionTimeoutMillis = 3, "g", "consumer", 45_000
		metadata := bytes.Repeat([]byte{byte(i)}, said)
		j.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata}}
		e = s.Step(time.Now(), Input{Call: uint64(i + 1), Request: j, Client: Client{ID: client, Host: "/10.0.0.1"}, NewID: fmt.Sprint(i)})
		if len(e.Replies) == 0 {
			return "", e
		}
		return errName(e.Replies[0].Response.(*kmsg.JoinGroupResponse).ErrorCode), e
	}
	for _, test := range []struct {
		why    *Problem
		client string
		said   func(i int) int
		most   int
	}{
		{limitMemberNames, strings.Repeat("x", 10_000), func(int) int { return 1 }, 100},
		{limitMetadata, "c", func(int) int { return 8 << 20 }, 10},
		{limitGroupSize, "c", func(int) int { return 1 }, 51},
	} {
		cfg := scriptConfig()
		cfg.MaxSize = 50
		s := NewState(cfg)
		s.Activate(time.Now(), 1)
		for i := range test.most {
			code, e := join(s, i, test.client, test.said(i))
			if code == "" {
				continue
			}
			if code != "GROUP_MAX_SIZE_REACHED" || len(e.Rejections) != 1 || (Problem{e.Rejections[0].Why, e.Rejections[0].Hint}) != *test.why {
				t.Errorf("%s, %v", code, e.Rejections)
			}
			test.most = 0
			break
		}
		if test.most != 0 {
			t.Errorf("every member joined, want a rejection: %s", test.why)
		}
	}
	a := newLargeGroup(t, 1000, 100)
	if e := a.assign(a.joinAll(0), 100); len(e.Rejections) != 1 || (Problem{e.Rejections[0].Why, e.Rejections[0].Hint}) != *limitAssignment || errName(e.Replies[0].Response.(*kmsg.SyncGroupResponse).ErrorCode) != "GROUP_MAX_SIZE_REACHED" {
		t.Errorf("%+v", e.Rejections)
	}
}

// The pool shares equal values and tracks their size, even if checksums collide.
func TestMetadataIsDeduplicated(t *testing.T) {
	var s metadataPool
	r := rand.New(rand.NewPCG(1, 1))
	var held [][]byte
	for range 10_000 {
		if i := r.IntN(40); i < len(held) && r.IntN(2) == 0 {
			s.unref(held[i])
			held = append(held[:i], held[i+1:]...)
			continue
		}
		held = append(held, s.intern([]byte(fmt.Sprint("metadata ", r.IntN(20)))))
	}
	distinct, want := map[*byte]bool{}, 0
	for _, b := range held {
		if !distinct[&b[0]] {
			distinct[&b[0]] = true
			want += len(b)
		}
	}
	if len(distinct) > 20 || s.bytes != want {
		t.Errorf("%d copies, %d bytes, want %d", len(distinct), s.bytes, want)
	}
	for sum := range s.byChecksum { // simulate a checksum collision
		other := []byte("other")
		s.byChecksum[crc(other)] = s.byChecksum[sum]
		if kept := s.intern(other); &kept[0] != &other[0] || s.bytes != want+len(other) {
			t.Error("metadata with a colliding checksum was not stored separately")
		}
		s.unref(other)
		if s.bytes != want {
			t.Errorf("%d bytes, want %d", s.bytes, want)
		}
		break
	}
}

// The members' metadata is too large for the round record, so a new coordinator cannot pass it to a restarted leader.
// It must not send empty metadata instead: an unreadable subscription is fatal for Java clients.
func TestRestartedStaticLeaderGetsAllSubscriptions(t *testing.T) {
	s, now := NewState(scriptConfig()), time.UnixMilli(1_000_000_000_000)
	s.Activate(now, 1)
	const members = 40
	join := func(i int) []Reply {
		j, instance, said := kmsg.NewPtrJoinGroupRequest(), fmt.Sprint("consumer-", i), kmsg.NewConsumerMemberMetadata()
		said.Topics, said.UserData = []string{"orders"}, make([]byte, 30_000)
		_, _ = rand.NewChaCha8([32]byte{byte(i)}).Read(said.UserData)
		j.Version, j.Group, j.ProtocolType, j.SessionTimeoutMillis, j.RebalanceTimeoutMillis, j.InstanceID = 9, "g", "consumer", 45_000, 60_000, &instance
		j.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "sticky", Metadata: said.AppendTo(nil)}}
		return s.Step(now, Input{Call: uint64(i + 1), Request: j, Client: Client{ID: "c"}, NewID: fmt.Sprint(now.UnixMilli(), i)}).Replies
	}
	leads := func(replies []Reply) (leader *kmsg.JoinGroupResponse) {
		for _, r := range replies {
			joined := r.Response.(*kmsg.JoinGroupResponse)
			if joined.ErrorCode != 0 || joined.MemberID != joined.LeaderID {
				continue
			}
			leader = joined
			for _, m := range joined.Members {
				if topics, ok := parseSubscription(m.ProtocolMetadata); !ok || len(topics) != 1 {
					t.Fatalf("the leader received an invalid subscription for %s: %q", m.MemberID, m.ProtocolMetadata)
				}
			}
		}
		return leader
	}
	meet := func(first int) *kmsg.JoinGroupResponse {
		var replies []Reply
		for i := first; i < members; i++ {
			replies = append(replies, join(i)...)
		}
		return leads(append(replies, s.Tick(now).Replies...))
	}
	leader := meet(0)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, "g", leader.MemberID, leader.Generation
	s.Step(now, Input{Call: 1e6, Request: sync})
	s.Deactivate()
	s.Activate(now, 2)
	now = now.Add(time.Second)
	if leads(join(0)) == nil && meet(1) == nil {
		t.Error("the group did not complete another rebalance")
	}
}

// BenchmarkLargeRound encodes and decodes the round record of 1,000 members that subscribe to 100 topics and own 10
// partitions each.
func BenchmarkLargeRound(b *testing.B) {
	a := newLargeGroup(b, 1000, 100)
	a.joinAll(0)
	a.joinAll(10)
	g := a.s.groups["g"]
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			encodeRound(classicIn(g))
		}
	})
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			decodeRound(g.record(keyRound))
		}
	})
}
