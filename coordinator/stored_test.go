package coordinator

import (
	"math"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestCommitIsAnsweredOnceEveryInSyncReplicaStoresIt(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		first := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		first.Expect(t, "parked")
		second := s.Submit(commit("orders", 6)) // the next entry does not wait for replicas to store the previous one
		h.Replicated(h.MustTake(), 12)
		h.StoredUpTo(1, 9)
		h.StoredUpTo(7, 99) // of another term
		first.Expect(t, "parked")
		h.StoredUpTo(1, 11)
		first.Expect(t, "NONE")
		second.Expect(t, "parked")
		h.StoredUpTo(1, 12)
		second.Expect(t, "NONE")
	})
}

func TestReplicasMayStoreEntryBeforeRaftCommits(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed := newSession(c, 1).Submit(commit("orders", 5))
		e := h.MustTake()
		h.StoredUpTo(1, 10)
		committed.Expect(t, "parked")
		h.Replicated(e, 10)
		committed.Expect(t, "NONE")
	})
}

func TestStoredEntryImpliesEarlierOnesAreStored(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		first := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		second := s.Submit(commit("orders", 6))
		e := h.MustTake()
		h.Deliver(replicate.Event{Kind: replicate.Applied, Term: e.Term, Sequence: e.Sequence, Index: 11, Records: e.Records, Stored: true})
		first.Expect(t, "NONE")
		second.Expect(t, "NONE")
	})
}

func TestReadOnlyReplyWaitsOnlyForRaft(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed, fetched := newSession(c, 1).Submit(commit("orders", 5)), newSession(c, 2).Submit(fetch())
		e := h.MustTake()
		fetched.Expect(t, "parked")
		h.Replicated(e, 10)
		fetched.Expect(t, "5")
		committed.Expect(t, "parked")
	})
}

// A request resent over a new stream of its session is acknowledged no earlier than the original would be.
func TestResentCommitWaitsForReplicasToStoreOriginal(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		s.Submit(commit("orders", 5))
		e := h.MustTake()
		inFlight := s.Resubmit(commit("orders", 5), 1)
		h.Replicated(e, 10)
		storing := s.Resubmit(commit("orders", 5), 1)
		inFlight.Expect(t, "parked")
		storing.Expect(t, "parked")
		h.StoredUpTo(1, 10)
		inFlight.Expect(t, "NONE")
		storing.Expect(t, "NONE")
	})
}

func TestCommitTimeoutIncludesWaitForReplicas(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed := newSession(c, 1).Submit(commit("orders", 5))
		e := h.MustTake()
		time.Sleep(4 * time.Second)
		h.Replicated(e, 10)
		time.Sleep(time.Second - time.Millisecond)
		committed.Expect(t, "parked")
		time.Sleep(time.Millisecond)
		committed.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		h.StoredUpTo(1, 10)
		committed.Expect(t, "COORDINATOR_NOT_AVAILABLE")
	})
}

// Replicated records remain, but it is the next activation that acknowledges them, because it has its own in-sync set.
func TestDeactivationRequeuesRequestsWaitingForReplicas(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		committed.Expect(t, ErrInactive.Error())
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		h.StoredUpTo(1, 10)
		s.Resubmit(commit("orders", 5), 1).Expect(t, "NONE")
		s.Submit(fetch()).Expect(t, "5")
		if e, offered := h.Take(); offered {
			t.Errorf("the resent commit was appended: %d records", len(e.Records))
		}
	})
}

func TestHandoverIsAnsweredOnceEveryInSyncReplicaStoresIt(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		w.Log.ReplicaLags.Store(true)
		started := w.Session(100).Submit(command.HomesRequest("upstream", []string{"g"}, false))
		time.Sleep(time.Second)
		started.Expect(t, "parked")
		w.Log.StoredUpTo(1, math.MaxUint64)
		started.Expect(t, "NONE")
	})
}

func TestOperatorsChangeIsAnsweredOnceEveryInSyncReplicaStoresIt(t *testing.T) {
	pause := &group.Command{ID: "1", Action: group.PauseAction, Targets: []group.Target{{Topic: "orders"}}}
	for name, req := range map[string]kmsg.Request{
		"configuration": altering("g " + sessionConfig + "=50000"),
		"pause":         command.ControlRequest("g", pause, false),
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
				s := newSession(c, 1)
				s.Submit(commit("orders", 5))
				h.Applied(h.MustTake())
				time.Sleep(time.Hour) // a group cannot be paused right after a commit from a non-member
				changed := s.Submit(req)
				h.Replicated(h.MustTake(), 10)
				changed.Expect(t, "parked")
				h.StoredUpTo(1, 10)
				changed.Expect(t, "NONE")
			})
		})
	}
}

// The router may ask for the reply only after the entry that it acknowledges has been replicated.
func TestLateAcknowledgementWaitsForReplicas(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		c.onLoop(func() {
			routerLoop{c}.Edit(time.Now(), func(ed group.Editor) { ed.Put(group.OwnerRecord, "other", []byte{0}) })
		})
		h.Replicated(h.MustTake(), 10)
		changed := newSession(c, 1).Submit(altering("g " + sessionConfig)) // it is not set, so this writes no record
		changed.Expect(t, "parked")
		h.StoredUpTo(1, 10)
		changed.Expect(t, "NONE")
	})
}
