package router_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This holds in every mode, and the group id stays taken until the group is deleted.
func TestShareGroupIsOwnedByUpstream(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.ImportOffsets, mirror.Off, mirror.Passthrough} {
		withSidecar(t, mirror.Modes{Other: mode}, func(w *sidecar) {
			w.Is(w.Ask(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
			w.Is(w.Ask(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.Is(w.Ask(coordinatortest.StreamsHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
			w.Log.Event(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.Log.Event(replicate.Event{Kind: replicate.Active, Term: 2})
			w.Is(w.Ask(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.Is(w.Ask(coordinatortest.DeleteGroup(), time.Second), "NONE")
			w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
			w.Is(w.Ask(fetch(), time.Second), "7")
			w.Is(w.Ask(coordinatortest.ShareHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND") // it is a consumer group's now
		})
	}
}

// Deleting a share group upstream frees its id.
func TestIDOfDeletedShareGroup(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.Off} {
		withSidecar(t, mirror.Modes{Other: mode}, func(w *sidecar) {
			w.Is(w.Ask(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
			w.Upstream.Set(func() { w.Upstream.OtherType = mirror.Occupants{} })
			w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
			w.Is(w.Ask(fetch(), time.Second), "7")
			if w.replayLog(func(s *group.State) {
				if s.Moved() {
					t.Error("the group is at home at the upstream")
				}
			}); mode == mirror.Off {
				w.UpstreamHas(-1)
			}
		})
	}
}

// Once its old members have left, the application resumes from its offsets.
func TestStreamsApplicationChangesProtocol(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		c := f.start("a", false)
		time.Sleep(10 * time.Second)
		w.Is(w.Ask(coordinatortest.StreamsHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
		c.stop()
		w.Is(w.Ask(commit("orders", 70), time.Second), "NONE")
		w.Is(w.Ask(coordinatortest.StreamsHeartbeat(), 5*time.Second), "NONE")
		w.Is(w.Ask(fetch(), time.Second), "70")
		w.UpstreamHas(70)
		w.Is(w.Ask(coordinatortest.DeleteGroup(), time.Second), "NONE")
		w.Upstream.Set(func() {
			w.Upstream.OtherType = mirror.Occupants{}
			w.Upstream.State = group.NewState(group.DefaultConfig())
			w.Upstream.State.Activate(time.Now(), 1)
		})
		w.Is(w.Ask(joinOrders(), time.Second), "NONE generation 1") // another group of that name
		w.Is(w.Ask(fetch(), time.Second), "-1")
	})
	withSidecar(t, mirror.Modes{Other: mirror.Off}, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 70), time.Second), "NONE")
		w.Is(w.Ask(coordinatortest.StreamsHeartbeat(), 5*time.Second), "GROUP_ID_NOT_FOUND")
	})
}

func TestRequestsForSeveralShareGroups(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		req := kmsg.NewPtrShareGroupDescribeRequest()
		req.Version, req.GroupIDs = 1, []string{"g", "h", "g"}
		var got []string
		for _, g := range asker.ask(req).(*kmsg.ShareGroupDescribeResponse).Groups {
			got = append(got, g.GroupID+" "+errorName(g.ErrorCode))
		}
		if want := []string{"g NONE", "h GROUP_ID_NOT_FOUND"}; !slices.Equal(got, want) {
			t.Errorf("it says %q, not %q", got, want)
		}
		req.GroupIDs = nil
		if n := len(asker.ask(req).(*kmsg.ShareGroupDescribeResponse).Groups); n != 0 {
			t.Errorf("%d groups of none", n)
		}
	})
}

// The member may be restarted in a loop.
func TestRefusedMemberIsLoggedOnce(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		for range 10 {
			w.Is(w.Ask(coordinatortest.ShareHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
		}
		if said := w.Logged.String(); strings.Count(said, "client request refused") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
	})
}
