package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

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
		h := coordinatortest.NewLog(t)
		config := Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, ElectionTimeout: 500 * time.Millisecond}
		config.Group.InitialRebalanceDelay = 0
		c := New(config, h, topics, slog.New(slog.DiscardHandler), nil)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- c.Run(ctx) }()
		h.Deliver(replicate.Event{Kind: replicate.Reset})
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 1})
		test(c, h)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestCommitIsAnsweredOnceReplicated(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.Submit(commit("orders", 5))
		e := h.MustTake()
		committed.Expect(t, "parked")
		if e.Term != 1 || e.Sequence != 1 {
			t.Errorf("entry is (%d, %d), want (1, 1)", e.Term, e.Sequence)
		}
		h.Applied(e)
		committed.Expect(t, "NONE")
	})
}

func TestFetchOmitsUnreplicatedOffsets(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s, other := newSession(c, 1), newSession(c, 2)
		s.Submit(commit("orders", 5))
		fetched := other.Submit(fetch())
		e := h.MustTake()
		fetched.Expect(t, "parked")
		h.Applied(e)
		fetched.Expect(t, "5")
	})
}

func TestFetchWaitsForBarrierStartedAfterIt(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.HoldBarriers = true
		s := newSession(c, 1)
		first := s.Submit(fetch())
		synctest.Wait()
		second := s.Submit(fetch())
		second.Expect(t, "parked")
		h.PendingBarriers()[0](nil)
		first.Expect(t, "-1")
		second.Expect(t, "parked")
		h.PendingBarriers()[1](nil)
		second.Expect(t, "-1")
	})
}

func TestConcurrentRequestsShareEntry(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.Submit(commit("orders", 1))
		synctest.Wait()
		for i := range 10 {
			s.Submit(commit("orders", int64(2+i)))
		}
		e := h.MustTake()
		if len(e.Records) < 11 {
			t.Errorf("the entry has %d records, want those of 11 commits", len(e.Records))
		}
		if _, more := h.Take(); more {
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
				s.Submit(commit("orders", 1))
			}
			synctest.Wait()
		}
		// One round: the first half is in flight for 1 ms, during which the second half arrives.
		round := func() (half int) {
			h.Applied(h.MustTake()) // the first request, alone
			send(lingerMinRequests)
			first := h.MustTake()
			send(lingerMinRequests)
			time.Sleep(time.Millisecond)
			h.Applied(first)
			if _, ok := h.Take(); ok {
				t.Fatal("the second half was offered before the first could come back")
			}
			return len(first.Records)
		}
		send(1)
		half := round()
		send(lingerMinRequests)
		e := h.MustTake()
		if len(e.Records) <= half {
			t.Errorf("the entry has %d records, want those of both halves", len(e.Records))
		}
		h.Applied(e)

		send(1)
		half = round() // no client commits again
		time.Sleep(2*time.Millisecond - time.Microsecond)
		if _, ok := h.Take(); ok {
			t.Fatal("the entry was offered before twice the replication time had passed")
		}
		time.Sleep(2 * time.Microsecond)
		if e := h.MustTake(); len(e.Records) > half {
			t.Errorf("the entry has %d records, want those of one half", len(e.Records))
		}
	})
}

// A small number of clients do not wait for each other.
func TestEntryDoesNotLingerForFewClients(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.Submit(commit("orders", 1))
		first := h.MustTake()
		s.Submit(commit("orders", 2))
		time.Sleep(time.Second)
		h.Applied(first)
		h.MustTake()
	})
}

// Appends are blocked, 100 commits are speculative, and the coordinator is deposed.
func TestDeactivationUndoesUnreplicatedRecords(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.Submit(commit("orders", 5))
		h.Applied(h.MustTake())
		var lost []*answer
		for i := range 100 {
			lost = append(lost, s.Submit(commit("orders", int64(100+i))))
			if i == 50 {
				h.MustTake()
			}
		}
		fetched := newSession(c, 2).Submit(fetch())
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		for _, a := range append(lost, fetched) {
			a.Expect(t, ErrInactive.Error())
		}
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		again := newSession(c, 2).Submit(fetch())
		again.Expect(t, "5")
		// The next leader replicates the in-flight entry after all, so it is applied as on any other replica.
	})
}

func TestAppendDuringALeadershipTransferIsNoWarning(t *testing.T) {
	for err, want := range map[error]bool{replicate.ErrNotLeader: false, errors.New("disk full"): true} {
		bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
			var logged syncbuf.Buffer
			c.post(func() { c.logger = slog.New(slog.NewTextHandler(&logged, nil)) })
			committed := newSession(c, 1).Submit(commit("orders", 5))
			h.Deliver(replicate.Event{Kind: replicate.Failed, Term: 1, Sequence: h.MustTake().Sequence, Err: err})
			committed.Expect(t, ErrInactive.Error())
			if strings.Contains(logged.String(), "WARN") != want {
				t.Errorf("%v: %s", err, logged.String())
			}
		})
	}
}

func TestFailedAppendEndsTerm(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.Submit(commit("orders", 5))
		e := h.MustTake()
		h.Deliver(replicate.Event{Kind: replicate.Failed, Term: 1, Sequence: e.Sequence, Err: errors.New("disk full")})
		committed.Expect(t, ErrInactive.Error())
		if r := h.Resignations(); len(r) != 1 || r[0] != 1 {
			t.Errorf("resigned from %v, want [1]", h.Resignations())
		}
		if c.Status().Active {
			t.Error("still active in a term that has ended")
		}
		s.Submit(commit("orders", 6)).Expect(t, ErrInactive.Error())
	})
}

func TestUnappendableRequestIsNotRequeued(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		tooLarge := s.Submit(commit("orders", 5))
		e := h.MustTake()
		h.Deliver(replicate.Event{Kind: replicate.Failed, Term: 1, Sequence: e.Sequence, Err: replicate.ErrEntryTooLarge})
		tooLarge.Expect(t, "UNKNOWN_SERVER_ERROR")
		if c.Status().Active {
			t.Error("still active in a term that has ended")
		}
	})
}

func TestResentCommitIsExecutedOnce(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s, newer := newSession(c, 1), newSession(c, 2)
		lost := s.Submit(commit("orders", 5))
		e := h.MustTake()
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		lost.Expect(t, ErrInactive.Error())
		h.Applied(e) // it was replicated; only its response was lost
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		newer.Submit(commit("orders", 7))
		h.Applied(h.MustTake())
		resent := s.Resubmit(commit("orders", 5), 1)
		resent.Expect(t, "NONE")
		newer.Submit(fetch()).Expect(t, "7")
	})
}

func TestForeignEntryEndsActivation(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.Submit(commit("orders", 5))
		e := h.MustTake()
		e.Sequence = 9
		h.Applied(e)
		committed.Expect(t, ErrInactive.Error())
		if len(h.Resignations()) != 1 {
			t.Errorf("resigned %v, want once", h.Resignations())
		}
	})
}

func TestRequestForAnotherTermIsRequeued(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		a := &answer{}
		c.Submit(&Request{Body: commit("orders", 1), Client: s.Client, Term: 1, Done: a.Done})
		a.Expect(t, ErrInactive.Error())
	})
}

func TestCommitTimeoutIsRetriable(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed, fetched := s.Submit(commit("orders", 5)), s.Submit(fetch())
		e := h.MustTake()
		time.Sleep(5*time.Second - time.Millisecond)
		committed.Expect(t, "parked")
		time.Sleep(time.Millisecond)
		committed.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		fetched.Expect(t, "COORDINATOR_LOAD_IN_PROGRESS")
		h.Applied(e) // too late: the client has already had a timeout and gets no second response
		committed.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		s.Submit(fetch()).Expect(t, "5")
	})
}

func TestTopicLookupBlocksOnlyItsSessionAndKeepsOrder(t *testing.T) {
	var pending []func(error)
	topics := &onlyOrders{ExtraTopics: map[string]bool{}}
	topics.OnRefresh = func(done func(error)) { pending = append(pending, done) }
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s, other := newSession(c, 1), newSession(c, 2)
		first, second := s.Submit(commit("new", 1)), s.Submit(commit("orders", 2))
		bystander := other.Submit(commit("orders", 3))
		h.Applied(h.MustTake())
		bystander.Expect(t, "NONE")
		second.Expect(t, "parked")
		topics.ExtraTopics["new"] = true
		pending[0](nil)
		h.Applied(h.MustTake())
		if e, more := h.Take(); more {
			h.Applied(e)
		}
		first.Expect(t, "NONE")
		second.Expect(t, "NONE")
		other.Submit(fetch()).Expect(t, "2")
	})
}

func TestUnknownTopicIsRejectedUnlessUpstreamIsDown(t *testing.T) {
	topics := &onlyOrders{}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.Submit(commit("nope", 1)).Expect(t, "UNKNOWN_TOPIC_OR_PARTITION")
		topics.OnRefresh = func(done func(error)) { done(errors.New("connection refused")) }
		accepted := s.Submit(commit("nope", 1))
		h.Applied(h.MustTake())
		accepted.Expect(t, "NONE")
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
	answer := s.Submit(join())
	h.Applied(h.MustTake())
	answer.Expect(t, "NONE generation 1")
	member := answer.Response.(*kmsg.JoinGroupResponse).MemberID
	assign := kmsg.NewPtrSyncGroupRequest()
	assign.Version, assign.Group, assign.Generation, assign.MemberID = 3, "g", 1, member
	assign.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member}}
	synced := s.Submit(assign)
	h.Applied(h.MustTake())
	synced.Expect(t, "NONE")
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
			c.Submit(&Request{Body: fetch(), Client: newSession(c, 2).Client, Term: 1, Done: func(kmsg.Response, error) { time.Sleep(pause) }})
			time.Sleep(pause + 9*time.Second)
			s.Submit(heartbeat).Expect(t, "NONE")
			time.Sleep(11 * time.Second)
			if e, more := h.Take(); more {
				h.Applied(e)
			}
			s.Submit(heartbeat).Expect(t, "UNKNOWN_MEMBER_ID")
		})
	}
}

func TestUnresponsiveUpstreamDelaysSessionOnlyOnce(t *testing.T) {
	topics := &onlyOrders{OnRefresh: func(done func(error)) {
		time.AfterFunc(2*time.Second, func() { done(errors.New("no answer")) })
	}}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		for range 10 {
			s.Submit(commit("new", 1))
		}
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		heartbeat.Version, heartbeat.Group = 3, "g"
		answer := s.Submit(heartbeat)
		time.Sleep(2 * time.Second)
		h.Applied(h.MustTake())
		answer.Expect(t, "UNKNOWN_MEMBER_ID")
	})
}

func TestManySmallRecordsSpanEntries(t *testing.T) {
	topics := &onlyOrders{OnRefresh: func(done func(error)) { done(errors.New("connection refused")) }}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		many := commit("t", 1).(*kmsg.OffsetCommitRequest)
		for i := range int32(12_000) {
			many.Topics[0].Partitions = append(many.Topics[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: 1 + i})
		}
		committed := s.Submit(many)
		for e, more := h.Take(); more; e, more = h.Take() {
			h.Applied(e)
		}
		committed.Expect(t, "NONE")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Version, remove.Groups = 2, []string{"g"}
		removed := s.Submit(remove)
		entries := 0
		for e, more := h.Take(); more; e, more = h.Take() {
			if len(e.Records) > replicate.MaxRecords {
				t.Errorf("an entry of %d records", len(e.Records))
			}
			entries++
			h.Applied(e)
		}
		if entries < 2 {
			t.Errorf("12,000 tombstones in %d entries", entries)
		}
		removed.Expect(t, "NONE")
	})
}

func TestRepeatedDeactivationsBackOff(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		began := time.Now()
		for term := uint64(1); term <= 10; term++ {
			newSession(c, 1).Submit(commit("orders", 5))
			e := h.MustTake()
			h.Deliver(replicate.Event{Kind: replicate.Failed, Term: term, Sequence: e.Sequence, Err: errors.New("disk full")})
			for len(h.Resignations()) < int(term) {
				synctest.Sleep(10 * time.Millisecond)
			}
			h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
			h.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("ten activations that failed at once took %v", took)
		}
	})
}

func TestEveryRequestCompletesWhenLoopStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := coordinatortest.NewLog(t)
		c := New(Config{Group: group.DefaultConfig(), CommitTimeout: time.Second}, h, &onlyOrders{}, slog.New(slog.DiscardHandler), nil)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := c.Run(ctx); err != nil {
			t.Error(err)
		}
		for range 200 {
			newSession(c, 1).Submit(fetch()).Expect(t, ErrInactive.Error())
		}
	})
}

func TestBrokenInvariantEndsActivationButNotLoop(t *testing.T) {
	topics := &onlyOrders{}
	bubble(t, topics, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		broken := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		c.state = nil // break the state while the loop is idle in its select
		a := s.Submit(broken)
		a.Expect(t, "UNKNOWN_SERVER_ERROR")
		if len(h.Resignations()) != 1 {
			t.Errorf("resigned %v, want once", h.Resignations())
		}
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		s.Submit(fetch()).Expect(t, "-1")
	})
}
