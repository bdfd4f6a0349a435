package router_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// afterRecovery runs before, loses the cluster, calls meanwhile, and runs test as soon as its successor serves groups.
func afterRecovery(t *testing.T, before, meanwhile, test func(w *sidecar)) {
	var recovered atomic.Bool
	withConfig(t, coordinatortest.Mirroring,
		func(_ *group.Config, c *mirror.Config) { coordinatortest.RecoverWhile(c, recovered.Load, true) },
		func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			before(w)
			time.Sleep(time.Minute)
			w.Crash(time.Minute, func() { meanwhile(w); recovered.Store(true) })
			for status := w.Status(); !status.Active; status = w.Status() {
				<-status.Changed
			}
			test(w)
		})
}

func nothing(*sidecar) {}

// The copy is out of date after a resume under a version that keeps its pauses elsewhere.
func TestRecoveryDoesNotUndoAResume(t *testing.T) {
	var paused string
	pauseAndResume := func(w *sidecar) {
		expectCommand(w, group.PauseAction, "NONE", "")
		time.Sleep(time.Minute)
		paused = upstreamPauses(w)
		expectCommand(w, group.ResumeAction, "NONE", "")
	}
	afterRecovery(t, pauseAndResume, func(w *sidecar) { savePauses(w, paused) }, func(w *sidecar) {
		expectCopy(w, 0, true)
		expectCopy(w, time.Minute, false)
		expectPaused(w, false)
	})
}

func TestRecoveryKeepsThePausesOfBothSides(t *testing.T) {
	pauseOthersUpstream := func(w *sidecar) {
		savePauses(w, `{"pauses":[{"topic":"orders","partition":-1},`+
			`{"topic":"orders","partition":0,"resumed":true},{"topic":"orders","partition":1,"resumed":true}]}`)
	}
	pauseFirst := func(w *sidecar) { expectCommand(w, group.PauseAction, "NONE", "") }
	afterRecovery(t, pauseFirst, pauseOthersUpstream, func(w *sidecar) {
		time.Sleep(time.Minute)
		pauses := w.Report().Control.Pauses
		for i, want := range []bool{true, false, true} {
			if pauses.Has(group.Partition{Topic: "orders", Index: int32(i)}) != want {
				t.Errorf("partition %d: the pauses are %+v", i, pauses)
			}
		}
	})
}

// The successor may not know the members of the lost cluster, which keep fetching until their next heartbeat.
func TestJoinsWaitForTheMembersOfALostCluster(t *testing.T) {
	for wait, join := range map[string]kmsg.Request{
		"parked": coordinatortest.JoinOrders(), "COORDINATOR_NOT_AVAILABLE": coordinatortest.ConsumerHeartbeat("a", 0),
	} {
		afterRecovery(t, nothing, nothing, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(join, 2*time.Second), wait)
			time.Sleep(6 * time.Second)
			if got := w.SubmitAndWait(join, time.Second); !strings.HasPrefix(got, "NONE") {
				t.Errorf("the join gets %s", got)
			}
		})
	}
}
