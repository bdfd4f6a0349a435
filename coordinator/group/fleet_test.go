package group

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Well-behaved consumers of both protocols start, stop and are killed in one group, which is upgraded and downgraded as
// a result. Topics grow, responses get lost, and the coordinator fails over, sometimes in the middle of an append. No
// partition ever has two consumers, no live KIP-848 consumer is fenced, and in the end every partition is consumed.
func TestMixedProtocolsNeverShareAPartition(t *testing.T) {
	seeds := tier.Size(1, 8, 60)
	for seed := range testseed.Each(t, 0, seeds) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newFleet(t, seed).run() })
	}
}

type fleet struct {
	*world
	*rand.Rand
	clients   []*consumer
	waiting   map[uint64]*consumer // by call
	faultsOff bool                 // stop injecting faults
	started   int
	trace     []string

	changed func(*consumer) // is called when a client may have revoked partitions
}

// consumer is a simulated client. It uses KIP-848, or the classic protocol with eager or cooperative rebalancing.
type consumer struct {
	conn                 string
	classic, eager       bool
	id                   string
	epoch                int32
	reads, assigned      []partitionID
	sendsFull            bool // send all fields in the next heartbeat
	likeLibrdkafka, acks bool // librdkafka reports an assignment only if it changed, until it gets a response
	synced, rejoins      bool
	groupMembers         []kmsg.JoinGroupResponseMember

	inFlight kmsg.Request // parked, or to be retried
	ordinal  uint64
	parked   bool
}

func newFleet(t *testing.T, seed uint64) *fleet {
	f := &fleet{world: newWorld(t, scriptConfig()), Rand: rand.New(rand.NewPCG(seed, 1)), waiting: map[uint64]*consumer{}}
	f.changed = func(*consumer) {}
	t.Cleanup(func() {
		for _, line := range f.trace[max(0, len(f.trace)-120):] {
			if t.Failed() {
				t.Log(line)
			}
		}
	})
	return f
}

func (f *fleet) tracef(format string, args ...any) {
	f.trace = append(f.trace, fmt.Sprintf(format, args...))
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
	if f.faultsOff = true; len(f.clients) == 0 {
		f.start()
	}
	for range 150 { // long enough for killed clients to expire, even if a downgrade restarts their sessions
		f.round()
	}
	reading := 0
	for _, c := range f.clients {
		reading += len(c.reads)
	}
	if want := int(f.topics["orders"].partitions); reading < want && !f.missesPartitions() {
		f.t.Fatalf("%d of %d partitions are consumed", reading, want)
	}
}

// missesPartitions reports whether a classic leader has missed new partitions, which the simulated leaders do not watch
// for.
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
		c.id, c.likeLibrdkafka = fmt.Sprint("k", f.started), c.eager
	}
	f.clients = append(f.clients, c)
}

func (f *fleet) stop(i int, killed bool) {
	c := f.clients[i]
	f.clients = slices.Delete(f.clients, i, i+1)
	c.reads = nil
	switch f.tracef("%s stops, killed: %v", c.conn, killed); {
	case killed || c.inFlight != nil:
		f.state.SessionClosed(f.sessionOf(c.conn))
	case c.classic:
		f.deliver(f.step(c.conn, "", parseRequest(f.t, f.topics, "leave v0 member="+c.id), 0))
	default:
		f.deliver(f.step(c.conn, "", parseRequest(f.t, f.topics, "beat v1 epoch=-1 member="+c.id), 0))
	}
}

// round simulates one second, in which each client acts once.
func (f *fleet) round() {
	for _, i := range f.Perm(len(f.clients)) {
		c := f.clients[i]
		if c.parked {
			continue
		}
		if c.inFlight == nil {
			f.ordinals[c.conn]++
			c.inFlight, c.ordinal = f.next(c), f.ordinals[c.conn]
			f.changed(c)
		}
		f.waiting[f.calls+1], c.parked = c, true
		e := f.step(c.conn, c.conn, c.inFlight, c.ordinal)
		f.tracef("%s asks %s, reading %s", c.conn, kmsg.NameForKey(c.inFlight.Key()), showPartitions(c.reads))
		if !f.faultsOff && f.IntN(12) == 0 {
			f.truncateAndFailOver(e)
		} else {
			f.deliver(e)
		}
	}
	f.advance(time.Second, f.deliver)
}

// truncateAndFailOver fails over with only some of a Step's records replicated. All requests in flight are retried.
func (f *fleet) truncateAndFailOver(e Effects) {
	kept := f.IntN(len(e.Records) + 1)
	f.tracef("failover after %d of %d records", kept, len(e.Records))
	f.log[len(f.log)-1].Previous = e.Previous[kept:]
	f.failover(1, nil)
	clear(f.waiting)
	for _, c := range f.clients {
		c.parked = false
	}
}

// deliver passes responses to their clients, and drops some of the KIP-848 ones.
func (f *fleet) deliver(e Effects) {
	f.takeReplies(e)
	for _, r := range e.Replies {
		c := f.waiting[r.Call]
		if delete(f.waiting, r.Call); !slices.Contains(f.clients, c) {
			continue
		}
		c.inFlight, c.parked = nil, false
		if beat, is := r.Response.(*kmsg.ConsumerGroupHeartbeatResponse); is && !f.faultsOff && f.IntN(4) == 0 {
			f.tracef("%s misses %s", c.conn, showBeat(beat))
			c.sendsFull = c.sendsFull || !c.likeLibrdkafka // its connection broke
			continue
		}
		f.tracef("%s hears %s", c.conn, showResponse(r.Response))
		f.handleResponse(c, r.Response)
		f.changed(c)
	}
	f.checkReaders()
}

func (f *fleet) checkReaders() {
	readers := map[partitionID]*consumer{}
	for _, c := range f.clients {
		for _, p := range c.reads {
			if other := readers[p]; other != nil {
				f.t.Fatalf("both %s and %s consume %s", other.conn, c.conn, showPartitions([]partitionID{p}))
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

// next returns a client's next request. Revoking partitions takes a random number of rounds.
func (f *fleet) next(c *consumer) kmsg.Request {
	if !c.classic {
		req := parseRequest(f.t, f.topics, fmt.Sprintf("beat v1 member=%s epoch=%d", c.id, c.epoch)).(*kmsg.ConsumerGroupHeartbeatRequest)
		if !slices.Equal(c.reads, c.assigned) && f.IntN(2) == 0 {
			c.reads, c.acks = c.assigned, true
		}
		if c.sendsFull || c.epoch == 0 {
			req.RebalanceTimeoutMillis, req.SubscribedTopicNames = 300_000, []string{"orders"}
		}
		if c.sendsFull || c.epoch == 0 || c.acks {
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
		req.GroupAssignment = f.assignAsLeader(c.groupMembers)
		return req
	default:
		return parseRequest(f.t, f.topics, "heartbeat v4"+who)
	}
}

// assignAsLeader assigns like a cooperative leader: a partition that another member still owns stays unassigned for
// now.
func (f *fleet) assignAsLeader(members []kmsg.JoinGroupResponseMember) (all []kmsg.SyncGroupRequestGroupAssignment) {
	owners := map[int32]int{}
	for i, m := range members {
		for p := range maps.Keys(ownedPartitions([]protocol{{metadata: m.ProtocolMetadata}})) {
			owners[p.Index] = i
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

func (f *fleet) handleResponse(c *consumer, response kmsg.Response) {
	code := int16(0)
	switch r := response.(type) {
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if c.sendsFull = r.ErrorCode == errNotCoordinator; c.sendsFull {
			return
		}
		if r.ErrorCode != 0 {
			f.t.Fatalf("%s got %s", c.conn, errName(r.ErrorCode))
		}
		if c.epoch, c.acks = r.MemberEpoch, false; r.Assignment != nil && !slices.Equal(assignedIn(r), c.assigned) {
			if c.assigned = assignedIn(r); !slices.ContainsFunc(c.reads, func(p partitionID) bool { return !slices.Contains(c.assigned, p) }) {
				c.reads, c.acks = c.assigned, true
			}
		}
	case *kmsg.JoinGroupResponse:
		if code = r.ErrorCode; code == 0 || code == errMemberIDRequired {
			c.id, c.epoch, c.groupMembers, c.rejoins, c.synced = r.MemberID, r.Generation, r.Members, code != 0, false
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
