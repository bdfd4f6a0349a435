package coordinator

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestHeartbeatNeedsBarrierWithinElectionTimeout(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		time.Sleep(time.Second)
		h.HoldBarriers = true
		first := s.Submit(heartbeat)
		first.Expect(t, "parked")
		time.Sleep(100 * time.Millisecond)
		h.FinishBarrier(nil)
		first.Expect(t, "NONE")
		time.Sleep(399 * time.Millisecond) // measured from the start of the barrier
		s.Submit(heartbeat).Expect(t, "NONE")
		h.ExpectNoBarrier()
		time.Sleep(time.Millisecond)
		late := s.Submit(heartbeat)
		late.Expect(t, "parked")
		h.FinishBarrier(nil)
		late.Expect(t, "NONE")
	})
}

// An error makes a client rebalance or rejoin, so only the active sidecar may return one.
func TestFailingHeartbeatNeedsItsOwnBarrier(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		s.Submit(heartbeat).Expect(t, "NONE")
		h.HoldBarriers = true
		nonMember := *heartbeat
		nonMember.MemberID = "nobody"
		failed := s.Submit(&nonMember)
		failed.Expect(t, "parked")
		h.FinishBarrier(nil)
		failed.Expect(t, "UNKNOWN_MEMBER_ID")
	})
}

// The voters confirmed the first barrier before the process was suspended, and have elected another sidecar since.
func TestWriteDeadlineIgnoresAnOldBarrier(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.HoldBarriers = true
		result := make(chan error, 1)
		go func() {
			_, err := c.WriteDeadline(context.Background())
			result <- err
		}()
		time.Sleep(c.config.ElectionTimeout)
		h.FinishBarrier(nil)
		time.Sleep(barrierRetryDelay)
		h.FinishBarrier(replicate.ErrNotLeader)
		if err := <-result; !errors.Is(err, ErrInactive) {
			t.Errorf("got %v, want %v", err, ErrInactive)
		}
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		if _, err := c.WriteDeadline(context.Background()); !errors.Is(err, ErrInactive) {
			t.Errorf("once inactive, got %v, want %v", err, ErrInactive)
		}
	})
}

func TestBarrierFromPreviousTermIsIgnored(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		s.Submit(heartbeat).Expect(t, "NONE")
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		h.HoldBarriers = true
		s.Submit(heartbeat).Expect(t, "parked")
		h.FinishBarrier(nil)
	})
}

func TestFailedBarrierIsRetriedWithinTerm(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.HoldBarriers = true
		s := newSession(c, 1)
		first := s.Submit(fetch())
		h.FinishBarrier(errors.New("no majority answers"))
		second := s.Submit(fetch())
		h.ExpectNoBarrier() // not immediately
		time.Sleep(barrierRetryDelay)
		first.Expect(t, "parked")
		h.FinishBarrier(nil)
		first.Expect(t, "-1")
		second.Expect(t, "-1")
		h.ExpectNoBarrier()
		if len(h.Resignations()) != 0 {
			t.Errorf("resigned %v", h.Resignations())
		}
	})
}

func TestRepliesTimeOutWhileBarriersFail(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.HoldBarriers = true
		s := newSession(c, 1)
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		heartbeat.Version, heartbeat.Group = 3, "g"
		fetched, beat := s.Submit(fetch()), s.Submit(heartbeat)
		for range 99 {
			h.FinishBarrier(errors.New("no majority answers"))
			time.Sleep(barrierRetryDelay)
		}
		fetched.Expect(t, "parked")
		time.Sleep(barrierRetryDelay)
		fetched.Expect(t, "COORDINATOR_LOAD_IN_PROGRESS")
		beat.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		h.FinishBarrier(errors.New("no majority answers"))
		time.Sleep(time.Minute)
		h.ExpectNoBarrier() // no reply is waiting
		s.Submit(fetch())
		h.FinishBarrier(nil)
	})
}

func TestNotLeaderFromBarrierEndsActivation(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		h.HoldBarriers = true
		fetched := newSession(c, 1).Submit(fetch())
		h.FinishBarrier(replicate.ErrNotLeader)
		fetched.Expect(t, ErrInactive.Error())
		if c.Status().Active {
			t.Error("still active")
		}
	})
}
