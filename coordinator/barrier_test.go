package coordinator

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// finishBarrier completes the oldest pending read barrier.
func (h *manualLog) finishBarrier(err error) {
	h.t.Helper()
	done := h.pendingBarriers()
	if len(done) == 0 {
		h.t.Fatal("no fence is under way")
	}
	h.mu.Lock()
	h.fences = h.fences[1:]
	h.mu.Unlock()
	done[0](err)
	synctest.Wait()
}

// pendingBarriers returns the read barriers that have started but not completed.
func (h *manualLog) pendingBarriers() []func(error) {
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.fences
}

// expectNoBarrier checks that no read barrier is pending.
func (h *manualLog) expectNoBarrier() {
	h.t.Helper()
	if len(h.pendingBarriers()) > 0 {
		h.t.Error("a fence is under way")
	}
}

func TestHeartbeatNeedsBarrierWithinElectionTimeout(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		time.Sleep(time.Second)
		h.hold = true
		first := s.submit(heartbeat)
		first.is(t, "parked")
		time.Sleep(100 * time.Millisecond)
		h.finishBarrier(nil)
		first.is(t, "NONE")
		time.Sleep(399 * time.Millisecond) // measured from the start of the barrier
		s.submit(heartbeat).is(t, "NONE")
		h.expectNoBarrier()
		time.Sleep(time.Millisecond)
		late := s.submit(heartbeat)
		late.is(t, "parked")
		h.finishBarrier(nil)
		late.is(t, "NONE")
	})
}

// An error makes a client rebalance or rejoin, so only the active sidecar may return one.
func TestFailingHeartbeatNeedsItsOwnBarrier(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		s.submit(heartbeat).is(t, "NONE")
		h.hold = true
		stranger := *heartbeat
		stranger.MemberID = "nobody"
		failed := s.submit(&stranger)
		failed.is(t, "parked")
		h.finishBarrier(nil)
		failed.is(t, "UNKNOWN_MEMBER_ID")
	})
}

func TestBarrierFromPreviousTermIsIgnored(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		s.submit(heartbeat).is(t, "NONE")
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		h.hold = true
		s.submit(heartbeat).is(t, "parked")
		h.finishBarrier(nil)
	})
}

func TestFailedBarrierIsRetriedWithinTerm(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.hold = true
		s := newSession(c, 1)
		first := s.submit(fetch())
		h.finishBarrier(errors.New("no majority answers"))
		second := s.submit(fetch())
		h.expectNoBarrier() // not immediately
		time.Sleep(barrierRetryDelay)
		first.is(t, "parked")
		h.finishBarrier(nil)
		first.is(t, "-1")
		second.is(t, "-1")
		h.expectNoBarrier()
		if len(h.resignations()) != 0 {
			t.Errorf("resigned %v", h.resignations())
		}
	})
}

func TestRepliesTimeOutWhileBarriersFail(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.hold = true
		s := newSession(c, 1)
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		heartbeat.Version, heartbeat.Group = 3, "g"
		fetched, beat := s.submit(fetch()), s.submit(heartbeat)
		for range 99 {
			h.finishBarrier(errors.New("no majority answers"))
			time.Sleep(barrierRetryDelay)
		}
		fetched.is(t, "parked")
		time.Sleep(barrierRetryDelay)
		fetched.is(t, "NOT_COORDINATOR")
		beat.is(t, "COORDINATOR_NOT_AVAILABLE")
		h.finishBarrier(errors.New("no majority answers"))
		time.Sleep(time.Minute)
		h.expectNoBarrier() // no reply is waiting
		s.submit(fetch())
		h.finishBarrier(nil)
	})
}

func TestNotLeaderFromBarrierEndsActivation(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.hold = true
		fetched := newSession(c, 1).submit(fetch())
		h.finishBarrier(replicate.ErrNotLeader)
		fetched.is(t, ErrInactive.Error())
		if c.Status().Active {
			t.Error("still active")
		}
	})
}
