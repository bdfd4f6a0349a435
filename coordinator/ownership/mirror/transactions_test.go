package mirror_test

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests that import a group while an upstream transaction has pending offsets for it.

// The mirror rewrites all offsets daily, and compares them after each failover.
func TestMirrorDoesNotUndoTransaction(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		time.Sleep(ownership.RefreshEvery - time.Minute)
		w.Upstream.MustRequest(t, commit("orders", 7))
		commits := w.BeginTransaction()
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
		time.Sleep(5 * time.Minute)
		if n := w.Upstream.Count("OffsetCommit g"); n > 1 {
			t.Errorf("it was written to %d times", n-1)
		}
		commits(20)
		time.Sleep(2 * time.Hour) // without any requests
		w.Failover()
		w.ExpectUpstreamOffset(20)
		w.ExpectEqual(w.FetchStable(), "20")
	})
}

// The upstream coordinator moves just as it is queried.
func TestErrorDoesNotMeanNothingIsPending(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.BeginTransaction()
		w.Upstream.Reject("g", kerr.NotCoordinator.Code, func(req kmsg.Request) bool {
			f, ok := req.(*kmsg.OffsetFetchRequest)
			return ok && f.RequireStable
		})
		time.AfterFunc(time.Second, func() { w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil }) })
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), 2*time.Second), "NONE generation 1")
		w.ExpectEqual(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
	})
}

func TestNoOffsetStaysPendingForever(t *testing.T) {
	for _, code := range []int16{kerr.GroupAuthorizationFailed.Code, kerr.UnknownServerError.Code} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			w.BeginTransaction()
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
			w.ExpectEqual(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
			w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["OffsetFetch"] = code })
			for began := time.Now(); time.Since(began) < ownership.PendingWindow; time.Sleep(10 * time.Second) {
				w.FetchStable()
			}
			w.ExpectEqual(w.FetchStable(), "7")
		})
	}
}

// A locally deleted offset is not mistaken for a transaction's outcome, even if the upstream still has it.
func TestLocallyDeletedOffsetStaysDeleted(t *testing.T) {
	for _, mode := range []ownership.Mode{ownership.MirrorOffsets, ownership.ImportOffsets} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			w.BeginTransaction()
			other := commit("orders", 3).(*kmsg.OffsetCommitRequest)
			other.Topics[0].Partitions[0].Partition = 1
			w.ExpectEqual(w.SubmitAndWait(other, time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
			w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, coordinatortest.IsCommit)
			remove := kmsg.NewPtrOffsetDeleteRequest()
			remove.Group = "g"
			remove.Topics = []kmsg.OffsetDeleteRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 0}}}}
			w.SubmitAndWait(remove, time.Second)
			for range 10 {
				time.Sleep(ownership.PendingRecheck)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
				time.Sleep(time.Minute)
			}
		})
	}
}

// Direct consumers resumed from the mirrored offset, and their transaction ends after the sidecars are back.
func TestTransactionStartedWhileNoSidecarRanIsImported(t *testing.T) {
	for name, without := range map[string]func(w *sidecar, between func()){
		"restart": func(w *sidecar, between func()) { w.Restart(between) },
		"crash":   func(w *sidecar, between func()) { w.Crash(time.Hour, between) },
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			var commits func(int64)
			without(w, func() { commits = w.BeginTransaction() })
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1")
			w.ExpectEqual(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
			commits(20)
			w.FetchStable()
			w.ExpectEqual(w.FetchStable(), "20")
			w.Failover()
			w.ExpectEqual(w.FetchStable(), "20")
			if w.ExpectUpstreamOffset(20); t.Failed() {
				t.Log(name)
			}
		})
	}
}
