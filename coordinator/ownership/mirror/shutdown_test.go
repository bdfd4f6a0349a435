package mirror_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of the final writes of the last sidecar.

// stopWithin stops the mirror as a shutdown with the given --max-drain does.
func (w *sidecar) stopWithin(d time.Duration) {
	w.ShutdownDeadline = time.Now().Add(d)
	w.StopMirror()
	<-w.MirrorDone
}

// failFor makes the matching upstream requests for a group fail during d.
func (w *sidecar) failFor(d time.Duration, id string, code int16, matches func(kmsg.Request) bool) {
	until := time.Now().Add(d)
	w.Upstream.WithLock(func() {
		w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
			if groups := api.GroupsOf(req); len(groups) > 0 && groups[0] == id && matches(req) && time.Now().Before(until) {
				return code
			}
			return 0
		}
	})
}

// delayLeaves delays the response to each group's LeaveGroup requests.
func (w *sidecar) delayLeaves(delays map[string]time.Duration) {
	w.Upstream.WithLock(func() {
		w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
			if leave, ok := req.(*kmsg.LeaveGroupRequest); ok {
				return delays[leave.Group]
			}
			return 0
		}
	})
}

func is[R kmsg.Request](req kmsg.Request) bool {
	_, ok := req.(R)
	return ok
}

// Stopping cuts the placeholder's first join short. Until its initial rebalance delay is over, Kafka then rejects
// commits without a member.
func TestFinalOffsetIsMirroredWhilePlaceholderIsJoining(t *testing.T) {
	for _, rival := range []bool{false, true} {
		for life := time.Duration(0); life < 4*time.Second; life += 250 * time.Millisecond {
			t.Run(fmt.Sprint(life, ", rival ", rival), func(t *testing.T) {
				withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
					if rival {
						placeUnscoped(w, w.Mirror.OwnGroup(), 10*time.Minute, true)
					}
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
					time.Sleep(life)
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
					w.stopWithin(25 * time.Second)
					w.ExpectUpstreamOffset(6)
					w.ExpectEqual(w.Upstream.Members(t), "")
				})
			})
		}
	}
}

func TestFinalWriteIsRetriedOrReported(t *testing.T) {
	for outage, want := range map[time.Duration]int64{3 * time.Second: 6, time.Hour: 5} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.failFor(outage, "g", kerr.UnknownServerError.Code, is[*kmsg.OffsetCommitRequest])
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
			w.stopWithin(25 * time.Second)
			w.ExpectUpstreamOffset(want)
			if warned := strings.Contains(w.LogOutput.String(), "could not mirror the final offsets"); warned != (want == 5) {
				t.Errorf("after errors for %v: warned %v", outage, warned)
			}
		})
	}
}

func TestFinalOffsetIsMirroredIfOwnGroupIsRejected(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 5))
		w.failFor(time.Hour, w.Mirror.OwnGroup(), kerr.InvalidRequest.Code, is[kmsg.Request])
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.stopWithin(25 * time.Second)
		w.ExpectUpstreamOffset(6)
	})
}

func TestLeaseIsGivenUpIfAPlaceholderCannotLeave(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.failFor(time.Hour, "g", kerr.CoordinatorLoadInProgress.Code, is[*kmsg.LeaveGroupRequest])
		w.stopWithin(25 * time.Second)
		if last, err := w.Mirror.Marker(t.Context()); err != nil || last.Active || !last.Stopped {
			t.Errorf("got %+v, %v", last, err)
		}
	})
}

func TestStopDoesNotWaitForGroupThatIsAShareGroupUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.OtherType.Type = api.ShareGroup })
		w.Failover()
		time.Sleep(20 * time.Second)
		start := time.Now()
		if w.stopWithin(25 * time.Second); time.Since(start) > time.Second {
			t.Errorf("the stop took %v", time.Since(start))
		}
	})
}

// If the release were not stored, the next start would take the stop for a crash and restore the deleted offset.
func TestStopWaitsUntilReleaseIsStored(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Log.AppendDelay.Store(int64(time.Second))
		w.Restart(func() {
			w.Log.AppendDelay.Store(0)
			w.Upstream.DeleteOffset()
		})
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

func TestStopDoesNotWaitLongForStalledDisk(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Log.AppendDelay.Store(int64(2 * coordinatortest.CommitTimeout))
		start := time.Now()
		if w.stopWithin(0); time.Since(start) >= coordinatortest.CommitTimeout {
			t.Errorf("the stop took %v", time.Since(start))
		}
	})
}

func TestStopWarnsIfAGroupIsNotReleased(t *testing.T) {
	for name, fault := range map[string]func(w *sidecar){
		"no fault":      func(*sidecar) {},
		"stalled disk":  func(w *sidecar) { w.Log.AppendDelay.Store(int64(2 * coordinatortest.CommitTimeout)) },
		"full disk":     func(w *sidecar) { w.Log.DiskFull.Store(true) },
		"failed append": func(w *sidecar) { w.Log.FailAppends.Store(true) },
		"outage":        func(w *sidecar) { w.Upstream.WithLock(func() { w.Upstream.Down = true }) },
	} {
		t.Run(name, func(t *testing.T) {
			withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				time.Sleep(20 * time.Second)
				fault(w)
				time.Sleep(time.Second) // free space is polled
				w.stopWithin(25 * time.Second)
				warned := strings.Contains(w.LogOutput.String(), "some groups may not have been released")
				if warned != (name != "no fault") {
					t.Errorf("warned: %v; the log:\n%s", warned, &w.LogOutput)
				}
			})
		})
	}
}

func TestGroupIsReleasedIfAnotherGroupsCoordinatorIsDown(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		other := commit("orders", 5).(*kmsg.OffsetCommitRequest)
		other.Group = "other"
		w.ExpectEqual(w.SubmitAndWait(other, time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.failFor(time.Hour, "other", kerr.CoordinatorNotAvailable.Code, is[kmsg.Request])
		w.delayLeaves(map[string]time.Duration{"g": time.Second})
		w.Restart(w.Upstream.DeleteOffset)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

func TestStopKeepsReleasingGroupsWhileItMakesProgress(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		leaveTakes := map[string]time.Duration{"a": 2 * time.Second, "b": 4 * time.Second, "g": 6 * time.Second}
		for id := range leaveTakes {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Group = id
			w.ExpectEqual(w.SubmitAndWait(req, time.Second), "NONE")
		}
		time.Sleep(20 * time.Second)
		w.delayLeaves(leaveTakes)
		w.ShutdownDeadline = time.Now().Add(25 * time.Second)
		w.Restart(w.Upstream.DeleteOffset)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// The last of several stopping sidecars may be stopped as soon as it is active, before Run has noticed the activation.
func TestStopRightAfterActivationReleasesGroups(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.StopMirror()
		<-w.MirrorDone
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())

		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		stopped, stop := context.WithCancel(w.T.Context())
		stop()
		w.Mirror.Run(stopped)
		w.ExpectEqual(w.Upstream.Members(t), "")
	})
}

// stopDuringElection stops the mirror, and ends term 1 before the final offset, 4, has been written. Upstream rejects
// commits during outage. It reports whether the mirror warned that groups may not have been released.
func (w *sidecar) stopDuringElection(outage time.Duration, waitForElection func() uint64) (warned bool) {
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 3), time.Second), "NONE")
	time.Sleep(time.Minute)
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), time.Second), "NONE")
	w.failFor(outage, "g", kerr.CoordinatorLoadInProgress.Code, is[*kmsg.OffsetCommitRequest])
	w.endTermSoon(1)
	w.Mirror.Config.WaitForElection = waitForElection
	w.stopWithin(25 * time.Second)
	return strings.Contains(w.LogOutput.String(), "may not have been released")
}

func (w *sidecar) endTermSoon(term uint64) {
	time.AfterFunc(time.Second/2, func() { w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term}) })
}

func (w *sidecar) winElection(term uint64) uint64 {
	time.Sleep(100 * time.Millisecond)
	w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term})
	return term
}

func TestReleaseResumesAfterAnElection(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		if w.stopDuringElection(time.Second, sync.OnceValue(func() uint64 { return w.winElection(2) })) {
			t.Errorf("unexpected warning:\n%s", w.LogOutput.String())
		}
		w.ExpectUpstreamOffset(4)
		w.ExpectEqual(w.Upstream.Members(t), "")
	})
}

func TestInterruptedReleaseWarnsUnlessAPeerTakesOver(t *testing.T) {
	for latestTerm, want := range map[uint64]bool{1: true, 2: false} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			if warned := w.stopDuringElection(time.Second, func() uint64 { return latestTerm }); warned != want {
				t.Errorf("latest term %d: warned = %v, want %v", latestTerm, warned, want)
			}
			w.ExpectUpstreamOffset(3)
		})
	}
}

func TestReleaseGivesUpAfterRepeatedElections(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		term := uint64(1)
		warned := w.stopDuringElection(time.Hour, func() uint64 {
			if term++; term < 4 {
				defer w.endTermSoon(term)
			}
			return w.winElection(term)
		})
		if !warned || term != 4 {
			t.Errorf("warned = %v in term %d, want a warning in term 4", warned, term)
		}
	})
}
