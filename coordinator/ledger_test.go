package coordinator

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// ledger is a replicated log that the test controls, with a coordinator on each replica. The test decides which replica
// leads, which entries are appended and replicated, and when a replica learns of them. It follows the rules of raft and
// of replicate's FSM, so only possible schedules occur.
type ledger struct {
	t        testing.TB
	log      []logged
	term     uint64 // the newest term
	leader   *replica
	replicas []*replica
}

// logged is an entry with the raft term in which it was appended. Its index is its 1-based position.
type logged struct {
	term  uint64
	entry replicate.Entry
}

// replica is one sidecar: its coordinator and its view of the log.
type replica struct {
	*ledger
	c          *Coordinator
	events     chan replicate.Event
	entries    chan replicate.Entry
	activeTerm uint64            // the term in which its coordinator was activated, or 0
	tail       []replicate.Entry // appended as leader, but not replicated
	applied    int               // number of entries delivered
	last       uint64            // the term whose entries the FSM accepts
	next       uint64            // the sequence number that it expects next
	fences     []pendingFence
	hold       bool // read barriers wait for the test instead of completing immediately
	late       bool // only the test reports entries as stored
	resigned   []uint64
}

type pendingFence struct {
	term uint64
	done func(error)
}

func (r *replica) Events() <-chan replicate.Event  { return r.events }
func (r *replica) Entries() chan<- replicate.Entry { return r.entries }
func (r *replica) Resign(term uint64)              { r.resigned = append(r.resigned, term) }
func (r *replica) CheckDir() error                 { return nil }
func (r *replica) Full() bool                      { return false }

func (r *replica) ReadBarrier(term uint64, done func(error)) {
	if r.hold {
		r.fences = append(r.fences, pendingFence{term, done})
		return
	}
	done(r.leads(term))
}

// holdFences sets whether read barriers wait for the test.
func (r *replica) holdFences(hold bool) {
	synctest.Wait()
	r.hold = hold
}

// leads returns the correct result of a read barrier.
func (r *replica) leads(term uint64) error {
	if r.leader != r || r.term() != term {
		return replicate.ErrNotLeader
	}
	return nil
}

func (r *replica) term() uint64 { return r.ledger.term }

func (r *replica) Latest(yield func(replicate.Record) error) error {
	for _, record := range r.newest(r.applied) {
		if record.Value != nil {
			if err := yield(record); err != nil {
				return err
			}
		}
	}
	return nil
}

// Read yields the applied records in order. Offsets are counted across all partitions.
func (r *replica) Read(partition int32, _ int64, yield func(replicate.StoredRecord) bool) error {
	offset := int64(0)
	for _, records := range r.counted(r.applied) {
		for _, record := range records {
			if record.Partition == partition && !yield(replicate.StoredRecord{Record: record, Offset: offset}) {
				return nil
			}
			offset++
		}
	}
	return nil
}

// newest returns the newest record of each key in the first n entries.
func (l *ledger) newest(n int) map[string]replicate.Record {
	newest := map[string]replicate.Record{}
	for _, records := range l.counted(n) {
		for _, record := range records {
			newest[string(record.Key)] = record
		}
	}
	return newest
}

// counted returns the records of the accepted entries among the first n, by 0-based index.
func (l *ledger) counted(n int) [][]replicate.Record {
	records := make([][]replicate.Record, n)
	term, next := uint64(0), uint64(0)
	for i, e := range l.log[:n] {
		if counts(e, term, next) {
			term, next = e.entry.Term, e.entry.Sequence+1
			records[i] = e.entry.Records
		}
	}
	return records
}

// counts implements the FSM's rule for accepting an entry.
func counts(e logged, term, next uint64) bool {
	switch {
	case e.entry.Term != e.term:
		return false
	case e.entry.Term == term:
		return e.entry.Sequence == next
	}
	return e.entry.Term > term && e.entry.Sequence == 1
}

// withReplicas runs a test with n coordinators, of which the first is active in term 1.
func withReplicas(t *testing.T, n int, test func(l *ledger)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := &ledger{t: t}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, n)
		for range n {
			r := &replica{ledger: l, events: make(chan replicate.Event), entries: make(chan replicate.Entry)}
			config := Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: 500 * time.Millisecond}
			config.Group.Catalog = ordersCatalog{}
			config.Group.InitialRebalanceDelay, config.Group.Consumer.SessionTimeout = 0, 10*time.Second
			r.c = New(config, r, &onlyOrders{}, slog.New(slog.DiscardHandler), nil)
			l.replicas = append(l.replicas, r)
			go func() { ended <- r.c.Run(ctx) }()
			r.event(replicate.Event{Kind: replicate.Reset})
		}
		l.elect(l.replicas[0], 0)
		test(l)
		cancel()
		for range n {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	})
}

func (r *replica) event(e replicate.Event) {
	r.events <- e
	synctest.Wait()
}

// append moves the offered entry into r's local log, if there is one and not too many are in flight.
func (r *replica) append() bool {
	synctest.Wait()
	if len(r.tail) >= replicate.EntriesInFlight {
		return false
	}
	select {
	case e := <-r.entries:
		r.tail = append(r.tail, e)
		synctest.Wait()
		return true
	default:
		return false
	}
}

func (r *replica) mustAppend() {
	r.t.Helper()
	if !r.append() {
		r.t.Fatal("no entry was offered")
	}
}

// replicate replicates the first n entries of the leader's own log to a majority.
func (r *replica) replicate(n int) {
	r.t.Helper()
	if r.leader != r {
		r.t.Fatal("only the leader replicates")
	}
	for _, e := range r.tail[:n] {
		r.log = append(r.log, logged{r.term(), e})
	}
	r.tail = slices.Clone(r.tail[n:])
}

// deliver delivers replicated entries.
func (r *replica) deliver() {
	for r.deliverOne() {
	}
}

func (r *replica) deliverOne() bool {
	if r.applied == len(r.log) {
		return false
	}
	e := r.log[r.applied]
	r.applied++
	event := replicate.Event{Kind: replicate.Ignored, Term: e.entry.Term, Sequence: e.entry.Sequence, Index: uint64(r.applied)}
	if counts(e, r.last, r.next) {
		r.last, r.next = e.entry.Term, e.entry.Sequence+1
		event.Kind, event.Records, event.Stored = replicate.Applied, e.entry.Records, !r.late
	}
	r.event(event)
	return true
}

// work makes the log handle all entries that r's coordinator offers.
func (r *replica) work() {
	r.t.Helper()
	for r.append() {
		r.replicate(len(r.tail))
		r.deliver()
	}
}

// fail reports all entries in r's local log as lost, as raft does to a former leader.
func (r *replica) fail() {
	tail := r.tail
	r.tail = nil
	for _, e := range tail {
		r.event(replicate.Event{Kind: replicate.Failed, Term: e.Term, Sequence: e.Sequence, Err: replicate.ErrNotLeader})
	}
}

// depose notifies r's coordinator that its term is over.
func (r *replica) depose() {
	if r.activeTerm != 0 {
		r.event(replicate.Event{Kind: replicate.Inactive, Term: r.activeTerm})
		r.activeTerm = 0
	}
}

// elect starts a term in which r leads and its coordinator is active. The first `live` unreplicated entries of the
// former leader survive in r's log. The former leader is not notified.
func (l *ledger) elect(r *replica, live int) {
	l.start(r, live)
	l.activate()
}

func (l *ledger) start(r *replica, live int) {
	l.t.Helper()
	synctest.Wait() // running requests may ask for the leader
	if live > 0 {
		l.leader.replicate(live)
	}
	l.term++
	l.leader = r
}

// activate activates the leader's coordinator, after all earlier entries have been delivered.
func (l *ledger) activate() {
	r := l.leader
	r.deliver()
	r.depose()
	r.activeTerm = l.term
	r.event(replicate.Event{Kind: replicate.Active, Term: l.term})
}

// failover makes r the leader and notifies the former one.
func (l *ledger) failover(r *replica, live int) {
	l.t.Helper()
	before := l.leader
	l.elect(r, live)
	if before != r {
		before.tail = nil
		before.depose()
		before.deliver()
	}
}

// fill fills the open entry to its limit, so that it is offered while another is in flight.
func (r *replica) fill() (all []*sent) {
	s := newSession(r.c, 202)
	for range maxEntryRequests + 1 {
		other := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		other.Group = "filler"
		all = append(all, s.Send(other))
	}
	return all
}

// consumer is a current or future member of group g.
type consumer struct {
	*session
	version    int16 // of JoinGroup
	member     string
	instance   *string
	generation int32
	leader     bool
	members    []string // the member list that it received as leader
}

func newConsumer(r *replica, id byte, version int16) *consumer {
	return &consumer{session: newSession(r.c, id), version: version}
}

func (m *consumer) join() *sent {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType = m.version, "g", "consumer"
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 10_000, 60_000
	join.MemberID, join.InstanceID = m.member, m.instance
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{byte(m.Client.Session[0])}}}
	return m.Send(join)
}

// joined records a JoinGroup response, if it is one that a member acts on.
func (m *consumer) joined(a *sent) {
	r, ok := a.Response.(*kmsg.JoinGroupResponse)
	if !ok {
		return
	}
	if r.MemberID != "" {
		m.member = r.MemberID
	}
	if r.ErrorCode == 0 {
		m.generation, m.leader, m.members = r.Generation, r.LeaderID == r.MemberID, nil
		for _, other := range r.Members {
			m.members = append(m.members, other.MemberID)
		}
	}
}

// sync asks for the assignment; the leader assigns each member its own id.
func (m *consumer) sync() *sent {
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.Generation, sync.MemberID, sync.InstanceID = 3, "g", m.generation, m.member, m.instance
	if m.leader {
		for _, id := range m.members {
			sync.GroupAssignment = append(sync.GroupAssignment, kmsg.SyncGroupRequestGroupAssignment{MemberID: id, MemberAssignment: []byte(id)})
		}
	}
	return m.Send(sync)
}

func (m *consumer) heartbeat() *sent {
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Version, heartbeat.Group, heartbeat.Generation, heartbeat.MemberID, heartbeat.InstanceID = 3, "g", m.generation, m.member, m.instance
	return m.Send(heartbeat)
}

// isAssigned checks that a sync was answered with the member's own assignment.
func (m *consumer) isAssigned(t testing.TB, a *sent) {
	t.Helper()
	synctest.Wait()
	r, ok := a.Response.(*kmsg.SyncGroupResponse)
	if !ok || r.ErrorCode != 0 || string(r.MemberAssignment) != m.member {
		t.Errorf("%s synced: %v, %+v", m.member, a, a.Response)
	}
}

// join makes all the consumers join at the leading replica, until they are members of one generation.
func (l *ledger) join(members ...*consumer) {
	l.t.Helper()
	joins := map[*consumer]*sent{}
	for _, m := range members {
		joins[m] = m.join()
		l.leader.work()
	}
	for range 100 {
		last := members[0].generation
		same := true
		for _, m := range members {
			synctest.Wait()
			if a := joins[m]; a != nil && a.String() != "parked" {
				m.joined(a)
				delete(joins, m)
				if r := a.Response.(*kmsg.JoinGroupResponse); r.ErrorCode != 0 {
					joins[m] = m.join()
				}
			} else if a == nil && m.heartbeatIsRebalance() {
				joins[m] = m.join()
			}
			l.leader.work()
			same = same && joins[m] == nil && m.generation == last
		}
		if same {
			return
		}
	}
	l.t.Fatalf("the members do not get together: %v", joins)
}

func (m *consumer) heartbeatIsRebalance() bool {
	a := m.heartbeat()
	synctest.Wait()
	return a.String() == "REBALANCE_IN_PROGRESS"
}

// stable makes the consumers join and sync.
func (l *ledger) stable(members ...*consumer) {
	l.t.Helper()
	l.join(members...)
	syncs := map[*consumer]*sent{}
	for _, m := range members {
		syncs[m] = m.sync()
	}
	l.leader.work()
	for m, a := range syncs {
		m.isAssigned(l.t, a)
	}
}

// described returns the group's state and members. The generation is not included, because only members see it.
func (l *ledger) described() string {
	l.t.Helper()
	describe := kmsg.NewPtrDescribeGroupsRequest()
	describe.Version, describe.Groups = 5, []string{"g"}
	a := newSession(l.leader.c, 200).Submit(describe)
	synctest.Wait()
	r, ok := a.Response.(*kmsg.DescribeGroupsResponse)
	if !ok {
		return a.String()
	}
	return fmt.Sprintf("%s %d", r.Groups[0].State, len(r.Groups[0].Members))
}

func (l *ledger) isDescribed(want string) {
	l.t.Helper()
	if got := l.described(); got != want {
		l.t.Errorf("the group is %q, want %q", got, want)
	}
}

// offset returns the active coordinator's committed offset.
func (l *ledger) offset() string {
	a := newSession(l.leader.c, 201).Submit(fetch())
	synctest.Wait()
	return a.String()
}

func (l *ledger) isCommitted(want string) {
	l.t.Helper()
	if got := l.offset(); got != want {
		l.t.Errorf("the committed offset is %s, want %s", got, want)
	}
}
