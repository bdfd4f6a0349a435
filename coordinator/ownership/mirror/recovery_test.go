package mirror_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Edge cases: crashes, a slow or missing upstream, and thousands of groups.

// Meanwhile, the group is described or another sidecar becomes active.
func TestTemporarilyHiddenTopicIsNotForgotten(t *testing.T) {
	for _, how := range []string{"describe", "failover"} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			hide := w.joinWithHiddenTopic()
			time.Sleep(time.Minute)
			if how == "describe" { // as kafka-consumer-groups --describe, or an exporter, does
				whole := fetch().(*kmsg.OffsetFetchRequest)
				whole.Groups[0].Topics = nil
				w.Session(99).Submit(whole)
			} else {
				w.Failover()
			}
			time.Sleep(time.Minute)
			hide(false)
			time.Sleep(time.Minute)
			if got := w.SubmitAndWait(fetch(), time.Second); got != "7" {
				t.Errorf("%s: the group resumes from %s, want 7", how, got)
			}
		})
	}
}

func TestRecreatedGroupIsMirrored(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		time.Sleep(2500 * time.Millisecond)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		time.Sleep(time.Hour)
		w.ExpectUpstreamOffset(7)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
		w.StopMirror()
		<-w.MirrorDone
		w.ExpectUpstreamOffset(7)
	})
}

func TestGroupDeletedAfterCrashStaysDeleted(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Crash(time.Minute, func() { w.Upstream.WithLock(func() { w.Upstream.Down = true }) })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, 3*time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(10 * time.Minute)
		w.ExpectUpstreamOffset(-1)
		if got := w.SubmitAndWait(fetch(), time.Second); got != "-1" {
			t.Errorf("the deleted group resumes from %s", got)
		}
	})
}

// The upstream responds late, and has earlier commits by direct consumers.
func TestRewindAfterCrashIsKept(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Crash(time.Hour, func() {
			w.Upstream.MustRequest(t, commit("orders", 900))
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
		})
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 3), 3*time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(2 * time.Minute)
		if got := w.SubmitAndWait(fetch(), time.Second); got != "3" {
			t.Errorf("the commit of 3 was acknowledged, and the group resumes from %s", got)
		}
	})
}

// The consumer merely repeats its last commit from before the crash, which is not the first one in the history.
func TestRepeatedCommitAfterCrashYieldsToOtherClientsOffsets(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for _, offset := range []int64{1, 500} {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE")
			time.Sleep(time.Minute)
		}
		w.Crash(time.Hour, func() {
			w.Upstream.MustRequest(t, commit("orders", 900))
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), 3*time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(2 * time.Minute)
		w.ExpectUpstreamOffset(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

func TestDeletionBeforeCrashKeepsOtherClientsOffsets(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		w.Crash(time.Hour, func() { w.Upstream.MustRequest(t, commit("orders", 900)) })
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

func TestHighLatencyUpstreamIsMirroredAfterCrash(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() {
			w.Upstream.RequestDelay = map[string]time.Duration{}
			for _, n := range []string{"DescribeGroups", "OffsetFetch", "OffsetCommit", "Metadata", "JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "ConsumerGroupDescribe"} {
				w.Upstream.RequestDelay[n] = 300 * time.Millisecond
			}
		})
		w.Crash(time.Hour, func() { w.Upstream.MustRequest(w.T, commit("orders", 900)) })
		w.SubmitAndWait(fetch(), 3*time.Second)
		for i := range 100 {
			w.SubmitAndWait(commit("orders", 510+int64(i)), 3*time.Second)
			time.Sleep(time.Minute)
		}
		time.Sleep(time.Minute)
		if got := w.Upstream.Offset(w.T); got != 609 {
			t.Errorf("the upstream has the offset %d, want 609", got)
		}
		w.ExpectEqual(w.Upstream.Members(w.T), "offset-sidecar.shop")
	})
}

// The import state of a deleted group stays forever if its offsets are not mirrored.
func TestDeletedGroupsDoNotDelayClaims(t *testing.T) {
	withSidecar(t, ownership.Modes{Other: ownership.ImportOffsets}, func(w *sidecar) {
		s := w.Session(200)
		remove := kmsg.NewPtrDeleteGroupsRequest()
		for i := range 3000 {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("group-", i)
			remove.Groups = append(remove.Groups, req.Group)
			s.Submit(req)
		}
		time.Sleep(10 * time.Second)
		s.Submit(remove)
		time.Sleep(10 * time.Minute)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		began := time.Now()
		for w.Upstream.Members(w.T) == "" && time.Since(began) < time.Hour {
			time.Sleep(100 * time.Millisecond)
		}
		if d := time.Since(began); d > 5*time.Second {
			t.Errorf("the group was claimed after %v", d)
		}
	})
}

func TestRequestForManyGroupsIsAnsweredInTime(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		all := fetchMany(400)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		began := time.Now()
		a := w.Session(77).Submit(all)
		for a.Parked() && time.Since(began) < time.Hour {
			time.Sleep(100 * time.Millisecond)
		}
		if d := time.Since(began); d > 15*time.Second {
			t.Errorf("it was answered after %v", d)
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
	})
}

// After ten minutes the log no longer has every commit, so an upstream offset that it lacks may still be ours.
func TestRewindIsKeptWithThinnedHistory(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5000), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6000), time.Second), "NONE")
		time.Sleep(20 * time.Minute)
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 3), time.Second), "NONE") // reset to earliest
		w.Log.Mutex.Lock()
		kept := w.Log.History[:0:0]
		for _, r := range w.Log.History {
			if c, ok := group.ReadCommit("g", group.Record(r)); !ok || c.Offset != 5000 {
				kept = append(kept, r)
			}
		}
		w.Log.History = kept
		w.Log.Mutex.Unlock()
		w.Crash(time.Minute, func() {})
		if got := w.SubmitAndWait(fetch(), time.Second); got != "3" {
			t.Errorf("the group resumes from %s, want 3", got)
		}
	})
}

func TestRequestForAllGroupsUsesLittleMemory(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		all := fetchMany(4000)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"DescribeGroups": 10 * time.Millisecond} })
		a := w.Session(201).Submit(all)
		time.Sleep(time.Millisecond)
		runtime.GC()
		runtime.ReadMemStats(&after)
		if more := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) >> 20; more > 100 {
			t.Errorf("a request of %d groups takes %d MB", len(all.Groups), more)
		}
		for i := 0; i < 600 && a.Parked(); i++ {
			time.Sleep(100 * time.Millisecond)
		}
		if a.Parked() {
			t.Error("it is not answered")
		}
	})
}

// The upstream does not respond when the group is first used after a crash.
func TestDirectCommitsAreNotOverwrittenLater(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Crash(time.Hour, func() {
			w.Upstream.MustRequest(t, commit("orders", 900))
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
		})
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(2 * time.Minute)
		w.ExpectUpstreamOffset(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

// fetchMany returns an offset fetch for n groups.
func fetchMany(n int) *kmsg.OffsetFetchRequest {
	all := fetch().(*kmsg.OffsetFetchRequest)
	one := all.Groups[0]
	all.Groups = nil
	for i := range n {
		one.Group = fmt.Sprint("group-", i)
		all.Groups = append(all.Groups, one)
	}
	return all
}
