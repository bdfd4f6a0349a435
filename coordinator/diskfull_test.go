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
		kept := s.Submit(commit(7))
		first := s.Ordinal
		h.Applied(h.MustTake())
		kept.Expect(t, "NONE")
		h.DiskFull.Store(true)
		time.Sleep(time.Second)
		quiet := func() {
			t.Helper()
			if e, offered := h.Take(); offered {
				t.Errorf("an entry of %d records was offered", len(e.Records))
			}
		}
		for range 3 {
			s.Submit(commit(8)).Expect(t, "COORDINATOR_NOT_AVAILABLE")
			s.Submit(fetch()).Expect(t, "7")
			s.Submit(heartbeat).Expect(t, "NONE")
			s.Submit(sync).Expect(t, "NONE")
			s.Resubmit(commit(7), first).Expect(t, "NONE")
			newSession(c, 2).Submit(join()).Expect(t, "COORDINATOR_NOT_AVAILABLE generation -1")
			quiet()
			time.Sleep(9 * time.Second)
		}
		time.Sleep(time.Minute) // without heartbeats
		quiet()
		h.DiskFull.Store(false)
		time.Sleep(2 * time.Second)
		quiet()
		if now := c.Status(); !now.Active || now.Term != 1 || len(h.Resignations()) > 0 {
			t.Errorf("%+v", now)
		}
		s.Submit(heartbeat).Expect(t, "NONE")
		taken := s.Submit(commit(9))
		h.Applied(h.MustTake())
		taken.Expect(t, "NONE")
		s.Submit(fetch()).Expect(t, "9")
		time.Sleep(11 * time.Second) // sessions expire again
		h.Applied(h.MustTake())
		s.Submit(heartbeat).Expect(t, "UNKNOWN_MEMBER_ID")
		synctest.Wait()
	})
}

// A disk that hovers around its limit counts as full, so that rejections do not flap.
func TestDiskNearItsLimitStaysFull(t *testing.T) {
	bubble(t, &onlyOrders{}, func(c *Coordinator, h *manualLog) {
		s := newSession(c, 1)
		for range 20 {
			h.DiskFull.Store(true)
			time.Sleep(100 * time.Millisecond)
			s.Submit(commit("orders", 7)).Expect(t, "COORDINATOR_NOT_AVAILABLE")
			h.DiskFull.Store(false)
			time.Sleep(diskFullHoldTime - 10*time.Millisecond)
			s.Submit(commit("orders", 8)).Expect(t, "COORDINATOR_NOT_AVAILABLE")
		}
		time.Sleep(10 * time.Millisecond)
		taken := s.Submit(commit("orders", 9))
		h.Applied(h.MustTake())
		taken.Expect(t, "NONE")
		// A new activation discards the previous one's result.
		h.DiskFull.Store(true)
		time.Sleep(10 * time.Millisecond)
		s.Submit(commit("orders", 10)).Expect(t, "COORDINATOR_NOT_AVAILABLE")
		h.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		h.DiskFull.Store(false)
		h.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		taken = s.Submit(commit("orders", 11))
		h.Applied(h.MustTake())
		taken.Expect(t, "NONE")
	})
}
