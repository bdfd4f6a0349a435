package router_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// This holds in every mode, and the group id stays taken until the group is deleted.
func TestShareGroupIsOwnedByUpstream(t *testing.T) {
	for _, mode := range []ownership.Mode{ownership.MirrorOffsets, ownership.ImportOffsets, ownership.Off, ownership.Passthrough} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
			w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.DeleteGroup(), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShareHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND") // the id now belongs to a consumer group
		})
	}
}

// Deleting a share group upstream frees its id.
func TestIDOfDeletedShareGroup(t *testing.T) {
	for _, mode := range []ownership.Mode{ownership.MirrorOffsets, ownership.Off} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
			w.Upstream.WithLock(func() { w.Upstream.OtherType = ownership.UpstreamGroup{} })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
			if w.ReplayLog(func(s *group.State) {
				if s.Lookup(group.OwnerRecord, "g") != nil {
					t.Error("the group is owned by the upstream cluster")
				}
			}); mode == ownership.Off {
				w.ExpectUpstreamOffset(-1)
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
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
		c.stop()
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 70), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "70")
		w.ExpectUpstreamOffset(70)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.DeleteGroup(), time.Second), "NONE")
		w.Upstream.WithLock(func() {
			w.Upstream.OtherType = ownership.UpstreamGroup{}
			w.Upstream.State = group.NewState(group.DefaultConfig())
			w.Upstream.State.Activate(time.Now(), 1)
		})
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "NONE generation 1") // another group of that name
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
	withSidecar(t, ownership.Modes{Other: ownership.Off}, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 70), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "GROUP_ID_NOT_FOUND")
	})
}

func TestExactlyOnceApplicationChangesProtocolAfterACleanStop(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		var epoch int16
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 9), 5*time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		time.Sleep(20 * time.Second)
		w.Restart(func() {})
		w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 10*time.Second) // it times out while the placeholder joins
		time.Sleep(3 * time.Second)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 10*time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

func TestStreamsApplicationSwitchesBackToTheClassicProtocol(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.ExpectEqual(f.SubmitAndWait(coordinatortest.StreamsHeartbeat(), time.Second), "NONE") // the fake keeps no member
		f.start("a", false)
		f.expectProgress()
		f.awaitOwner("here", time.Minute)
		f.expectProgress()
	})
}

// It changed its protocol on direct connections, while the sidecars were stopped.
func TestStreamsApplicationReturnsToSidecarsThatHaveItsOldOffsets(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Restart(func() {
			w.Upstream.MustRequest(t, commit("orders", 9))
			w.Upstream.WithLock(func() { w.Upstream.OtherType.Type = api.StreamsGroup })
		})
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 10*time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

func TestRequestsForSeveralShareGroups(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShareHeartbeat(), time.Second), "NONE")
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		req := kmsg.NewPtrShareGroupDescribeRequest()
		req.Version, req.GroupIDs = 1, []string{"g", "h", "g"}
		var got []string
		for _, g := range asker.send(req).(*kmsg.ShareGroupDescribeResponse).Groups {
			got = append(got, g.GroupID+" "+errorName(g.ErrorCode))
		}
		if want := []string{"g NONE", "h GROUP_ID_NOT_FOUND"}; !slices.Equal(got, want) {
			t.Errorf("it says %q, not %q", got, want)
		}
		req.GroupIDs = nil
		if n := len(asker.send(req).(*kmsg.ShareGroupDescribeResponse).Groups); n != 0 {
			t.Errorf("%d groups of none", n)
		}
	})
}

// Waiting helps only a streams member, and only if the group's offsets can move upstream.
func TestHintForTakenGroupID(t *testing.T) {
	for _, c := range []struct {
		mode      ownership.Mode
		heartbeat kmsg.Request
		hint      string
	}{
		{ownership.MirrorOffsets, coordinatortest.StreamsHeartbeat(), "wait until the group is empty"},
		{ownership.MirrorOffsets, coordinatortest.ShareHeartbeat(), "delete the consumer group"},
		{ownership.Off, coordinatortest.StreamsHeartbeat(), "add g=mirror to --upstream-offsets"},
	} {
		withSidecar(t, ownership.Modes{Other: c.mode}, func(w *sidecar) {
			time.Sleep(time.Second) // a member that joins at the instant of the activation looks like a restored one
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), 5*time.Second), "NONE generation 1")
			w.ExpectEqual(w.SubmitAndWait(c.heartbeat, time.Second), "GROUP_ID_NOT_FOUND")
			if logged := w.LogOutput.String(); !strings.Contains(logged, c.hint) {
				t.Errorf("%T in mode %s: want the hint %q, got:\n%s", c.heartbeat, c.mode, c.hint, logged)
			}
		})
	}
}

// The member may be restarted in a loop.
func TestRefusedMemberIsLoggedOnce(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		for range 10 {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShareHeartbeat(), time.Second), "GROUP_ID_NOT_FOUND")
		}
		if logged := w.LogOutput.String(); strings.Count(logged, "client request rejected") != 1 {
			t.Errorf("the log says:\n%s", logged)
		}
	})
}

// The classic members' sessions would have expired on Kafka, but start again with the sidecar.
func TestStreamsApplicationChangesProtocolWhileItsSidecarRestarts(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w}
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		f.failover(time.Minute)
		time.Sleep(time.Second)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.expectExplanation("!is healthy", "sessions have not expired yet")
		time.Sleep(time.Minute)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "NONE")
		w.expectExplanation("!was rejected")
		if listed := w.ReportAll().Groups[0]; listed.Refused != nil {
			t.Errorf("it is listed as refused: %v", listed.Refused)
		}
	})
}

// leavePlaceholder puts the placeholder of a killed sidecar into the upstream group.
func (w *sidecar) leavePlaceholder() {
	instance := w.Mirror.Instance()
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.InstanceID = "g", "consumer", &instance
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30000, 30000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance, Metadata: mirror.Subscription(nil, "")}}
	w.Upstream.MustRequest(w.T, join)
}

func TestRefusedStreamsMemberDoesNotBlockAPrivateGroup(t *testing.T) {
	withOneKind(t, ownership.Modes{Other: ownership.Off}, func(f *fleet) {
		f.leavePlaceholder()
		f.ExpectEqual(f.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		f.start("a", false)
		f.expectProgress()
		f.expectExplanation("!Other sidecars have claimed this")
	})
}

// Its earlier sidecar was killed and lost its data.
func TestStreamsApplicationWaitsForALeftoverPlaceholder(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.leavePlaceholder()
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.expectExplanation("Other sidecars have claimed")
		time.Sleep(time.Minute)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.StreamsHeartbeat(), 5*time.Second), "NONE")
		w.expectExplanation("!Other sidecars have claimed this")
	})
}
