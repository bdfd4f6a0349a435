package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// manualLog is a log that the test controls: the test takes each offered entry and decides its fate. A real log cannot
// produce these schedules on demand.
type manualLog struct {
	t        *testing.T
	events   chan replicate.Event
	entries  chan replicate.Entry
	stored   []replicate.Record // returned by Latest
	mu       sync.Mutex
	past     []replicate.Record // returned by Read
	resigned []uint64
	fences   []func(error) // pending read barriers, if hold is set
	hold     bool          // read barriers wait for the test
	full     atomic.Bool   // the disk is full
	fails    atomic.Bool   // every append fails
	forgets  bool          // Read returns nothing
}

func (h *manualLog) Events() <-chan replicate.Event  { return h.events }
func (h *manualLog) Entries() chan<- replicate.Entry { return h.entries }
func (h *manualLog) Full() bool                      { return h.full.Load() }
func (h *manualLog) Resign(term uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.resigned = append(h.resigned, term)
}

// resignations returns the terms resigned from so far.
func (h *manualLog) resignations() []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.resigned
}

func (h *manualLog) Latest(yield func(replicate.Record) error) error {
	for _, r := range h.stored {
		if err := yield(r); err != nil {
			return err
		}
	}
	return nil
}
func (h *manualLog) Read(_ int32, _ int64, f func(replicate.StoredRecord) bool) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range h.past {
		f(replicate.StoredRecord{Record: r})
	}
	return nil
}

// keep adds records to those that Read returns.
func (h *manualLog) keep(records []replicate.Record) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.forgets {
		h.past = append(h.past, records...)
	}
}

func (h *manualLog) ReadBarrier(_ uint64, done func(error)) {
	if !h.hold {
		done(nil)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fences = append(h.fences, done)
}

// take takes the entry currently offered. ok is false if there is none.
func (h *manualLog) take() (e replicate.Entry, ok bool) {
	synctest.Wait()
	select {
	case e = <-h.entries:
		synctest.Wait()
		return e, true
	default:
		return e, false
	}
}

func (h *manualLog) mustTake() replicate.Entry {
	h.t.Helper()
	e, ok := h.take()
	if !ok {
		h.t.Fatal("no entry was offered")
	}
	return e
}

func (h *manualLog) event(e replicate.Event) {
	h.events <- e
	synctest.Wait()
}

func (h *manualLog) applied(e replicate.Entry) {
	h.event(replicate.Event{Kind: replicate.Applied, Term: e.Term, Sequence: e.Sequence, Records: e.Records, Stored: true})
}

// onlyOrders is an upstream with one topic, "orders", of three partitions. The topic "late" appears after a Refresh.
type onlyOrders struct {
	late        map[string]bool
	refresh     func(done func(error)) // nil completes immediately
	recreations atomic.Int32           // how many times orders was recreated
	gone        atomic.Bool            // orders is deleted
}

func (o *onlyOrders) Topic(name string) ([16]byte, int32, bool) {
	if name == "orders" && !o.gone.Load() || o.late[name] {
		return [16]byte{1, byte(o.recreations.Load())}, 3, true
	}
	return [16]byte{}, 0, false
}
func (o *onlyOrders) TopicName([16]byte) (string, bool) { return "", false }
func (o *onlyOrders) Fresh(string, time.Duration) bool  { return true }
func (o *onlyOrders) Refresh(_ []string, _ [][16]byte, done func(error)) {
	if o.refresh == nil {
		done(nil)
		return
	}
	o.refresh(done)
}

// ordersCatalog is the same upstream, for KIP-848 groups.
type ordersCatalog struct{}

var ordersID = [16]byte{1}

func (ordersCatalog) Watch(name string) (id [16]byte, partitions int32, certain bool) {
	if name == "orders" {
		return ordersID, 3, true
	}
	return id, 0, true
}
func (ordersCatalog) Matching(string) ([]string, bool)     { return nil, true }
func (ordersCatalog) Racks(string) [][]string              { return nil }
func (ordersCatalog) TopicName(id [16]byte) (string, bool) { return "orders", id == ordersID }

// cachedTopics holds the upstream's topic as of the last refresh.
type cachedTopics struct {
	*onlyOrders
	id    [16]byte
	at    time.Time
	hangs bool
}

func (r *cachedTopics) Topic(name string) ([16]byte, int32, bool) { return r.id, 3, name == "orders" }
func (r *cachedTopics) Fresh(_ string, within time.Duration) bool { return time.Since(r.at) < within }
func (r *cachedTopics) Refresh(_ []string, _ [][16]byte, done func(error)) {
	if r.hangs {
		time.AfterFunc(2*time.Second, func() { done(errors.New("no answer")) })
		return
	}
	r.at = time.Now()
	r.id, _, _ = r.onlyOrders.Topic("orders")
	done(nil)
}

// bubble runs a test with a coordinator that is active in term 1, on a manualLog.
func bubble(t *testing.T, topics *onlyOrders, test func(c *Coordinator, h *manualLog)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := &manualLog{t: t, events: make(chan replicate.Event), entries: make(chan replicate.Entry)}
		config := Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: 500 * time.Millisecond}
		config.Group.InitialRebalanceDelay = 0
		c := New(config, h, topics, slog.New(slog.DiscardHandler), nil)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		h.event(replicate.Event{Kind: replicate.Reset})
		h.event(replicate.Event{Kind: replicate.Active, Term: 1})
		test(c, h)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// answer holds the arguments of Done. Until Done is called, the request is parked.
type answer struct {
	mu       sync.Mutex
	response kmsg.Response
	err      error
	calls    int
}

func (a *answer) done(response kmsg.Response, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.response, a.err = response, err
	a.calls++
}

func (a *answer) String() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch {
	case a.calls == 0:
		return "parked"
	case a.calls > 1:
		return fmt.Sprintf("answered %d times", a.calls)
	case a.err != nil:
		return a.err.Error()
	}
	switch r := a.response.(type) {
	case *kmsg.OffsetCommitResponse:
		return errorName(r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.TxnOffsetCommitResponse:
		return errorName(r.Topics[0].Partitions[0].ErrorCode)
	case *kmsg.OffsetFetchResponse:
		if code := r.Groups[0].ErrorCode; code != 0 {
			return errorName(code)
		}
		return fmt.Sprint(r.Groups[0].Topics[0].Partitions[0].Offset)
	case *kmsg.HeartbeatResponse:
		return errorName(r.ErrorCode)
	case *kmsg.JoinGroupResponse:
		return fmt.Sprintf("%s generation %d", errorName(r.ErrorCode), r.Generation)
	case *kmsg.SyncGroupResponse:
		return errorName(r.ErrorCode)
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if r.Assignment == nil {
			return errorName(r.ErrorCode)
		}
		return fmt.Sprint(errorName(r.ErrorCode), " epoch ", r.MemberEpoch, " ", partitionsIn(r.Assignment))
	case *kmsg.ShareGroupHeartbeatResponse:
		return errorName(r.ErrorCode)
	case *kmsg.StreamsGroupHeartbeatResponse:
		return errorName(r.ErrorCode)
	case *kmsg.DeleteGroupsResponse:
		return errorName(r.Groups[0].ErrorCode)
	}
	return fmt.Sprintf("%T", a.response)
}

func errorName(code int16) string {
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return "NONE"
}

func (a *answer) is(t *testing.T, want string) {
	t.Helper()
	synctest.Wait()
	if got := a.String(); got != want {
		t.Errorf("the answer is %q, want %q", got, want)
	}
}

// session submits the requests of one client connection.
type session struct {
	c       *Coordinator
	client  group.Client
	ordinal uint64
}

func newSession(c *Coordinator, id byte) *session {
	return &session{c: c, client: group.Client{ID: "test", Host: "/127.0.0.1", Session: group.Session{id}}}
}

func (s *session) submit(body kmsg.Request) *answer {
	s.ordinal++
	return s.resubmit(body, s.ordinal)
}

func (s *session) resubmit(body kmsg.Request, ordinal uint64) *answer {
	a := &answer{}
	client := s.client
	client.Ordinal = ordinal
	s.c.Submit(&Request{Body: body, Client: client, Term: s.c.Status().Term, Done: a.done})
	return a
}

func commit(topic string, offset int64) kmsg.Request {
	r := kmsg.NewPtrOffsetCommitRequest()
	r.Version, r.Group, r.Generation = 8, "g", -1
	partition := kmsg.NewOffsetCommitRequestTopicPartition()
	partition.Offset = offset
	rt := kmsg.NewOffsetCommitRequestTopic()
	rt.Topic, rt.Partitions = topic, append(rt.Partitions, partition)
	r.Topics = append(r.Topics, rt)
	return r
}

func fetch() kmsg.Request {
	r := kmsg.NewPtrOffsetFetchRequest()
	r.Version = 8
	rg := kmsg.NewOffsetFetchRequestGroup()
	rg.Group = "g"
	rt := kmsg.NewOffsetFetchRequestGroupTopic()
	rt.Topic, rt.Partitions = "orders", []int32{0}
	rg.Topics = append(rg.Topics, rt)
	r.Groups = append(r.Groups, rg)
	return r
}

func TestCommitIsAnsweredOnceReplicated(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.submit(commit("orders", 5))
		e := h.mustTake()
		committed.is(t, "parked")
		if e.Term != 1 || e.Sequence != 1 {
			t.Errorf("entry is (%d, %d), want (1, 1)", e.Term, e.Sequence)
		}
		h.applied(e)
		committed.is(t, "NONE")
	})
}

func TestFetchOmitsUnreplicatedOffsets(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s, other := newSession(c, 1), newSession(c, 2)
		s.submit(commit("orders", 5))
		fetched := other.submit(fetch())
		e := h.mustTake()
		fetched.is(t, "parked")
		h.applied(e)
		fetched.is(t, "5")
	})
}

func TestFetchWaitsForBarrierStartedAfterIt(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.hold = true
		s := newSession(c, 1)
		first := s.submit(fetch())
		synctest.Wait()
		second := s.submit(fetch())
		second.is(t, "parked")
		h.pendingBarriers()[0](nil)
		first.is(t, "-1")
		second.is(t, "parked")
		h.pendingBarriers()[1](nil)
		second.is(t, "-1")
	})
}

func TestConcurrentRequestsShareEntry(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.submit(commit("orders", 1))
		synctest.Wait()
		for i := range 10 {
			s.submit(commit("orders", int64(2+i)))
		}
		e := h.mustTake()
		if len(e.Records) < 11 {
			t.Errorf("the entry has %d records, want those of 11 commits", len(e.Records))
		}
		if _, more := h.take(); more {
			t.Error("a second entry was offered")
		}
	})
}

// Clients that an entry has acknowledged share the next entry with the waiting clients, if they commit again in time.
func TestEntryLingersForManyClients(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		send := func(n int) {
			for range n {
				s.submit(commit("orders", 1))
			}
			synctest.Wait()
		}
		// One round: the first half is in flight for 1 ms, during which the second half arrives.
		round := func() (half int) {
			h.applied(h.mustTake()) // the first request, alone
			send(lingerMinRequests)
			first := h.mustTake()
			send(lingerMinRequests)
			time.Sleep(time.Millisecond)
			h.applied(first)
			if _, ok := h.take(); ok {
				t.Fatal("the second half was offered before the first could come back")
			}
			return len(first.Records)
		}
		send(1)
		half := round()
		send(lingerMinRequests)
		e := h.mustTake()
		if len(e.Records) <= half {
			t.Errorf("the entry has %d records, want those of both halves", len(e.Records))
		}
		h.applied(e)

		send(1)
		half = round() // no client commits again
		time.Sleep(time.Millisecond/2 + time.Microsecond)
		if e := h.mustTake(); len(e.Records) > half {
			t.Errorf("the entry has %d records, want those of one half", len(e.Records))
		}
	})
}

// A small number of clients do not wait for each other.
func TestEntryDoesNotLingerForFewClients(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.submit(commit("orders", 1))
		first := h.mustTake()
		s.submit(commit("orders", 2))
		time.Sleep(time.Second)
		h.applied(first)
		h.mustTake()
	})
}

// Appends are blocked, 100 commits are speculative, and the coordinator is deposed.
func TestDeactivationUndoesUnreplicatedRecords(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.submit(commit("orders", 5))
		h.applied(h.mustTake())
		var lost []*answer
		for i := range 100 {
			lost = append(lost, s.submit(commit("orders", int64(100+i))))
			if i == 50 {
				h.mustTake()
			}
		}
		fetched := newSession(c, 2).submit(fetch())
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		for _, a := range append(lost, fetched) {
			a.is(t, ErrInactive.Error())
		}
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		again := newSession(c, 2).submit(fetch())
		again.is(t, "5")
		// The next leader replicates the in-flight entry after all, so it is applied as on any other replica.
	})
}

func TestFailedAppendEndsTerm(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.submit(commit("orders", 5))
		e := h.mustTake()
		h.event(replicate.Event{Kind: replicate.Failed, Term: 1, Sequence: e.Sequence, Err: errors.New("disk full")})
		committed.is(t, ErrInactive.Error())
		if r := h.resignations(); len(r) != 1 || r[0] != 1 {
			t.Errorf("resigned from %v, want [1]", h.resignations())
		}
		if c.Status().Active {
			t.Error("still active in a term that has ended")
		}
		s.submit(commit("orders", 6)).is(t, ErrInactive.Error())
	})
}

func TestUnappendableRequestIsNotRequeued(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		tooLarge := s.submit(commit("orders", 5))
		e := h.mustTake()
		h.event(replicate.Event{Kind: replicate.Failed, Term: 1, Sequence: e.Sequence, Err: replicate.ErrEntryTooLarge})
		tooLarge.is(t, "UNKNOWN_SERVER_ERROR")
		if c.Status().Active {
			t.Error("still active in a term that has ended")
		}
	})
}

func TestResentCommitIsExecutedOnce(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s, newer := newSession(c, 1), newSession(c, 2)
		lost := s.submit(commit("orders", 5))
		e := h.mustTake()
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		lost.is(t, ErrInactive.Error())
		h.applied(e) // it was replicated; only its response was lost
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		newer.submit(commit("orders", 7))
		h.applied(h.mustTake())
		resent := s.resubmit(commit("orders", 5), 1)
		resent.is(t, "NONE")
		newer.submit(fetch()).is(t, "7")
	})
}

func TestForeignEntryEndsActivation(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.submit(commit("orders", 5))
		e := h.mustTake()
		e.Sequence = 9
		h.applied(e)
		committed.is(t, ErrInactive.Error())
		if len(h.resignations()) != 1 {
			t.Errorf("resigned %v, want once", h.resignations())
		}
	})
}

func TestRequestForAnotherTermIsRequeued(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		a := &answer{}
		c.Submit(&Request{Body: commit("orders", 1), Client: s.client, Term: 1, Done: a.done})
		a.is(t, ErrInactive.Error())
	})
}

func TestCommitTimeoutIsRetriable(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed, fetched := s.submit(commit("orders", 5)), s.submit(fetch())
		e := h.mustTake()
		time.Sleep(5*time.Second - time.Millisecond)
		committed.is(t, "parked")
		time.Sleep(time.Millisecond)
		committed.is(t, "COORDINATOR_NOT_AVAILABLE")
		fetched.is(t, "NOT_COORDINATOR")
		h.applied(e) // too late: the client has already had a timeout and gets no second response
		committed.is(t, "COORDINATOR_NOT_AVAILABLE")
		s.submit(fetch()).is(t, "5")
	})
}

func TestTopicLookupBlocksOnlyItsSessionAndKeepsOrder(t *testing.T) {
	var pending []func(error)
	topics := &onlyOrders{late: map[string]bool{}}
	topics.refresh = func(done func(error)) { pending = append(pending, done) }
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s, other := newSession(c, 1), newSession(c, 2)
		first, second := s.submit(commit("new", 1)), s.submit(commit("orders", 2))
		bystander := other.submit(commit("orders", 3))
		h.applied(h.mustTake())
		bystander.is(t, "NONE")
		second.is(t, "parked")
		topics.late["new"] = true
		pending[0](nil)
		h.applied(h.mustTake())
		if e, more := h.take(); more {
			h.applied(e)
		}
		first.is(t, "NONE")
		second.is(t, "NONE")
		other.submit(fetch()).is(t, "2")
	})
}

func TestUnknownTopicIsRejectedUnlessUpstreamIsDown(t *testing.T) {
	topics := &onlyOrders{}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.submit(commit("nope", 1)).is(t, "UNKNOWN_TOPIC_OR_PARTITION")
		topics.refresh = func(done func(error)) { done(errors.New("connection refused")) }
		accepted := s.submit(commit("nope", 1))
		h.applied(h.mustTake())
		accepted.is(t, "NONE")
	})
}

// join returns the JoinGroup request of a new member.
func join() kmsg.Request {
	r := kmsg.NewPtrJoinGroupRequest()
	r.Version, r.Group, r.ProtocolType = 3, "g", "consumer"
	r.SessionTimeoutMillis, r.RebalanceTimeoutMillis = 10_000, 60_000
	r.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	return r
}

// joined creates a Stable group of one member with a session timeout of 10s, and returns its heartbeat request.
func joined(t *testing.T, s *session, h *manualLog) *kmsg.HeartbeatRequest {
	t.Helper()
	answer := s.submit(join())
	h.applied(h.mustTake())
	answer.is(t, "NONE generation 1")
	member := answer.response.(*kmsg.JoinGroupResponse).MemberID
	assign := kmsg.NewPtrSyncGroupRequest()
	assign.Version, assign.Group, assign.Generation, assign.MemberID = 3, "g", 1, member
	assign.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member}}
	synced := s.submit(assign)
	h.applied(h.mustTake())
	synced.is(t, "NONE")
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Version, heartbeat.Group, heartbeat.Generation, heartbeat.MemberID = 3, "g", 1, member
	return heartbeat
}

// After a process pause of any length, a previously healthy member gets a full session timeout again.
func TestProcessPauseExpiresNoMembers(t *testing.T) {
	for _, pause := range []time.Duration{4 * time.Second, 9500 * time.Millisecond, time.Minute} {
		bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
			s := newSession(c, 1)
			heartbeat := joined(t, s, h)
			time.Sleep(time.Second) // the next heartbeat is due in two seconds
			// Simulate a stopped process by blocking the loop in Done.
			c.Submit(&Request{Body: fetch(), Client: newSession(c, 2).client, Term: 1, Done: func(kmsg.Response, error) { time.Sleep(pause) }})
			time.Sleep(pause + 9*time.Second)
			s.submit(heartbeat).is(t, "NONE")
			time.Sleep(11 * time.Second)
			if e, more := h.take(); more {
				h.applied(e)
			}
			s.submit(heartbeat).is(t, "UNKNOWN_MEMBER_ID")
		})
	}
}

func TestUnresponsiveUpstreamDelaysSessionOnlyOnce(t *testing.T) {
	topics := &onlyOrders{refresh: func(done func(error)) {
		time.AfterFunc(2*time.Second, func() { done(errors.New("no answer")) })
	}}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		for range 10 {
			s.submit(commit("new", 1))
		}
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		heartbeat.Version, heartbeat.Group = 3, "g"
		answer := s.submit(heartbeat)
		time.Sleep(2 * time.Second)
		h.applied(h.mustTake())
		answer.is(t, "UNKNOWN_MEMBER_ID")
	})
}

func TestManySmallRecordsSpanEntries(t *testing.T) {
	topics := &onlyOrders{refresh: func(done func(error)) { done(errors.New("connection refused")) }}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		many := commit("t", 1).(*kmsg.OffsetCommitRequest)
		for i := range int32(12_000) {
			many.Topics[0].Partitions = append(many.Topics[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: 1 + i})
		}
		committed := s.submit(many)
		for e, more := h.take(); more; e, more = h.take() {
			h.applied(e)
		}
		committed.is(t, "NONE")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Version, remove.Groups = 2, []string{"g"}
		removed := s.submit(remove)
		entries := 0
		for e, more := h.take(); more; e, more = h.take() {
			if len(e.Records) > replicate.MaxRecords {
				t.Errorf("an entry of %d records", len(e.Records))
			}
			entries++
			h.applied(e)
		}
		if entries < 2 {
			t.Errorf("12,000 tombstones in %d entries", entries)
		}
		removed.is(t, "NONE")
	})
}

func TestRepeatedDeactivationsBackOff(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		began := time.Now()
		for term := uint64(1); term <= 10; term++ {
			newSession(c, 1).submit(commit("orders", 5))
			e := h.mustTake()
			h.event(replicate.Event{Kind: replicate.Failed, Term: term, Sequence: e.Sequence, Err: errors.New("disk full")})
			for len(h.resignations()) < int(term) {
				time.Sleep(10 * time.Millisecond)
				synctest.Wait()
			}
			h.event(replicate.Event{Kind: replicate.Inactive, Term: term})
			h.event(replicate.Event{Kind: replicate.Active, Term: term + 1})
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("ten activations that failed at once took %v", took)
		}
	})
}

func TestEveryRequestCompletesWhenLoopStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &manualLog{t: t, events: make(chan replicate.Event), entries: make(chan replicate.Entry)}
		c := New(Config{Group: group.DefaultConfig(), CommitTimeout: time.Second}, h, &onlyOrders{}, slog.New(slog.DiscardHandler), nil)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := c.Run(ctx); err != nil {
			t.Error(err)
		}
		for range 200 {
			newSession(c, 1).submit(fetch()).is(t, ErrInactive.Error())
		}
	})
}

func TestBrokenInvariantEndsActivationButNotLoop(t *testing.T) {
	topics := &onlyOrders{}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		broken := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		c.state = nil // break the state while the loop is idle in its select
		a := s.submit(broken)
		a.is(t, "UNKNOWN_SERVER_ERROR")
		if len(h.resignations()) != 1 {
			t.Errorf("resigned %v, want once", h.resignations())
		}
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		s.submit(fetch()).is(t, "-1")
	})
}
