package coordinator

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// While the disk is full, requests that may write get a retriable error immediately. Other requests are served and no
// session expires. Normal operation resumes once there is free space.
func TestFullDiskRejectsOnlyWrites(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		heartbeat := joined(t, s, h)
		commit := func(offset int64) kmsg.Request {
			r := commit("orders", offset).(*kmsg.OffsetCommitRequest)
			r.Generation, r.MemberID = heartbeat.Generation, heartbeat.MemberID
			return r
		}
		sync := kmsg.NewPtrSyncGroupRequest() // resent to the stable group
		sync.Version, sync.Group, sync.Generation, sync.MemberID = 3, "g", heartbeat.Generation, heartbeat.MemberID
		kept := s.submit(commit(7))
		first := s.ordinal
		h.applied(h.mustTake())
		kept.is(t, "NONE")
		h.full.Store(true)
		time.Sleep(time.Second)
		quiet := func() {
			t.Helper()
			if e, offered := h.take(); offered {
				t.Errorf("an entry of %d records was offered", len(e.Records))
			}
		}
		for range 3 {
			s.submit(commit(8)).is(t, "COORDINATOR_NOT_AVAILABLE")
			s.submit(fetch()).is(t, "7")
			s.submit(heartbeat).is(t, "NONE")
			s.submit(sync).is(t, "NONE")
			s.resubmit(commit(7), first).is(t, "NONE")
			newSession(c, 2).submit(join()).is(t, "COORDINATOR_NOT_AVAILABLE generation -1")
			quiet()
			time.Sleep(9 * time.Second)
		}
		time.Sleep(time.Minute) // without heartbeats
		quiet()
		h.full.Store(false)
		time.Sleep(2 * time.Second)
		quiet()
		if now := c.Status(); !now.Active || now.Term != 1 || len(h.resignations()) > 0 {
			t.Errorf("%+v", now)
		}
		s.submit(heartbeat).is(t, "NONE")
		taken := s.submit(commit(9))
		h.applied(h.mustTake())
		taken.is(t, "NONE")
		s.submit(fetch()).is(t, "9")
		time.Sleep(11 * time.Second) // sessions expire again
		h.applied(h.mustTake())
		s.submit(heartbeat).is(t, "UNKNOWN_MEMBER_ID")
		synctest.Wait()
	})
}

// A disk that hovers around its limit counts as full, so that rejections do not flap.
func TestDiskNearItsLimitStaysFull(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		for range 20 {
			h.full.Store(true)
			time.Sleep(100 * time.Millisecond)
			s.submit(commit("orders", 7)).is(t, "COORDINATOR_NOT_AVAILABLE")
			h.full.Store(false)
			time.Sleep(diskFullHoldTime - 10*time.Millisecond)
			s.submit(commit("orders", 8)).is(t, "COORDINATOR_NOT_AVAILABLE")
		}
		time.Sleep(10 * time.Millisecond)
		taken := s.submit(commit("orders", 9))
		h.applied(h.mustTake())
		taken.is(t, "NONE")
		// A new activation discards the previous one's result.
		h.full.Store(true)
		time.Sleep(10 * time.Millisecond)
		s.submit(commit("orders", 10)).is(t, "COORDINATOR_NOT_AVAILABLE")
		h.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.full.Store(false)
		h.event(replicate.Event{Kind: replicate.Active, Term: 2})
		taken = s.submit(commit("orders", 11))
		h.applied(h.mustTake())
		taken.is(t, "NONE")
	})
}
