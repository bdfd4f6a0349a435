package router_test

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const fleetPartitions = 3 // of orders

// fleet is a group of consumers, some of them behind the sidecar. It records partition owners and processed records.
type fleet struct {
	*sidecar
	kind         clientKind
	mu           sync.Mutex
	nextRecord   [fleetPartitions]int64 // the first unprocessed record
	owners       [fleetPartitions]string
	acknowledged [fleetPartitions]int64 // the newest acknowledged commits
	rewound      bool                   // an operator has moved an offset back
	members      []*fleetMember

	rebalanceTimeout time.Duration // of its members; 20 s if zero
	sessionTimeout   time.Duration // of its classic members; 10 s if zero

	illegalGenerations int // responses to classic members, which then lose their partitions without a commit

	// dropsResponse reports whether a KIP-848 heartbeat response is lost on its way to the member. It is guarded by mu.
	dropsResponse func() bool

	transactional    bool // members commit offsets in the same transaction as their output
	omitsMemberID    bool // transactional commits carry no member id
	abortsEveryThird bool // the application aborts every third transaction
	produced         [fleetPartitions]map[int64]int
	aborted          int
}

// clientKind is how a client library behaves in a rebalance.
type clientKind struct {
	name               string
	cooperative        bool
	static             bool // its members have instance ids
	keepsPartitions    bool // it keeps its partitions when a JoinGroup is answered UNKNOWN_MEMBER_ID
	omitsFullHeartbeat bool // like librdkafka, it sends no full heartbeat after a timeout or COORDINATOR_LOAD_IN_PROGRESS
	kip848Every        int  // every n-th member uses the consumer protocol; 0 for none
}

var classicKinds = []clientKind{{name: "eager"}, {name: "static", static: true}, {name: "cooperative as Java", cooperative: true}, {name: "cooperative as franz-go", cooperative: true, keepsPartitions: true}}

// fleetMember is one consumer of a fleet.
type fleetMember struct {
	*fleet
	name         string
	direct       bool
	kip848       bool // it uses the consumer protocol
	session      *coordinatortest.Session
	memberID     string
	generation   int32
	owned        map[int32]int64 // positions
	txnStart     map[int32]int64 // positions at the start of its transaction
	producer     int64
	epoch        int16
	transactions int // started so far
	quit         chan struct{}
	stopped      chan struct{}
	hangs        atomic.Bool   // it ignores new assignments and rebalances
	pollsOnce    atomic.Bool   // a KIP-848 member that hangs applies its assignment once
	stalls       atomic.Bool   // it processes no records
	isKilled     atomic.Bool   // it does not leave when it stops
	keepsPlace   atomic.Bool   // a static KIP-848 member leaves only for now
	disconnected chan struct{} // full while the member is disconnected
}

func (f *fleet) start(name string, direct bool) *fleetMember {
	f.LastSession++
	c := &fleetMember{fleet: f, name: name, direct: direct, session: f.Session(f.LastSession), owned: map[int32]int64{}, quit: make(chan struct{}), disconnected: make(chan struct{}, 1), stopped: make(chan struct{})}
	c.session.Client.ID = name
	c.kip848 = f.kind.kip848Every > 0 && len(f.members)%f.kind.kip848Every == 0
	f.members = append(f.members, c)
	if f.transactional {
		c.producer, c.txnStart = int64(len(f.members)), map[int32]int64{}
		f.Upstream.WithLock(func() { c.epoch = f.Upstream.Txns.Begin(c.producer) })
	}
	go c.run()
	return c
}

func (f *fleet) rebalanceMillis() int32 {
	return int32(cmp.Or(f.rebalanceTimeout, 20*time.Second).Milliseconds())
}

func (c *fleetMember) stop() {
	close(c.quit)
	<-c.stopped
}

func (c *fleetMember) quitting() bool {
	select {
	case <-c.quit:
		return true
	default:
		return false
	}
}

// send sends a request. Like the proxy, it resubmits a request that fails with ErrInactive.
func (c *fleetMember) send(req kmsg.Request) kmsg.Response {
	if c.disconnected != nil {
		c.disconnected <- struct{}{}
		<-c.disconnected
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
	defer close(c.stopped)
	if c.kip848 {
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
	if c.isKilled.Load() {
		return
	}
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version, leave.Group, leave.MemberID = 3, "g", c.memberID
	leave.Members = []kmsg.LeaveGroupRequestMember{{MemberID: c.memberID, InstanceID: c.instance()}}
	c.send(leave)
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
	join.Version, join.Group, join.ProtocolType, join.MemberID = 5, "g", "consumer", c.memberID
	join.SessionTimeoutMillis = int32(cmp.Or(c.sessionTimeout, 10*time.Second).Milliseconds())
	join.RebalanceTimeoutMillis, join.InstanceID = c.rebalanceMillis(), c.instance()
	subscription := kmsg.NewConsumerMemberMetadata()
	subscription.Version, subscription.Topics, subscription.Generation = 2, []string{"orders"}, c.generation
	if len(c.owned) > 0 {
		subscription.OwnedPartitions = []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: c.ownedPartitions()}}
	}
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: c.kind.name, Metadata: subscription.AppendTo(nil)}}
	joined := c.send(join).(*kmsg.JoinGroupResponse)
	if joined.ErrorCode != 0 {
		c.handleError(joined.ErrorCode, joined.MemberID, c.kind.keepsPartitions)
		return nil, false
	}
	c.memberID, c.generation = joined.MemberID, joined.Generation
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = 3, "g", c.memberID, c.generation, c.instance()
	if joined.LeaderID == c.memberID {
		sync.GroupAssignment = c.kind.computeAssignment(joined.Members)
	}
	synced := c.send(sync).(*kmsg.SyncGroupResponse)
	if synced.ErrorCode != 0 {
		c.handleError(synced.ErrorCode, "", false)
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

// handleError handles an error response.
func (c *fleetMember) handleError(code int16, member string, keepsPartitions bool) {
	if code == kerr.IllegalGeneration.Code {
		c.mu.Lock()
		c.illegalGenerations++
		c.mu.Unlock()
	}
	switch code {
	case kerr.MemberIDRequired.Code:
		c.memberID = member
	case kerr.RebalanceInProgress.Code:
	case kerr.UnknownMemberID.Code, kerr.IllegalGeneration.Code:
		if c.memberID = ""; !keepsPartitions || c.transactional { // a fenced transactional client always starts over
			c.release(nil)
		}
	case kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code:
		time.Sleep(100 * time.Millisecond)
	default:
		c.T.Errorf("%s got the fatal error %s", c.name, errorName(code))
		time.Sleep(time.Second)
	}
}

// assign applies an assignment, and reports whether the member must rejoin because it revoked partitions.
func (c *fleetMember) assign(assigned []int32) (rejoin bool) {
	for p := range c.owned {
		rejoin = rejoin || !slices.Contains(assigned, p)
	}
	if rejoin {
		c.commit()
		c.release(assigned)
	}
	for _, p := range assigned {
		if _, has := c.owned[p]; !has {
			c.owned[p] = c.fetchCommitted(p)
			if c.transactional {
				c.txnStart[p] = c.owned[p]
			}
			c.acquire(p)
		}
	}
	return rejoin
}

func (c *fleetMember) consume() {
	for !c.quitting() {
		time.Sleep(time.Second)
		c.process()
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = 3, "g", c.memberID, c.generation, c.instance()
		code := c.send(beat).(*kmsg.HeartbeatResponse).ErrorCode
		if code == 0 || code == kerr.CoordinatorNotAvailable.Code || c.hangs.Load() {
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
		c.handleError(code, "", false)
		return
	}
}

func (c *fleetMember) ownedPartitions() (all []int32) {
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
	if c.transactional {
		c.transact()
		return
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.MemberID, req.Generation, req.InstanceID = 8, "g", c.memberID, c.generation, c.instance()
	if c.kip848 {
		req.Version = 9
	}
	topic := kmsg.OffsetCommitRequestTopic{Topic: "orders"}
	for p, at := range c.owned {
		topic.Partitions = append(topic.Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: at, LeaderEpoch: -1})
	}
	req.Topics = append(req.Topics, topic)
	response := c.send(req).(*kmsg.OffsetCommitResponse) // after a rejection, the records are processed again
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range response.Topics[0].Partitions {
		if p.ErrorCode == 0 {
			c.acknowledged[p.Partition] = max(c.acknowledged[p.Partition], c.owned[p.Partition])
		}
	}
}

// fetchCommitted returns the offset to start from, retrying on errors.
func (c *fleetMember) fetchCommitted(p int32) int64 {
	for {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Version, req.Group, req.Topics = 7, "g", []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{p}}}
		req.RequireStable = c.transactional
		resp := c.send(req).(*kmsg.OffsetFetchResponse)
		if resp.ErrorCode == 0 && resp.Topics[0].Partitions[0].ErrorCode == 0 {
			return max(0, resp.Topics[0].Partitions[0].Offset)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (c *fleetMember) acquire(p int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if other := c.owners[p]; other != "" && !c.transactional { // then only committed offsets count
		c.T.Errorf("%v: partition %d belongs to %s and to %s", time.Now().Format(time.TimeOnly), p, other, c.name)
	}
	c.owners[p] = c.name
	if at := c.owned[p]; at > c.nextRecord[p] {
		c.T.Errorf("partition %d: %s starts at %d, and %d has not been processed", p, c.name, at, c.nextRecord[p])
	}
	if at := c.owned[p]; at < c.acknowledged[p] && !c.rewound && !c.transactional { // a transactional client may have been fenced
		c.T.Errorf("partition %d: %s starts at %d, and the commit of %d was acknowledged", p, c.name, at, c.acknowledged[p])
	}
}

// release revokes all partitions except those in keep.
func (c *fleetMember) release(keep []int32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.owned {
		if !slices.Contains(keep, p) {
			delete(c.owned, p)
			delete(c.txnStart, p)
			if c.owners[p] == c.name {
				c.owners[p] = ""
			}
		}
	}
}

func (c *fleetMember) process() {
	if c.stalls.Load() {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for p, at := range c.owned {
		c.owned[p] = at + 1
		c.nextRecord[p] = max(c.nextRecord[p], at+1)
	}
}

// computeAssignment returns each member's share. In a cooperative group nobody gets a partition that another still
// owns. If two claim a partition, the newer generation wins (KAFKA-12984).
func (k clientKind) computeAssignment(members []kmsg.JoinGroupResponseMember) (all []kmsg.SyncGroupRequestGroupAssignment) {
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

// currentOwners returns the name of each partition's owner, or "" for a partition without one.
func (f *fleet) currentOwners() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.owners[:])
}

// disown lets other members acquire the partitions of a member that is cut off.
func (f *fleet) disown(member string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for p, owner := range f.owners {
		if owner == member {
			f.owners[p] = ""
		}
	}
}

// lastAcknowledged returns the offset of a partition's newest acknowledged commit.
func (f *fleet) lastAcknowledged(partition int) int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.acknowledged[partition]
}

// expectProgress checks that every partition is being consumed.
func (f *fleet) expectProgress() {
	f.T.Helper()
	progress := func() (next [fleetPartitions]int64, owners string) {
		f.mu.Lock()
		defer f.mu.Unlock()
		return f.nextRecord, strings.Join(f.owners[:], ",")
	}
	before, _ := progress()
	time.Sleep(20 * time.Second)
	after, owners := progress()
	for p := range after {
		if after[p] <= before[p] {
			f.T.Errorf("partition %d is stuck at offset %d; the owners are %s", p, after[p], owners)
		}
	}
}

// requestOwner requests a migration, or with validate only returns the current owner.
func (f *fleet) requestOwner(to string, validate bool) string {
	f.LastSession++
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validate
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: 32, ResourceName: "g", Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: command.HomeConfig, Value: &to}}}}
	admin := &fleetMember{fleet: f, session: f.Session(f.LastSession)}
	r := admin.send(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
	return strings.TrimSpace(fmt.Sprint(strings.TrimPrefix(errorName(r.ErrorCode), "NONE"), " ", *r.ErrorMessage))
}

// startEvicting requests a migration, and waits until its starts have been looked up.
func (f *fleet) startEvicting(to string) {
	// The lookup would wait behind the placeholder's join, which takes as long as a first rebalance.
	time.Sleep(group.DefaultConfig().InitialRebalanceDelay + time.Second)
	f.requestOwner(to, false)
	synctest.Wait()
}

// startMigration requests a migration. A failover that coincides with an adoption's LeaveGroup makes the sidecars
// refuse a handover for a while, so it then tries once more, at the time that they name.
func (f *fleet) startMigration(to string) {
	if _, left, refused := strings.Cut(f.requestOwner(to, false), "try again in "); refused {
		wait, _ := time.ParseDuration(left)
		time.Sleep(wait + time.Second)
		f.requestOwner(to, false)
	}
}

// migrate starts a migration and waits for it to finish.
func (f *fleet) migrate(to string) {
	f.T.Helper()
	f.requestOwner(to, false)
	f.awaitOwner(to, time.Minute)
}

func (f *fleet) awaitOwner(to string, within time.Duration) {
	f.T.Helper()
	for end := time.Now().Add(within); f.requestOwner(to, true) != to; time.Sleep(50 * time.Millisecond) {
		if time.Now().After(end) {
			f.T.Fatalf("the migration has not finished: %s\n%s", f.requestOwner(to, true), f.LogOutput.String())
		}
	}
}

func withFleet(t *testing.T, modes ownership.Modes, test func(f *fleet)) {
	withFleetOf(t, classicKinds, modes, test)
}

func withFleetOf(t *testing.T, kinds []clientKind, modes ownership.Modes, test func(f *fleet)) {
	for _, k := range kinds {
		t.Run(k.name, func(t *testing.T) {
			withSidecar(t, modes, func(w *sidecar) {
				f := &fleet{sidecar: w, kind: k}
				w.Upstream.WithLock(func() { w.Upstream.KIP848 = k.kip848Every > 0 })
				test(f)
				for _, c := range f.members {
					if !c.quitting() {
						c.stop()
					}
				}
			})
		})
	}
}

var passthrough = ownership.Modes{Other: ownership.Passthrough}

// Consumers switch to the sidecars one by one. Then the group is repeatedly adopted and handed over.
func TestFleetMigratesToSidecars(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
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
			f.ExpectEqual(f.Upstream.Members(t), "offset-sidecar.shop")
			committed := f.lastAcknowledged(0)
			time.Sleep(10 * time.Second)
			if at := f.Upstream.Offset(t); at < committed {
				t.Errorf("the upstream is at %d, and %d was committed", at, committed)
			}
			f.migrate("upstream")
			f.expectProgress()
		}
	})
}
