package mirror_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
)

// afterLeaderlessRecovery recovers from a replica that has committed 9 after mirroring 5, and may lag. That partition
// has no leader, so the group resumes from 5.
func afterLeaderlessRecovery(t *testing.T, test func(w *sidecar)) {
	var isNew atomic.Bool
	configure := func(config *mirror.Config) {
		config.IdleAfter = ownership.DefaultIdleAfter
		coordinatortest.RecoverWhile(config, isNew.Load, true)
	}

	withConfig(t, coordinatortest.Mirroring, configure, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 9), time.Second), "NONE")

		w.Crash(time.Minute, func() {
			w.Upstream.WithLock(func() { w.Upstream.Leaderless = map[int32]bool{0: true} })
			isNew.Store(true)
		})
		w.expectServing(20*time.Second, true)
		isNew.Store(false)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")

		test(w)
	})
}

func (w *sidecar) electLeader(logStart int64) {
	w.Upstream.WithLock(func() {
		w.Upstream.Leaderless = nil
		w.Upstream.LogStart = logStart
	})
}

func TestExpiredRewindIsCorrectedOnceThePartitionHasALeader(t *testing.T) {
	for name, meanwhile := range map[string]func(w *sidecar){
		"at once":          func(*sidecar) {},
		"after a failover": func(w *sidecar) { w.Failover() },
		"after a restart":  func(w *sidecar) { w.Restart(func() {}) },
		"after hours":      func(*sidecar) { time.Sleep(2 * time.Hour) },
		"while unused":     func(*sidecar) { time.Sleep(5 * ownership.DefaultIdleAfter) },
	} {
		t.Run(name, func(t *testing.T) {
			afterLeaderlessRecovery(t, func(w *sidecar) {
				meanwhile(w)

				// A consumer is first to find that 5 is out of range, and jumps to the end of the log.
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 100), time.Second), "NONE")
				w.electLeader(7)
				time.Sleep(15 * time.Second)
				w.ExpectUpstreamOffset(7)

				w.ExpectEqual(w.SubmitAndWait(commit("orders", 8), time.Second), "NONE")
				time.Sleep(2 * ownership.DefaultIdleAfter)
				w.ExpectUpstreamOffset(8)
				if !w.isIdle("g") {
					t.Error("the group was not released afterwards")
				}
			})
		})
	}
}

func TestMembersRejoinOnlyIfTheRewindHasExpired(t *testing.T) {
	for _, logStart := range []int64{3, 5, 7} {
		afterLeaderlessRecovery(t, func(w *sidecar) {
			join := coordinatortest.ConsumerHeartbeat("a", 0)
			w.ExpectEqual(w.SubmitAndWait(join, time.Second), "NONE epoch 2 [0 1 2]")
			time.Sleep(10 * time.Second)

			w.electLeader(logStart)
			time.Sleep(15 * time.Second)
			w.ExpectUpstreamOffset(max(5, logStart))
			removed := strings.Contains(w.LogOutput.String(), "removing the group's members")
			if removed != (logStart > 5) {
				t.Errorf("the log starts at %d; members removed: %v", logStart, removed)
			}
		})
	}
}

func TestResetInKafkaReplacesAnUncheckedRewind(t *testing.T) {
	afterLeaderlessRecovery(t, func(w *sidecar) {
		w.Restart(func() {
			w.electLeader(7)
			w.Upstream.MustRequest(w.T, commit("orders", 50))
		})
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(50)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "50")
	})
}
