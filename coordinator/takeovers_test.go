package coordinator

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Groups are taken over while a transaction at the upstream has yet to commit their offsets.

// begins starts a transaction there that is about to commit an offset of group g; end commits that offset.
func (w *mirrored) begins() (end func(offset int64)) {
	w.there.set(func() { w.there.pending = map[int32]bool{0: true} })
	return func(offset int64) {
		w.there.set(func() {
			w.there.pending = nil
			w.there.keep(w.there.state.TakeOver(time.Now(), "g", "", []group.ImportedOffset{{Topic: "orders", Offset: offset, LeaderEpoch: -1}}))
		})
	}
}

// stably fetches only offsets that are in no transaction.
func (w *mirrored) stably() string {
	w.t.Helper()
	f := fetch().(*kmsg.OffsetFetchRequest)
	f.RequireStable = true
	w.client++
	a := newSession(w.Coordinator, w.client).submit(f)
	time.Sleep(6 * time.Second)
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.response.(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0]
	if p.ErrorCode != 0 {
		return errorName(p.ErrorCode)
	}
	return fmt.Sprint(p.Offset)
}

// The mirror writes all offsets anew each day, and compares them after each failover.
func TestMirrorDoesNotUndoTransaction(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		time.Sleep(mirror.RefreshEvery - time.Minute)
		w.there.mustAsk(t, commit("orders", 7))
		commits := w.begins()
		w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
		time.Sleep(5 * time.Minute)
		if n := w.there.times("OffsetCommit g"); n > 1 {
			t.Errorf("it was written to %d times", n-1)
		}
		commits(20)
		time.Sleep(2 * time.Hour) // in which nobody asks
		w.failsOver()
		w.upstreamHas(20)
		w.is(w.stably(), "20")
	})
}

// It had been taken over before, when nothing was pending.
func TestAdoptedGroupWaitsForTransaction(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		f := &fleet{mirrored: w, kind: kinds[0]}
		w.there.mustAsk(t, commit("orders", 7))
		w.is(w.ask(commit("orders", 8), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.moves("upstream")
		commits := w.begins()
		f.moves("here")
		w.is(w.stably(), "UNSTABLE_OFFSET_COMMIT")
		commits(20)
		w.is(w.ask(fetch(), time.Second), "20")
	})
}

// The coordinator there moves just when it is asked.
func TestErrorDoesNotMeanNothingIsPending(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.there.mustAsk(t, commit("orders", 7))
		w.begins()
		w.there.refuses("g", kerr.NotCoordinator.Code, func(req kmsg.Request) bool {
			f, ok := req.(*kmsg.OffsetFetchRequest)
			return ok && f.RequireStable
		})
		time.AfterFunc(time.Second, func() { w.there.set(func() { w.there.rule = nil }) })
		w.is(w.ask(joinOrders(), 2*time.Second), "NONE generation 1")
		w.is(w.stably(), "UNSTABLE_OFFSET_COMMIT")
	})
}

func TestNoOffsetStaysPendingForever(t *testing.T) {
	for _, code := range []int16{kerr.GroupAuthorizationFailed.Code, kerr.UnknownServerError.Code} {
		withMirror(t, always, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			w.begins()
			w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
			w.is(w.stably(), "UNSTABLE_OFFSET_COMMIT")
			w.there.set(func() { w.there.fail["OffsetFetch"] = code })
			for began := time.Now(); time.Since(began) < mirror.SettledFor; time.Sleep(10 * time.Second) {
				w.stably()
			}
			w.is(w.stably(), "7")
		})
	}
}

// A deleted offset is not the outcome of a transaction, even if the upstream still has it, or keeps it.
func TestLocallyDeletedOffsetStaysDeleted(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.ImportOffsets} {
		withMirror(t, mirror.Modes{Other: mode}, func(w *mirrored) {
			w.there.mustAsk(t, commit("orders", 7))
			w.begins()
			other := commit("orders", 3).(*kmsg.OffsetCommitRequest)
			other.Topics[0].Partitions[0].Partition = 1
			w.is(w.ask(other, time.Second), "NONE")
			w.is(w.ask(fetch(), time.Second), "7")
			w.there.refuses("g", kerr.TopicAuthorizationFailed.Code, isCommit)
			remove := kmsg.NewPtrOffsetDeleteRequest()
			remove.Group = "g"
			remove.Topics = []kmsg.OffsetDeleteRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 0}}}}
			w.ask(remove, time.Second)
			for range 10 {
				time.Sleep(mirror.UnstableAgain)
				w.is(w.ask(fetch(), time.Second), "-1")
				time.Sleep(time.Minute)
			}
		})
	}
}

// Others have used the group at the upstream, from its offset here, and their transaction ends when it is here again.
func TestTransactionStartedWhileNoSidecarRanIsImported(t *testing.T) {
	for name, without := range map[string]func(w *mirrored, between func()){
		"restart": func(w *mirrored, between func()) { w.restart(between) },
		"crash":   func(w *mirrored, between func()) { w.crashes(time.Hour, between) },
	} {
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			var commits func(int64)
			without(w, func() { commits = w.begins() })
			w.is(w.ask(joinOrders(), time.Second), "NONE generation 1")
			w.is(w.stably(), "UNSTABLE_OFFSET_COMMIT")
			commits(20)
			w.stably()
			w.is(w.stably(), "20")
			w.failsOver()
			w.is(w.stably(), "20")
			if w.upstreamHas(20); t.Failed() {
				t.Log(name)
			}
		})
	}
}
