package coordinator

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func shareBeat() *kmsg.ShareGroupHeartbeatRequest {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.Version, req.GroupID, req.MemberID = 1, "g", "m"
	return req
}

func streamsBeat() *kmsg.StreamsGroupHeartbeatRequest {
	req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
	req.Group, req.MemberID = "g", "m"
	return req
}

// TestShareGroupIsOwnedByUpstream whatever the mode, and keeps its id until it is deleted.
func TestShareGroupIsOwnedByUpstream(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.ImportOffsets, mirror.Off, mirror.Passthrough} {
		withMirror(t, mirror.Modes{Other: mode}, func(w *mirrored) {
			w.is(w.ask(shareBeat(), time.Second), "NONE")
			w.is(w.ask(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.is(w.ask(streamsBeat(), time.Second), "GROUP_ID_NOT_FOUND")
			w.log.event(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
			w.is(w.ask(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.is(w.ask(deleteGroup(), time.Second), "NONE")
			w.is(w.ask(commit("orders", 7), time.Second), "NONE")
			w.is(w.ask(fetch(), time.Second), "7")
			w.is(w.ask(shareBeat(), time.Second), "GROUP_ID_NOT_FOUND") // it is a consumer group's now
		})
	}
}

// A share group that was deleted at the upstream has left its id free.
func TestIDOfDeletedShareGroup(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.MirrorOffsets, mirror.Off} {
		withMirror(t, mirror.Modes{Other: mode}, func(w *mirrored) {
			w.is(w.ask(shareBeat(), time.Second), "NONE")
			w.there.set(func() { w.there.other = mirror.Occupants{} })
			w.is(w.ask(commit("orders", 7), time.Second), "NONE")
			w.is(w.ask(fetch(), time.Second), "7")
			if w.readState(func(s *group.State) {
				if s.Moved() {
					t.Error("the group is at home at the upstream")
				}
			}); mode == mirror.Off {
				w.upstreamHas(-1)
			}
		})
	}
}

// TestStreamsApplicationChangesProtocol and continues where it was, once its members have gone.
func TestStreamsApplicationChangesProtocol(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		f := &fleet{mirrored: w, kind: kinds[0]}
		c := f.start("a", false)
		time.Sleep(10 * time.Second)
		w.is(w.ask(streamsBeat(), time.Second), "GROUP_ID_NOT_FOUND")
		c.stop()
		w.is(w.ask(commit("orders", 70), time.Second), "NONE")
		w.is(w.ask(streamsBeat(), 5*time.Second), "NONE")
		w.is(w.ask(fetch(), time.Second), "70")
		w.upstreamHas(70)
		w.is(w.ask(deleteGroup(), time.Second), "NONE")
		w.there.set(func() {
			w.there.other = mirror.Occupants{}
			w.there.state = group.NewState(group.DefaultConfig())
			w.there.state.Activate(time.Now(), 1)
		})
		w.is(w.ask(joinOrders(), time.Second), "NONE generation 1") // another group of that name
		w.is(w.ask(fetch(), time.Second), "-1")
	})
	withMirror(t, mirror.Modes{Other: mirror.Off}, func(w *mirrored) {
		w.is(w.ask(commit("orders", 70), time.Second), "NONE")
		w.is(w.ask(streamsBeat(), 5*time.Second), "GROUP_ID_NOT_FOUND")
	})
}

func TestRequestsForSeveralShareGroups(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(shareBeat(), time.Second), "NONE")
		asker := &rider{fleet: &fleet{mirrored: w}, session: newSession(w.Coordinator, 200)}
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

// TestAbandonedMigration as the configuration has been changed to --upstream-offsets off in the middle.
func TestAbandonedMigration(t *testing.T) {
	for home := group.Returning; home <= group.Claiming; home++ {
		withMirror(t, always, func(w *mirrored) {
			w.is(w.ask(commit("orders", 70), time.Second), "NONE")
			w.stop()
			<-w.ended
			w.onLoop(func() {
				w.applyEffects(time.Now(), 0, w.state.MoveFor(time.Now(), "g", home, group.IsStreams))
				w.RelayTo(w.there)
			})
			if home < group.Vacating {
				w.is(w.ask(streamsBeat(), time.Second), "GROUP_ID_NOT_FOUND")
				w.is(w.ask(fetch(), time.Second), "70")
				return
			}
			w.is(w.ask(streamsBeat(), time.Second), "NONE")
			w.is(w.ask(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
		})
	}
}

func TestBrokenInvariantEndsOnlyTheActivation(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.onLoop(func() { *w.state = group.State{} })
		late := newSession(w.Coordinator, 100).submit(shareBeat())
		time.Sleep(time.Second)
		late.is(t, ErrInactive.Error())
		w.log.event(replicate.Event{Kind: replicate.Active, Term: 2})
		w.is(w.ask(shareBeat(), time.Second), "NONE")
	})
}

// The member may be started again and again.
func TestRefusedMemberIsLoggedOnce(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.is(w.ask(commit("orders", 7), time.Second), "NONE")
		for range 10 {
			w.is(w.ask(shareBeat(), time.Second), "GROUP_ID_NOT_FOUND")
		}
		if said := w.said.String(); strings.Count(said, "is refused") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
	})
}
