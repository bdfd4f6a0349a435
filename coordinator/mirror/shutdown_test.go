package mirror_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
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
		w.failFor(time.Hour, w.Mirror.OwnGroup(), kerr.InvalidRequest.Code, is[kmsg.Request])
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.stopWithin(25 * time.Second)
		w.ExpectUpstreamOffset(6)
	})
}

func TestLeaseIsReleasedIfAPlaceholderCannotLeave(t *testing.T) {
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
		w.Upstream.WithLock(func() { w.Upstream.OtherType.Type = ownership.ShareGroup })
		w.Failover()
		time.Sleep(20 * time.Second)
		start := time.Now()
		if w.stopWithin(25 * time.Second); time.Since(start) > time.Second {
			t.Errorf("the stop took %v", time.Since(start))
		}
	})
}
