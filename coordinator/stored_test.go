package coordinator

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
)

func TestCommitIsAnsweredOnceEveryInSyncReplicaStoresIt(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		first := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		first.Is(t, "parked")
		second := s.Submit(commit("orders", 6)) // the next entry does not wait for replicas to store the previous one
		h.Replicated(h.MustTake(), 12)
		h.StoredUpTo(1, 9)
		h.StoredUpTo(7, 99) // of another term
		first.Is(t, "parked")
		h.StoredUpTo(1, 11)
		first.Is(t, "NONE")
		second.Is(t, "parked")
		h.StoredUpTo(1, 12)
		second.Is(t, "NONE")
	})
}

func TestReplicasMayStoreEntryBeforeRaftCommits(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed := newSession(c, 1).Submit(commit("orders", 5))
		e := h.MustTake()
		h.StoredUpTo(1, 10)
		committed.Is(t, "parked")
		h.Replicated(e, 10)
		committed.Is(t, "NONE")
	})
}

func TestStoredEntryImpliesEarlierOnesAreStored(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		first := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		second := s.Submit(commit("orders", 6))
		e := h.MustTake()
		h.Event(replicate.Event{Kind: replicate.Applied, Term: e.Term, Sequence: e.Sequence, Index: 11, Records: e.Records, Stored: true})
		first.Is(t, "NONE")
		second.Is(t, "NONE")
	})
}

func TestReadOnlyReplyWaitsOnlyForRaft(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed, fetched := newSession(c, 1).Submit(commit("orders", 5)), newSession(c, 2).Submit(fetch())
		e := h.MustTake()
		fetched.Is(t, "parked")
		h.Replicated(e, 10)
		fetched.Is(t, "5")
		committed.Is(t, "parked")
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
		inFlight.Is(t, "parked")
		storing.Is(t, "parked")
		h.StoredUpTo(1, 10)
		inFlight.Is(t, "NONE")
		storing.Is(t, "NONE")
	})
}

func TestCommitTimeoutIncludesWaitForReplicas(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		committed := newSession(c, 1).Submit(commit("orders", 5))
		e := h.MustTake()
		time.Sleep(4 * time.Second)
		h.Replicated(e, 10)
		time.Sleep(time.Second - time.Millisecond)
		committed.Is(t, "parked")
		time.Sleep(time.Millisecond)
		committed.Is(t, "COORDINATOR_NOT_AVAILABLE")
		h.StoredUpTo(1, 10)
		committed.Is(t, "COORDINATOR_NOT_AVAILABLE")
	})
}

// Replicated records remain, but it is the next activation that acknowledges them, because it has its own in-sync set.
func TestDeactivationRequeuesRequestsWaitingForReplicas(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		committed := s.Submit(commit("orders", 5))
		h.Replicated(h.MustTake(), 10)
		h.Event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		committed.Is(t, ErrInactive.Error())
		h.Event(replicate.Event{Kind: replicate.Active, Term: 2})
		h.StoredUpTo(1, 10)
		s.Resubmit(commit("orders", 5), 1).Is(t, "NONE")
		s.Submit(fetch()).Is(t, "5")
		if e, offered := h.Take(); offered {
			t.Errorf("the resent commit was appended: %d records", len(e.Records))
		}
	})
}
