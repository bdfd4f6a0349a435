package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Honest consumers of both protocols start, stop and are killed in one group, which is upgraded and downgraded on the way. Topics
// grow; answers are lost; the coordinator fails over, also in the middle of an append. No two ever read one partition, none that
// runs is fenced by the consumer protocol, and at the end each partition is read.
func TestAFleetOfBothProtocolsNeverReadsTwice(t *testing.T) {
	seeds := uint64(60)
	if testing.Short() {
		seeds = 10
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newFleet(t, seed).run() })
	}
}

type fleet struct {
	*world
	*rand.Rand
	clients []*consumer
	waiting map[uint64]*consumer // by call
	calm    bool                 // nothing goes wrong any more
	started int
	story   []string
}

// consumer is a client: of the consumer protocol, or a classic one that is eager or cooperative.
type consumer struct {
	conn            string
	classic, eager  bool
	id              string
	epoch           int32
	reads, assigned []partitionID
	says            bool // it sends all fields
	terse, acks     bool // like librdkafka, it reports only an assignment that differs from its own, until that is answered
	synced, rejoins bool
	leads           []kmsg.JoinGroupResponseMember

	asked   kmsg.Request // unanswered; parked or to be sent again
	ordinal uint64
	parked  bool
}

func newFleet(t *testing.T, seed uint64) *fleet {
	f := &fleet{world: newWorld(t, scriptConfig()), Rand: rand.New(rand.NewPCG(seed, 1)), waiting: map[uint64]*consumer{}}
	t.Cleanup(func() {
		for _, line := range f.story[max(0, len(f.story)-120):] {
			if t.Failed() {
				t.Log(line)
			}
		}
	})
	return f
}

func (f *fleet) tell(format string, args ...any) {
	f.story = append(f.story, fmt.Sprintf(format, args...))
}

func (f *fleet) run() {
	for range 60 {
		switch n := f.IntN(20); {
		case n < 4 && len(f.clients) < 5 || len(f.clients) == 0:
			f.start()
		case n < 6:
			f.stop(f.IntN(len(f.clients)), n == 4)
		case n == 6:
			f.topics.add("orders", f.topics["orders"].partitions+1, 1)
		}
		f.round()
	}
	if f.calm = true; len(f.clients) == 0 {
		f.start()
	}
	for range 150 { // the sessions of those that were killed end, and begin anew with a downgrade
		f.round()
	}
	reading := 0
	for _, c := range f.clients {
		reading += len(c.reads)
	}
	if want := int(f.topics["orders"].partitions); reading < want && !f.missesPartitions() {
		f.t.Fatalf("%d of %d partitions are read", reading, want)
	}
}

// missesPartitions: our classic leaders do not notice new partitions by themselves.
func (f *fleet) missesPartitions() bool {
	c, is := f.state.groups["g"].machine().(*classicGroup)
	assigned := 0
	for _, m := range classicIn(f.state.groups["g"]).members {
		for _, t := range Assignment(m.assignment) {
			assigned += len(t.Partitions)
		}
	}
	return is && c.state == stable && assigned >= 3 && len(c.members) == len(f.clients) && assigned < int(f.topics["orders"].partitions)
}

func (f *fleet) start() {
	f.started++
	c := &consumer{conn: fmt.Sprint("app.", f.started), classic: f.IntN(2) == 0, eager: f.IntN(2) == 0, rejoins: true}
	if !c.classic {
		c.id, c.terse = fmt.Sprint("k", f.started), c.eager
	}
	f.clients = append(f.clients, c)
}

func (f *fleet) stop(i int, killed bool) {
	c := f.clients[i]
	f.clients = slices.Delete(f.clients, i, i+1)
	c.reads = nil
	switch f.tell("%s stops, killed: %v", c.conn, killed); {
	case killed || c.asked != nil:
		f.state.Closed(sessionOf(c.conn))
	case c.classic:
		f.hand(f.step(c.conn, "", parseRequest(f.t, f.topics, "leave v0 member="+c.id), 0))
	default:
		f.hand(f.step(c.conn, "", parseRequest(f.t, f.topics, "beat v1 epoch=-1 member="+c.id), 0))
	}
}

// round is a second in which each client acts once.
func (f *fleet) round() {
	for _, i := range f.Perm(len(f.clients)) {
		c := f.clients[i]
		if c.parked {
			continue
		}
		if c.asked == nil {
			f.ordinals[c.conn]++
			c.asked, c.ordinal = f.next(c), f.ordinals[c.conn]
		}
		f.waiting[f.calls+1], c.parked = c, true
		e := f.step(c.conn, c.conn, c.asked, c.ordinal)
		f.tell("%s asks %s, reading %s", c.conn, kmsg.NameForKey(c.asked.Key()), showPartitions(c.reads))
		if !f.calm && f.IntN(12) == 0 {
			f.cutOff(e)
		} else {
			f.hand(e)
		}
	}
	f.advance(time.Second, f.hand)
}

// cutOff has the coordinator fail over when only some of a Step's records are replicated. Sidecars send all requests again.
func (f *fleet) cutOff(e Effects) {
	kept := f.IntN(len(e.Records) + 1)
	f.tell("failover after %d of %d records", kept, len(e.Records))
	f.log[len(f.log)-1].Previous = e.Previous[kept:]
	f.failover(1, nil)
	clear(f.waiting)
	for _, c := range f.clients {
		c.parked = false
	}
}

// hand gives replies to their clients.
func (f *fleet) hand(e Effects) {
	f.answered(e)
	for _, r := range e.Replies {
		c := f.waiting[r.Call]
		if delete(f.waiting, r.Call); !slices.Contains(f.clients, c) {
			continue
		}
		c.asked, c.parked = nil, false
		if beat, is := r.Response.(*kmsg.ConsumerGroupHeartbeatResponse); is && !f.calm && f.IntN(4) == 0 {
			f.tell("%s misses %s", c.conn, showBeat(beat))
			c.says = c.says || !c.terse // its connection broke
			continue
		}
		f.tell("%s hears %s", c.conn, showResponse(r.Response))
		f.hear(c, r.Response)
	}
	f.checkReaders()
}

func (f *fleet) checkReaders() {
	readers := map[partitionID]*consumer{}
	for _, c := range f.clients {
		for _, p := range c.reads {
			if other := readers[p]; other != nil {
				f.t.Fatalf("%s and %s read %s", other.conn, c.conn, showPartitions([]partitionID{p}))
			}
			readers[p] = c
		}
	}
}

func indexes(list []partitionID) (all []int32) {
	for _, p := range list {
		all = append(all, p.index)
	}
	return all
}

// next is a client's next request. Giving up partitions takes it a moment.
func (f *fleet) next(c *consumer) kmsg.Request {
	if !c.classic {
		req := parseRequest(f.t, f.topics, fmt.Sprintf("beat v1 member=%s epoch=%d", c.id, c.epoch)).(*kmsg.ConsumerGroupHeartbeatRequest)
		if !slices.Equal(c.reads, c.assigned) && f.IntN(2) == 0 {
			c.reads, c.acks = c.assigned, true
		}
		if c.says || c.epoch == 0 {
			req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 300_000, []string{"orders"}
		}
		if c.says || c.epoch == 0 || c.acks {
			req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			if len(c.reads) > 0 {
				req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: f.topics["orders"].id, Partitions: indexes(c.reads)})
			}
		}
		return req
	}
	switch who := fmt.Sprintf(" member=%s generation=%d", c.id, c.epoch); {
	case c.rejoins:
		if c.eager {
			c.reads = nil
		}
		said := kmsg.ConsumerMemberMetadata{Version: 1, Topics: []string{"orders"}}
		if len(c.reads) > 0 {
			said.OwnedPartitions = append(said.OwnedPartitions, kmsg.ConsumerMemberMetadataOwnedPartition{Topic: "orders", Partitions: indexes(c.reads)})
		}
		req := parseRequest(f.t, f.topics, "join v9 session=45s member="+c.id).(*kmsg.JoinGroupRequest)
		req.Protocols[0].Metadata = said.AppendTo(nil)
		return req
	case !c.synced:
		req := parseRequest(f.t, f.topics, "sync v3"+who).(*kmsg.SyncGroupRequest)
		req.GroupAssignment = f.lead(c.leads)
		return req
	default:
		return parseRequest(f.t, f.topics, "heartbeat v4"+who)
	}
}

// lead assigns as a cooperative leader does: a partition that another member still has goes to nobody for now.
func (f *fleet) lead(members []kmsg.JoinGroupResponseMember) (all []kmsg.SyncGroupRequestGroupAssignment) {
	owners := map[int32]int{}
	for i, m := range members {
		for p := range maps.Keys(ownedPartitions([]protocol{{metadata: m.ProtocolMetadata}})) {
			owners[p.partition] = i
		}
	}
	for i, m := range members {
		t := kmsg.ConsumerMemberAssignmentTopic{Topic: "orders"}
		for p := range f.topics["orders"].partitions {
			if owner, owned := owners[p]; int(p)%len(members) == i && (!owned || owner == i) {
				t.Partitions = append(t.Partitions, p)
			}
		}
		a := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{t}}
		all = append(all, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.MemberID, MemberAssignment: a.AppendTo(nil)})
	}
	return all
}

func (f *fleet) hear(c *consumer, response kmsg.Response) {
	code := int16(0)
	switch r := response.(type) {
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if c.says = r.ErrorCode == errNotCoordinator; c.says {
			return
		}
		if r.ErrorCode != 0 {
			f.t.Fatalf("%s is told %s", c.conn, errName(r.ErrorCode))
		}
		if c.epoch, c.acks = r.MemberEpoch, false; r.Assignment != nil && !slices.Equal(assignedIn(r), c.assigned) {
			if c.assigned = assignedIn(r); !slices.ContainsFunc(c.reads, func(p partitionID) bool { return !slices.Contains(c.assigned, p) }) {
				c.reads, c.acks = c.assigned, true
			}
		}
	case *kmsg.JoinGroupResponse:
		if code = r.ErrorCode; code == 0 || code == errMemberIDRequired {
			c.id, c.epoch, c.leads, c.rejoins, c.synced = r.MemberID, r.Generation, r.Members, code != 0, false
		}
	case *kmsg.SyncGroupResponse:
		if code = r.ErrorCode; code == 0 {
			had := c.reads
			c.reads, c.synced = nil, true
			for _, t := range Assignment(r.MemberAssignment) {
				for _, p := range t.Partitions {
					c.reads = append(c.reads, partitionID{f.topics["orders"].id, p})
				}
			}
			c.rejoins = slices.ContainsFunc(had, func(p partitionID) bool { return !slices.Contains(c.reads, p) })
		}
	case *kmsg.HeartbeatResponse:
		code = r.ErrorCode
	}
	if c.rejoins = c.rejoins || code != 0; code == errUnknownMember || code == errIllegalGeneration {
		if c.reads = nil; code == errUnknownMember {
			c.id = ""
		}
	}
}
