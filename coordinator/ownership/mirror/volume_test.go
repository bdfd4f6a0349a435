//go:build full

package mirror_test

// These tests simulate more than a week, or hundreds of groups.

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The upstream retains offsets for 36 hours, and the sidecars for 7 days.
func TestIdleGroupOffsetsDoNotExpireUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		config := group.DefaultConfig()
		config.OffsetsRetention = 36 * time.Hour
		w.Upstream.WithLock(func() {
			w.Upstream.State = group.NewState(config)
			w.Upstream.State.Activate(time.Now(), 1)
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
		for range 6 * 24 {
			time.Sleep(time.Hour)
			members := w.Upstream.Members(t) // advances the upstream's timers
			if got := w.Upstream.Offset(t); got != 500 {
				t.Fatalf("the upstream has the offset %d, want 500; members %q", got, members)
			}
		}
		time.Sleep(4 * 24 * time.Hour) // it expires locally, and soon afterwards upstream
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		w.Upstream.Members(t)
		w.ExpectUpstreamOffset(-1)
		w.ReplayLog(func(s *group.State) {
			if id, more := s.Walk().Next(); more {
				t.Errorf("something is left of %s", id)
			}
		})
	})
}

// An application fetches the offsets of a group to which it rarely commits.
func TestFetchedGroupDoesNotExpire(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
		for range 9 {
			time.Sleep(24 * time.Hour)
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "500")
		}
		w.ExpectEqual(fmt.Sprint(w.isIdle("g")), "true")
		w.ExpectUpstreamOffset(500)
	})
}

// More offsets change at once than the mirror tracks individually.
func TestBurstOfChangesIsMirrored(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		const groups, partitions = 300, 1000 // more than maxChanged and maxPending
		w.UseWideTopics(partitions)
		s := w.Session(200)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
		time.Sleep(time.Minute)
		for offset := int64(1); offset <= 2; offset++ {
			asked := w.Upstream.Count("OffsetFetch g")
			for i := range groups {
				s.Submit(coordinatortest.CommitWide(fmt.Sprint("wide-", i), partitions, offset))
			}
			time.Sleep(5 * time.Minute)
			for i := range groups {
				found, err := w.Upstream.Offsets(t.Context(), fmt.Sprint("wide-", i))
				if err != nil || len(found) != partitions || found[0].Offset != offset || found[partitions-1].Offset != offset {
					t.Fatalf("the upstream has %d offsets of group %d: %v", len(found), i, err)
				}
			}
			if n := w.Upstream.Count("OffsetFetch g") - asked; n > 0 {
				t.Errorf("a group that has not changed was compared %d times", n)
			}
		}
	})
}

func TestGroupWithMembersIsClaimedFirstAmongHundredsOfIdleOnes(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, maxClaims(400), func(w *sidecar) {
		w.commitAll("dead-", 600, 5)
		time.Sleep(5 * time.Second)
		for i := range 3 {
			id := fmt.Sprint("live-", i)
			w.joinLocally(id)
			time.Sleep(time.Second)
			if !w.isClaimed(id) {
				t.Errorf("%s is not held after a second, with %d claims", id, w.Metrics.Value(tracing.Claims))
			}
		}
		time.Sleep(3 * time.Hour)
		for began := time.Now(); w.Metrics.Value(tracing.Claims) > 3 && time.Since(began) < time.Hour; {
			time.Sleep(time.Second)
		}
		w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "0") // the last sessions have ended as well
		if lines := strings.Count(w.LogOutput.String(), "\n"); lines > 50 {
			t.Errorf("the log has %d lines:\n%.2000s", lines, w.LogOutput.String())
		}
	})
}

func TestHangingGroupsDoNotDelayOthers(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.commitAll("hangs-", 2000, 5)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
		time.Sleep(5 * time.Minute)
		w.ExpectUpstreamOffset(3)
		w.Upstream.WithLock(func() {
			w.Upstream.Hangs = func(req kmsg.Request) bool {
				groups := api.GroupsOf(req)
				return len(groups) > 0 && strings.HasPrefix(groups[0], "hangs-")
			}
		})
		w.commitAll("hangs-", 2000, 6)
		for offset := int64(10); offset < 20; offset++ {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.ExpectUpstreamOffset(offset)
		}
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
	})
}
