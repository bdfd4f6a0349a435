package router_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const fleetPartitions = 3 // of orders

// fleet is a group of consumers, some of them behind the sidecar. It records partition owners and processed records.
type fleet struct {
	*sidecar
	kind clientKind
	mu   sync.Mutex
	next [fleetPartitions]int64 // the first record that nobody has processed
	from [fleetPartitions]string
	done [fleetPartitions]int64 // the newest acknowledged commits
	all  []*fleetMember

	// loses reports whether a KIP-848 heartbeat response is lost on its way to the member. It is guarded by mu.
	loses func() bool

	exactly   bool // each commits in transactions, with what it writes,
	anonymous bool // and does not say as which member
	fickle    bool // every third is aborted by its application
	out       [fleetPartitions]map[int64]int
	aborted   int
}

// clientKind is how a client library behaves in a rebalance.
type clientKind struct {
	name        string
	cooperative bool
	static      bool // its members have instance ids
	clings      bool // it keeps its partitions when a JoinGroup is answered UNKNOWN_MEMBER_ID
	terse       bool // like librdkafka, it sends no full heartbeat after a timeout or COORDINATOR_LOAD_IN_PROGRESS
	consumers   int  // every so many members one has the consumer protocol; 0: none
}

var classicKinds = []clientKind{{name: "eager"}, {name: "static", static: true}, {name: "cooperative as Java", cooperative: true}, {name: "cooperative as franz-go", cooperative: true, clings: true}}

// fleetMember is one consumer of a fleet.
type fleetMember struct {
	*fleet
	name       string
	direct     bool
	consumer   bool // it has the consumer protocol
	session    *coordinatortest.Session
	member     string
	generation int32
	owned      map[int32]int64 // positions
	since      map[int32]int64 // where its transaction has begun
	producer   int64
	epoch      int16
	tries      int // transactions
	quit       chan struct{}
	ended      chan struct{}
	cut        chan struct{} // holds something while it is cut off
}

func (f *fleet) start(name string, direct bool) *fleetMember {
	f.LastSession++
	c := &fleetMember{fleet: f, name: name, direct: direct, session: f.Session(f.LastSession), owned: map[int32]int64{}, quit: make(chan struct{}), cut: make(chan struct{}, 1), ended: make(chan struct{})}
	c.session.Client.ID = name
	c.consumer = f.kind.consumers > 0 && len(f.all)%f.kind.consumers == 0
	f.all = append(f.all, c)
	if f.exactly {
		c.producer, c.since = int64(len(f.all)), map[int32]int64{}
		f.Upstream.Set(func() { c.epoch = f.Upstream.Txns.Begin(c.producer) })
	}
	go c.run()
	return c
}

func (c *fleetMember) stop() {
	close(c.quit)
	<-c.ended
}

func (c *fleetMember) quitting() bool {
	select {
	case <-c.quit:
		return true
	default:
		return false
	}
}

// ask sends a request. Like the proxy, it resubmits a request that fails with ErrInactive.
func (c *fleetMember) ask(req kmsg.Request) kmsg.Response {
	if c.cut != nil {
		c.cut <- struct{}{}
		<-c.cut
	}
	if c.direct {
		response, err := c.Upstream.Relay(c.T.Context(), c.name, "g", req, time.Time{})
		if err != nil {
			c.T.Errorf("%s: %v", c.name, err)
		}
		return response
	}
	c.session.Ordinal++
	for {
		a := &coordinatortest.Result{}
		done, client := make(chan struct{}), c.session.Client
		client.Ordinal = c.session.Ordinal
		c.Submit(&coordinator.Request{Body: req, Client: client, Term: c.Status().Term, Done: func(r kmsg.Response, err error) { a.Done(r, err); close(done) }})
		<-done
		if !errors.Is(a.Err, coordinator.ErrInactive) {
			return a.Response
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func (c *fleetMember) run() {
	defer close(c.ended)
	if c.consumer {
		c.runConsumer()
		return
	}
	for !c.quitting() {
		if assigned, ok := c.join(); ok && !c.assign(assigned) {
			c.consume()
		}
	}
	c.commit()
	c.release(nil)
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version, leave.Group, leave.MemberID = 3, "g", c.member
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: c.member, InstanceID: c.instance()}}
	c.ask(leave)
}

func (c *fleetMember) instance() *string {
	if !c.kind.static {
		return nil
	}
	return &c.name
}

// join goes through a JoinGroup and a SyncGroup.
func (c *fleetMember) join() (assigned []int32, ok bool) {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType, join.MemberID = 5, "g", "consumer", c.member
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis, join.InstanceID = 10000, 20000, c.instance()
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Version, subscription.Topics, subscription.Generation = 2, []string{"orders"}, c.generation
	if len(c.owned) > 0 {
		subscription.OwnedPartitions = []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: c.owns()}}
	}
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: c.kind.name, Metadata: subscription.AppendTo(nil)}}
	joined := c.ask(join).(*kmsg.JoinGroupResponse)
	if joined.ErrorCode != 0 {
		c.refused(joined.ErrorCode, joined.MemberID, c.kind.clings)
		return nil, false
	}
	c.member, c.generation = joined.MemberID, joined.Generation
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = 3, "g", c.member, c.generation, c.instance()
	if joined.LeaderID == c.member {
		sync.GroupAssignment = c.kind.distribute(joined.Members)
	}
	synced := c.ask(sync).(*kmsg.SyncGroupResponse)
	if synced.ErrorCode != 0 {
		c.refused(synced.ErrorCode, "", false)
		return nil, false
	}
	assignment := kmsg.ConsumerMemberAssignment{}
	if err := assignment.ReadFrom(synced.MemberAssignment); err != nil {
		c.T.Errorf("%s got an assignment that cannot be read: %v", c.name, err)
	}
	for _, t := range assignment.Topics {
		assigned = append(assigned, t.Partitions...)
	}
	return assigned, true
}

// refused handles an error response.
func (c *fleetMember) refused(code int16, member string, clings bool) {
	switch code {
	case kerr.MemberIDRequired.Code:
		c.member = member
	case kerr.RebalanceInProgress.Code:
	case kerr.UnknownMemberID.Code, kerr.IllegalGeneration.Code:
		if c.member = ""; !clings || c.exactly { // a transactional client begins anew whenever it was out
			c.release(nil)
		}
	case kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code:
		time.Sleep(100 * time.Millisecond)
	default:
		c.T.Errorf("%s is told %s, which ends a consumer", c.name, errorName(code))
		time.Sleep(time.Second)
	}
}

// assign applies an assignment, and reports whether the member must rejoin because it revoked partitions.
func (c *fleetMember) assign(assigned []int32) (again bool) {
	for p := range c.owned {
		again = again || !slices.Contains(assigned, p)
	}
	if again {
		c.commit()
		c.release(assigned)
	}
	for _, p := range assigned {
		if _, has := c.owned[p]; !has {
			c.owned[p] = c.committed(p)
			if c.exactly {
				c.since[p] = c.owned[p]
			}
			c.take(p)
		}
	}
	return again
}

func (c *fleetMember) consume() {
	for !c.quitting() {
		time.Sleep(time.Second)
		c.process()
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = 3, "g", c.member, c.generation, c.instance()
		code := c.ask(beat).(*kmsg.HeartbeatResponse).ErrorCode
		if code == 0 || code == kerr.CoordinatorNotAvailable.Code {
			if time.Now().Second()%3 == 0 {
				c.commit()
			}
			continue
		}
		if code == kerr.RebalanceInProgress.Code {
			if c.commit(); !c.kind.cooperative {
				c.release(nil)
			}
		}
		c.refused(code, "", false)
		return
	}
}

func (c *fleetMember) owns() (all []int32) {
	for p := range c.owned {
		all = append(all, p)
	}
	slices.Sort(all)
	return all
}

func (c *fleetMember) commit() {
	if len(c.owned) == 0 {
		return
	}
	if c.exactly {
		c.transact()
		return
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.MemberID, req.Generation, req.InstanceID = 8, "g", c.member, c.generation, c.instance()
	if c.consumer {
		req.Version = 9
	}
	topic := kmsg.OffsetCommitRequestTopic{Topic: "orders"}
	for p, at := range c.owned {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: at, LeaderEpoch: -1})
	}
	req.Topics = append(req.Topics, topic)
	response := c.ask(req).(*kmsg.OffsetCommitResponse) // a refused one is made up for by processing again
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range response.Topics[0].Partitions {
		if p.ErrorCode == 0 {
			c.done[p.Partition] = max(c.done[p.Partition], c.owned[p.Partition])
		}
	}
}

// committed returns the offset to start from, retrying on errors.
func (c *fleetMember) committed(p int32) int64 {
	for {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Version, req.Group, req.Topics = 7, "g", []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{p}}}
		req.RequireStable = c.exactly
		resp := c.ask(req).(*kmsg.OffsetFetchResponse)
		if resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0 {
			return max(0, resp.Topics[0].Partitions[0].Offset)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *fleetMember) take(p int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if other := c.from[p]; other != "" && !c.exactly { // then only committed offsets count
		c.T.Errorf("%v: partition %d belongs to %s and to %s", time.Now().Format(time.TimeOnly), p, other, c.name)
	}
	c.from[p] = c.name
	if at := c.owned[p]; at > c.next[p] {
		c.T.Errorf("partition %d: %s begins at %d, and %d has not been processed", p, c.name, at, c.next[p])
	}
	if at := c.owned[p]; at < c.done[p] && !c.exactly { // it may no longer be a member, and ask like a member that is
		c.T.Errorf("partition %d: %s begins at %d, and the commit of %d was acknowledged", p, c.name, at, c.done[p])
	}
}

// release revokes all partitions except those in but.
func (c *fleetMember) release(but []int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.owned {
		if !slices.Contains(but, p) {
			delete(c.owned, p)
			delete(c.since, p)
			if c.from[p] == c.name {
				c.from[p] = ""
			}
		}
	}
}

func (c *fleetMember) process() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p, at := range c.owned {
		c.owned[p] = at + 1
		c.next[p] = max(c.next[p], at+1)
	}
}

// distribute gives each member its share. In a cooperative group nobody gets a partition that another still owns. If two claim a
// partition, the newer generation wins (KAFKA-12984).
func (k clientKind) distribute(members []kmsg.JoinGroupResponseMember) (all []kmsg.SyncGroupRequestGroupAssignment) {
	slices.SortFunc(members, func(a, b kmsg.JoinGroupResponseMember) int { return strings.Compare(a.MemberID, b.MemberID) })
	owner, limit := map[int32]int{}, (fleetPartitions+len(members)-1)/len(members)
	shares, newest := make([][]int32, len(members)), map[int32]int32{}
	for i, m := range members {
		subscription := kmsg.NewConsumerMemberMetadata()
		_ = subscription.ReadFrom(m.ProtocolMetadata)
		for _, t := range subscription.OwnedPartitions {
			for _, p := range t.Partitions {
				if at, owned := newest[p]; !owned || subscription.Generation > at {
					owner[p], newest[p] = i, subscription.Generation
				}
			}
		}
	}
	for p := range int32(fleetPartitions) {
		if i, owned := owner[p]; owned && len(shares[i]) < limit {
			shares[i] = append(shares[i], p)
		}
	}
	for p := range int32(fleetPartitions) {
		if _, owned := owner[p]; !owned {
			least := 0
			for i := range shares {
				if len(shares[i]) < len(shares[least]) {
					least = i
				}
			}
			shares[least] = append(shares[least], p)
		}
	}
	for i, m := range members {
		assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "orders", Partitions: shares[i]}}}
		all = append(all, kmsg.SyncGroupRequestGroupAssignment{MemberID: m.MemberID, MemberAssignment: assignment.AppendTo(nil)})
	}
	return all
}

// expectProgress checks that every partition is being consumed.
func (f *fleet) expectProgress() {
	f.T.Helper()
	progress := func() (next [fleetPartitions]int64, owners string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.next, strings.Join(f.from[:], ",")
	}
	before, _ := progress()
	time.Sleep(20 * time.Second)
	after, owners := progress()
	for p := range after {
		if after[p] <= before[p] {
			f.T.Errorf("partition %d is not read any more, after %d; the owners are %s", p, after[p], owners)
		}
	}
}

// home requests a migration, or with validate only returns the current owner.
func (f *fleet) home(to string, validate bool) string {
	f.LastSession++
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validate
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: 32, ResourceName: "g", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: router.HomeConfig, Value: &to}}}}
	asker := &fleetMember{fleet: f, session: f.Session(f.LastSession)}
	r := asker.ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	return strings.TrimSpace(fmt.Sprint(strings.TrimPrefix(errorName(r.ErrorCode), "NONE"), " ", *r.ErrorMessage))
}

// migrate starts a migration and waits for it to finish.
func (f *fleet) migrate(to string) {
	f.T.Helper()
	f.home(to, false)
	f.awaitOwner(to, time.Minute)
}

func (f *fleet) awaitOwner(to string, within time.Duration) {
	f.T.Helper()
	for end := time.Now().Add(within); f.home(to, true) != to; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			f.T.Fatalf("the group has not arrived: %s", f.home(to, true))
		}
	}
}

func withFleet(t *testing.T, modes mirror.Modes, test func(f *fleet)) {
	withFleetOf(t, classicKinds, modes, test)
}

func withFleetOf(t *testing.T, kinds []clientKind, modes mirror.Modes, test func(f *fleet)) {
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			withSidecar(t, modes, func(w *sidecar) {
				f := &fleet{sidecar: w, kind: k}
				w.Upstream.Set(func() { w.Upstream.KIP848 = k.consumers > 0 })
				test(f)
				for _, c := range f.all {
					if !c.quitting() {
						c.stop()
					}
				}
			})
		})
	}
}

var passing = mirror.Modes{Other: mirror.Passthrough}

// Consumers switch to the sidecars one by one. Then the group is repeatedly adopted and handed over.
func TestFleetMigratesToSidecars(t *testing.T) {
	withFleet(t, passing, func(f *fleet) {
		old := []*fleetMember{f.start("a", true), f.start("b", true), f.start("c", true)}
		f.expectProgress()
		for i, c := range old {
			c.stop()
			f.start(fmt.Sprint("new-", i), false)
			f.expectProgress()
		}
		for range 2 {
			f.migrate("here")
			f.expectProgress()
			f.Is(f.Upstream.Members(t), "offset-sidecar.shop")
			f.mu.Lock()
			committed := f.done[0]
			f.mu.Unlock()
			time.Sleep(10 * time.Second)
			if at := f.Upstream.Offset(t); at < committed {
				t.Errorf("the upstream is at %d, and %d was committed", at, committed)
			}
			f.migrate("upstream")
			f.expectProgress()
		}
	})
}
