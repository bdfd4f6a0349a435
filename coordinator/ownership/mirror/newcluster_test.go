package mirror_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// withNewCluster calls prepare, and then test in the first activation of a new cluster.
func withNewCluster(t *testing.T, prepare, test func(w *sidecar)) {
	var isNew atomic.Bool
	withConfig(t, coordinatortest.Mirroring, func(c *mirror.Config) { c.IsNew = isNew.Load }, func(w *sidecar) {
		w.Crash(time.Minute, func() { prepare(w); isNew.Store(true) })
		test(w)
	})
}

func (w *sidecar) expectServing(after time.Duration, want bool) {
	w.T.Helper()
	if time.Sleep(after); w.Status().Active != want {
		w.T.Fatalf("after %v, serving is %v", after, !want)
	}
}

func TestNewClusterWaitsForTheLease(t *testing.T) {
	withNewCluster(t, func(w *sidecar) { placeUnscoped(w, w.Mirror.OwnGroup(), 2*time.Minute, true) }, func(w *sidecar) {
		w.expectServing(time.Minute, false)
		if !w.Mirror.Contested() {
			t.Error("the rival is not reported")
		}
		w.expectServing(90*time.Second, true)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.StartFailover()
		w.expectServing(time.Millisecond, true)
	})
}

func TestNewClusterServesIfKafkaCannotGrantTheLease(t *testing.T) {
	deny := func(w *sidecar) {
		w.Upstream.Reject(w.Mirror.OwnGroup(), kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
	}
	withNewCluster(t, deny, func(w *sidecar) {
		w.expectServing(time.Second, true)
		if w.Mirror.TryLease(t.Context(), w.Mirror.OwnGroup()) == nil {
			t.Error("TryLease has succeeded")
		}
	})
	withNewCluster(t, func(w *sidecar) { w.Upstream.WithLock(func() { w.Upstream.Down = true }) }, func(w *sidecar) {
		w.expectServing(5*time.Second, false)
		w.expectServing(15*time.Second, true)
	})
}

// The sidecar finds the lease free, but another cluster writes the marker before its join arrives.
func TestNewClusterLeavesIfItWasOvertaken(t *testing.T) {
	slow := func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 4 * time.Second} })
	}
	withNewCluster(t, slow, func(w *sidecar) {
		time.Sleep(time.Second)
		req := commit("__consumer_offsets", 1).(*kmsg.OffsetCommitRequest)
		req.Group, req.Topics[0].Partitions[0].Metadata = w.Mirror.OwnGroup(), new("another")
		w.Upstream.MustRequest(t, req)
		w.expectServing(7*time.Second, false)
		if marker, err := w.Mirror.Marker(t.Context()); err != nil || marker.Active || marker.ClusterID != "another" {
			t.Errorf("got %+v, %v", marker, err)
		}
	})
}

// The replica has committed 9 after mirroring 5. What Kafka has then may be the result of a rewind that it has missed.
func TestRecoveryKeepsARewindThatOnlyKafkaHas(t *testing.T) {
	for _, c := range []struct {
		mayLag         bool
		upstream, want int64
	}{{true, 2, 2}, {true, 5, 5}, {true, 7, 7}, {true, 20, 20}, {false, 5, 9}, {false, 7, 7}} {
		var isNew atomic.Bool
		configure := func(config *mirror.Config) {
			config.Every, config.RejectDirect = time.Hour, true
			coordinatortest.RecoverWhile(config, isNew.Load, c.mayLag)
		}
		withConfig(t, coordinatortest.Mirroring, configure, func(w *sidecar) {
			for _, offset := range []int64{5, 9} {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE")
				time.Sleep(time.Minute)
			}
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
			w.Crash(time.Minute, func() {
				w.ExpectUpstreamOffset(5)
				w.Upstream.WithLock(func() { w.Upstream.SetOffset(0, c.upstream) })
				w.Upstream.WithLock(func() { w.Upstream.Down = true })
				isNew.Store(true)
			})
			w.expectServing(20*time.Second, true)
			w.Crash(time.Minute, func() { isNew.Store(false) }) // before the group is compared; a peer becomes active
			time.Sleep(time.Minute)
			w.ExpectUpstreamOffset(c.want)
			if removed := strings.Contains(w.LogOutput.String(), "removing the group's members"); removed != (c.want != 9) {
				t.Errorf("%+v: members removed: %v", c, removed)
			}
		})
	}
}

// The replica has committed 9 after mirroring 5, and may lag. No partition has a leader at first.
func TestAssumedRewindStopsAtTheStartOfTheLog(t *testing.T) {
	for logStart, want := range map[int64]int64{3: 5, 7: 7, 12: 9} {
		var isNew atomic.Bool
		configure := func(config *mirror.Config) { coordinatortest.RecoverWhile(config, isNew.Load, true) }
		withConfig(t, coordinatortest.Mirroring, configure, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(10 * time.Second)
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 9), time.Second), "NONE")
			w.Crash(time.Minute, func() {
				w.Upstream.WithLock(func() {
					w.Upstream.LogStart = logStart
					w.Upstream.ErrorCodes["ListOffsets"] = kerr.LeaderNotAvailable.Code
				})
				isNew.Store(true)
			})
			w.expectServing(20*time.Second, true)
			w.ExpectUpstreamOffset(5)

			w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
			time.Sleep(time.Minute)
			w.ExpectUpstreamOffset(want)
		})
	}
}
