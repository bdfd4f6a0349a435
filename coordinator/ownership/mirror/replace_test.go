package mirror_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// expectNeverEmpty fails the test if a request finds its upstream group empty, so that a direct consumer could have
// joined it. Requests for which hangs returns true time out.
func expectNeverEmpty(w *sidecar, hangs func(id string) bool) {
	w.Upstream.WithLock(func() {
		w.Upstream.Hangs = func(req kmsg.Request) bool {
			ids := api.GroupsOf(req)
			if len(ids) != 1 || strings.HasPrefix(ids[0], w.Mirror.OwnGroup()) {
				return false
			}
			w.Upstream.WithLock(func() {
				if w.Upstream.State.Info(ids[0]).Members == 0 {
					w.T.Errorf("%s found group %s empty", kmsg.NameForKey(req.Key()), ids[0])
				}
			})
			return hangs(ids[0])
		}
	})
}

func removeHook(w *sidecar) { w.Upstream.WithLock(func() { w.Upstream.Hangs = nil }) }

// Each of the requests after a failover is lost in turn. The sidecar then retries, or fails over again.
func TestInterruptedReplacementKeepsTheClaim(t *testing.T) {
	for lost := range int32(12) {
		for _, failsOver := range []bool{false, true} {
			t.Run(fmt.Sprintf("request %d, failover %v", lost+1, failsOver), func(t *testing.T) {
				withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
					time.Sleep(10 * time.Second)
					var requests atomic.Int32
					expectNeverEmpty(w, func(string) bool { return requests.Add(1) == lost+1 })
					defer removeHook(w)
					w.StartFailover()
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 6*time.Second), "NONE")
					if time.Sleep(3 * time.Second); failsOver {
						w.StartFailover()
					}
					time.Sleep(20 * time.Second)
					if requests.Load() <= lost {
						t.Errorf("only %d requests were sent", requests.Load())
					}
					removeHook(w)
					w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
					w.ExpectUpstreamOffset(6)
				})
			})
		}
	}
}

// Only a limited number of placeholders join at once. The other groups must not remove theirs in order to write their offsets.
func TestGroupsKeepTheirClaimsWhileWaitingToReplaceThem(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		commitAll := func(offset int64) {
			for i := range 100 {
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.CommitWide(fmt.Sprint("g", i), 1, offset), time.Second), "NONE")
			}
		}
		commitAll(5)
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 3 * time.Second} })
		expectNeverEmpty(w, func(string) bool { return false })
		defer removeHook(w)
		w.StartFailover()
		commitAll(6)
		time.Sleep(25 * time.Second)
		for i := range 100 {
			offsets, err := w.Upstream.Offsets(t.Context(), fmt.Sprint("g", i))
			if err != nil || len(offsets) != 1 || offsets[0].Offset != 6 {
				t.Fatalf("group g%d: %v, %v", i, offsets, err)
			}
		}
	})
}

// Only the bridge's client id shows whose placeholder it replaces.
func TestInterruptedReplacementIsRecognizedDespiteRival(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		var lost atomic.Bool
		w.Crash(7*time.Second, func() {
			placeUnscoped(w, w.Mirror.OwnGroup(), 10*time.Minute, true)
			w.Upstream.WithLock(func() {
				w.Upstream.Hangs = func(req kmsg.Request) bool {
					return req.Key() == kmsg.LeaveGroup.Int16() && api.GroupsOf(req)[0] == "g" && !lost.Swap(true)
				}
			})
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 6*time.Second), "NONE")
		time.Sleep(12 * time.Second)
		if !lost.Load() {
			t.Error("the replacement was not interrupted")
		}
		w.ExpectUpstreamOffset(6)
	})
}

func TestPlaceholderIsTakenOverIfTheBridgeIsRejected(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.Reject("g", kerr.GroupMaxSizeReached.Code, func(req kmsg.Request) bool {
			join, ok := req.(*kmsg.JoinGroupRequest)
			return ok && *join.InstanceID != w.Mirror.Instance()
		})
		w.StartFailover()
		time.Sleep(45 * time.Second)
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
	})
}

// After the first failed attempt to reach the upstream cluster, no commit waits for another.
func TestFailoverDuringOutageDoesNotKeepDelayingCommits(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.StartFailover()
		delayed := 0
		for offset := range int64(60) {
			start := time.Now()
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6+offset), 5*time.Second), "NONE")
			if time.Since(start) > 100*time.Millisecond {
				delayed++
			}
			time.Sleep(3 * time.Second)
		}
		if delayed > 1 {
			t.Errorf("%d commits were delayed", delayed)
		}
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
	})
}

func TestBridgeThatJoinsLateIsRemoved(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group, join.ProtocolType, join.InstanceID = "g", "consumer", new(w.Mirror.Instance()+"+bridge")
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30000, 30000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: w.Mirror.Instance()}}
		w.Upstream.MustRequest(t, join) // returns when the sidecar has noticed the rebalance
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 6*time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
		w.ExpectUpstreamOffset(6)
	})
}

func TestCleanStopRemovesTheBridge(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() {
			w.Upstream.Hangs = func(req kmsg.Request) bool {
				return req.Key() == kmsg.LeaveGroup.Int16() && slices.Contains(api.GroupsOf(req), "g")
			}
		})
		w.StartFailover()
		time.Sleep(3 * time.Second)
		removeHook(w)
		if members := w.Upstream.Members(t); !strings.Contains(members, "+bridge") {
			t.Fatalf("the replacement has not begun: %s", members)
		}
		w.Restart(func() { w.ExpectEqual(w.Upstream.Members(t), "") })
	})
}
