package coordinator

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Groups in extreme cases: after a crash, with a slow or missing upstream, and among thousands of others.

// Somebody describes the group meanwhile, or another sidecar becomes active.
func TestTemporarilyHiddenTopicIsNotForgotten(t *testing.T) {
	for _, how := range []string{"describe", "failover"} {
		withMirror(t, always, func(w *mirrored) {
			hide := w.joinsUnseen()
			time.Sleep(time.Minute)
			if how == "describe" { // as kafka-consumer-groups --describe, or an exporter, does
				whole := fetch().(*kmsg.OffsetFetchRequest)
				whole.Groups[0].Topics = nil
				newSession(w.Coordinator, 99).submit(whole)
			} else {
				w.failsOver()
			}
			time.Sleep(time.Minute)
			hide(false)
			time.Sleep(time.Minute)
			if got := w.ask(fetch(), time.Second); got != "7" {
				t.Errorf("%s: it goes on from %s, want 7", how, got)
			}
		})
	}
}

func TestRecreatedGroupIsMirrored(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		time.Sleep(2500 * time.Millisecond)
		w.is(w.ask(commit("orders", 7), time.Second), "NONE")
		time.Sleep(time.Hour)
		w.upstreamHas(7)
		w.is(w.there.members(t), "offset-sidecar.shop")
		w.stop()
		<-w.ended
		w.upstreamHas(7)
	})
}

func TestGroupDeletedAfterCrashStaysDeleted(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.crashes(time.Minute, func() { w.there.set(func() { w.there.down = true }) })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, 3*time.Second)
		w.there.set(func() { w.there.down = false })
		time.Sleep(10 * time.Minute)
		w.upstreamHas(-1)
		if got := w.ask(fetch(), time.Second); got != "-1" {
			t.Errorf("the deleted group goes on from %s", got)
		}
	})
}

// The upstream answers late, and has earlier commits of others.
func TestRewindAfterCrashIsKept(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.crashes(time.Hour, func() {
			w.there.mustAsk(t, commit("orders", 900))
			w.there.set(func() { w.there.down = true })
		})
		w.is(w.ask(commit("orders", 3), 3*time.Second), "NONE")
		w.there.set(func() { w.there.down = false })
		time.Sleep(2 * time.Minute)
		if got := w.ask(fetch(), time.Second); got != "3" {
			t.Errorf("the commit of 3 was acknowledged, and it goes on from %s", got)
		}
	})
}

func TestDeletionBeforeCrashKeepsOtherClientsOffsets(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.there.set(func() { w.there.down = true })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ask(remove, time.Second)
		w.crashes(time.Hour, func() { w.there.mustAsk(t, commit("orders", 900)) })
		time.Sleep(time.Minute)
		w.upstreamHas(900)
		w.is(w.ask(fetch(), time.Second), "900")
	})
}

func TestHighLatencyUpstreamIsMirroredAfterCrash(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.there.set(func() {
			w.there.slow = map[string]time.Duration{}
			for _, n := range []string{"DescribeGroups", "OffsetFetch", "OffsetCommit", "Metadata", "JoinGroup", "SyncGroup", "Heartbeat", "LeaveGroup", "ConsumerGroupDescribe"} {
				w.there.slow[n] = 300 * time.Millisecond
			}
		})
		w.crashes(time.Hour, func() { w.there.mustAsk(w.t, commit("orders", 900)) })
		w.ask(fetch(), 3*time.Second)
		for i := range 100 {
			w.ask(commit("orders", 510+int64(i)), 3*time.Second)
			time.Sleep(time.Minute)
		}
		time.Sleep(time.Minute)
		if got := w.there.offset(w.t); got != 609 {
			t.Errorf("the upstream has the offset %d, want 609", got)
		}
		w.is(w.there.members(w.t), "offset-sidecar.shop")
	})
}

// Their marks stay for ever where offsets are not written to the upstream.
func TestDeletedGroupsDoNotDelayClaims(t *testing.T) {
	withMirror(t, mirror.Modes{Other: mirror.ImportOffsets}, func(w *mirrored) {
		s := newSession(w.Coordinator, 200)
		remove := kmsg.NewPtrDeleteGroupsRequest()
		for i := range 3000 {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("group-", i)
			remove.Groups = append(remove.Groups, req.Group)
			s.submit(req)
		}
		time.Sleep(10 * time.Second)
		s.submit(remove)
		time.Sleep(10 * time.Minute)
		w.is(w.ask(commit("orders", 5), time.Second), "NONE")
		began := time.Now()
		for w.there.members(w.t) == "" && time.Since(began) < time.Hour {
			time.Sleep(100 * time.Millisecond)
		}
		if d := time.Since(began); d > 5*time.Second {
			t.Errorf("the group was claimed after %v", d)
		}
	})
}

func TestRequestForManyGroupsIsAnsweredInTime(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		all := fetchMany(400)
		w.there.set(func() { w.there.down = true })
		began := time.Now()
		a := newSession(w.Coordinator, 77).submit(all)
		for a.parked() && time.Since(began) < time.Hour {
			time.Sleep(100 * time.Millisecond)
		}
		if d := time.Since(began); d > 15*time.Second {
			t.Errorf("it was answered after %v", d)
		}
		w.there.set(func() { w.there.down = false })
	})
}

// After ten minutes the log no longer has every commit: one that it lacks may still be ours.
func TestRewindIsKeptWithThinnedHistory(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 5000), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.there.set(func() { w.there.down = true })
		w.is(w.ask(commit("orders", 6000), time.Second), "NONE")
		time.Sleep(20 * time.Minute)
		w.is(w.ask(commit("orders", 3), time.Second), "NONE") // reset to earliest
		w.log.mu.Lock()
		kept := w.log.past[:0:0]
		for _, r := range w.log.past {
			if c, ok := group.ReadCommit("g", group.Record(r)); !ok || c.Offset != 5000 {
				kept = append(kept, r)
			}
		}
		w.log.past = kept
		w.log.mu.Unlock()
		w.crashes(time.Minute, func() {})
		if got := w.ask(fetch(), time.Second); got != "3" {
			t.Errorf("it goes on from %s, want 3", got)
		}
	})
}

func TestRequestForAllGroupsUsesLittleMemory(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		all := fetchMany(4000)
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		w.there.set(func() { w.there.slow = map[string]time.Duration{"DescribeGroups": 10 * time.Millisecond} })
		a := newSession(w.Coordinator, 201).submit(all)
		time.Sleep(time.Millisecond)
		runtime.GC()
		runtime.ReadMemStats(&after)
		if more := (int64(after.HeapAlloc) - int64(before.HeapAlloc)) >> 20; more > 100 {
			t.Errorf("a request of %d groups takes %d MB", len(all.Groups), more)
		}
		for i := 0; i < 600 && a.parked(); i++ {
			time.Sleep(100 * time.Millisecond)
		}
		if a.parked() {
			t.Error("it is not answered")
		}
	})
}

// The upstream is silent at the group's first use after a crash.
func TestDirectCommitsAreNotOverwrittenLater(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.crashes(time.Hour, func() {
			w.there.mustAsk(t, commit("orders", 900))
			w.there.set(func() { w.there.down = true })
		})
		w.is(w.ask(fetch(), 3*time.Second), "500")
		w.there.set(func() { w.there.down = false })
		time.Sleep(2 * time.Minute)
		w.upstreamHas(900)
		w.is(w.ask(fetch(), time.Second), "900")
	})
}

func (a *answer) parked() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.response == nil && a.err == nil
}

// fetchMany asks for the offsets of n groups at once.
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
