package mirror_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func isDelete(req kmsg.Request) bool { _, ok := req.(*kmsg.DeleteGroupsRequest); return ok }
func isFetch(req kmsg.Request) bool  { _, ok := req.(*kmsg.OffsetFetchRequest); return ok }

func TestGroupResumesFromUpstreamOffsets(t *testing.T) {
	for _, mode := range []ownership.Mode{ownership.MirrorOffsets, ownership.ImportOffsets, ownership.Off} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 7))
			want := "7"
			if mode == ownership.Off {
				want = "-1"
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), want)
		})
	}
}

// A consumer that is told "no offset" would reprocess or skip records.
func TestFetchNeverReportsNoOffsetWhileUpstreamIsDown(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(w.SubmitAndWait(fetch(), 4*time.Second), "parked")
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 8), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 8), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 9), time.Second), "NONE") // the group now exists locally
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

func TestCommitRacingImportIsKept(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		committed, fetched := w.Session(100), w.Session(101)
		first := committed.Submit(commit("orders", 9))
		second := fetched.Submit(fetch())
		third := committed.Submit(fetch()) // behind the commit, on its connection
		first.Expect(t, "parked")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(time.Second)
		first.Expect(t, "NONE")
		third.Expect(t, "9")
		if got := second.String(); got != "7" && got != "9" {
			t.Errorf("the other client is told %s", got)
		}
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

func TestLocalDeletionIsNotReimported(t *testing.T) {
	withSidecar(t, ownership.Modes{Other: ownership.ImportOffsets}, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 7))
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		w.ExpectUpstreamOffset(7)
	})
}

// The pauses put the commits at different points of the interval between two writes.
func TestCommitIsMirroredWithinMirrorEvery(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for i, pause := range []time.Duration{0, 0, time.Millisecond, time.Second, 4999 * time.Millisecond, time.Minute, 0} {
			time.Sleep(pause)
			offset := int64(i + 1)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE")
			for committed := time.Now(); w.Upstream.Offset(t) != offset; synctest.Wait() {
				if time.Since(committed) >= 5*time.Second {
					w.T.Errorf("commit %d was not mirrored within 5 s", offset)
					return
				}
				time.Sleep(10 * time.Millisecond)
			}
		}
	})
}

func promptly(c *mirror.Config) { c.Promptly = true }

func TestCommitIsMirroredWithinHalfASecond(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, promptly, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 0), time.Second), "NONE")
		pauses := []time.Duration{5 * time.Second, 0, 0, 100 * time.Millisecond, time.Second, time.Minute, 0}
		for i, pause := range pauses {
			time.Sleep(pause)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", int64(i+1)), time.Second), "NONE")
			for committed := time.Now(); w.Upstream.Offset(t) != int64(i+1); time.Sleep(10 * time.Millisecond) {
				if time.Since(committed) >= 500*time.Millisecond {
					w.T.Errorf("commit %d was not mirrored in time", i+1)
					return
				}
			}
		}
		time.Sleep(time.Minute)
		if n := w.Upstream.Count("OffsetCommit g"); n > 1+len(pauses) {
			t.Errorf("%d commits became %d writes", 1+len(pauses), n)
		}
	})
}

func TestPromptMirroringSlowsDownUnderLoad(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, promptly, func(w *sidecar) {
		const partitions = 2000
		w.UseWideTopics(partitions)
		req := &kmsg.OffsetCommitRequest{Version: 8, Group: "g", Generation: -1,
			Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "orders"}}}
		for p := range int32(partitions) {
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.OffsetCommitRequestTopicPartition{Partition: p})
		}
		w.SubmitAndWait(req, time.Second)
		time.Sleep(5 * time.Second)
		before := w.Upstream.Count("OffsetCommit g")
		for range 60 {
			w.SubmitAndWait(req, time.Second)
			time.Sleep(100 * time.Millisecond)
		}
		if n := w.Upstream.Count("OffsetCommit g") - before; n < 2 || n > 4 {
			t.Errorf("6 s of 20,000 offsets per second became %d writes, want one every 2 s", n)
		}
	})
}

func TestCommitsAreMirroredUpstream(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for _, offset := range []int64{5, 9, 3} { // seeks back, too
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), time.Second), "NONE")
			time.Sleep(10 * time.Second)
			w.ExpectUpstreamOffset(offset)
		}
		asked := w.Upstream.Count("OffsetCommit")
		for i := range 100 {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", int64(i)), time.Second), "NONE")
		}
		time.Sleep(10 * time.Second)
		w.ExpectUpstreamOffset(99)
		if n := w.Upstream.Count("OffsetCommit") - asked; n > 3 {
			t.Errorf("100 commits within a moment became %d upstream", n)
		}
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		time.Sleep(10 * time.Second)
		w.ExpectUpstreamOffset(-1)
		w.ExpectEqual(w.Upstream.Members(t), "")
	})
}

func TestUpstreamRejectsDirectConsumerOfExclusiveClaim(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
		w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.ExpectUpstreamOffset(6) // written by the placeholder
		w.StopMirror()
		<-w.MirrorDone
		w.ExpectEqual(w.Upstream.Members(t), "")
		w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "NONE")
	})
}

// Otherwise every mistyped name would create an upstream group.
func TestFetchAloneDoesNotClaimGroup(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		time.Sleep(5 * time.Minute)
		w.ExpectEqual(w.Upstream.Members(t), "")
		if n := w.Upstream.Count("JoinGroup"); n != 1 { // requests for the marker group
			t.Errorf("%d claims were made", n)
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(ownership.MaxRetry + 10*time.Second)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
	})
}

func TestGroupWithUpstreamMembersIsNotServed(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
		member := w.Upstream.JoinDirectly(t, "").MemberID
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "parked")
		for active, want := range []int64{1, 0} { // if another sidecar is active, that one reports it
			if n := w.Metrics.Value(tracing.GroupsRefused); n != want {
				t.Errorf("%d groups are shown as refused, want %d", n, want)
			}
			w.Log.Deliver(replicate.Event{Kind: []replicate.EventKind{replicate.Inactive, replicate.Active}[active], Term: uint64(active + 1)})
			time.Sleep(time.Second)
		}
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
		w.Upstream.MustRequest(t, leave)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

func TestLastSidecarMirrorsLastCommitBeforeExit(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(3500 * time.Millisecond) // the claim is being made
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.StopMirror()
		<-w.MirrorDone
		w.ExpectUpstreamOffset(6)
		w.ExpectEqual(w.Upstream.Members(t), "")
	})
}

func TestNewActivationMirrorsRemainingOffsets(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectUpstreamOffset(5)
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(5 * time.Second)
		w.ExpectUpstreamOffset(6)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
	})
}

func TestGroupWithoutUpstreamACLsIsPrivate(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		if n := w.Upstream.Count("OffsetCommit"); n > 1 { // requests for the marker group
			t.Errorf("%d commits upstream", n)
		}
		listed := w.ReportAll().Groups[0]
		w.ExpectEqual(listed.Unmirrored, "the sidecar lacks the Read ACL on the group")
		w.ExpectEqual(listed.Status, "unmirrored")
	})
}

// In a rolling restart, a sidecar may become active seconds after it has started. Its peer has kept the claims.
func TestStandbyThatHasSeenAnActivePeerAssumesNoLapse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var peerIsActive atomic.Bool
		m := mirror.New(mirror.Config{PeerIsActive: peerIsActive.Load}, false, standbyLoop{}, nil, nil, nil)
		go m.Run(t.Context())
		time.Sleep(500 * time.Millisecond)
		if !m.MayHaveLapsed(time.Now()) {
			t.Error("a sidecar that has seen no active peer rules out a lapse")
		}
		peerIsActive.Store(true)
		time.Sleep(2 * time.Second)
		if m.MayHaveLapsed(time.Now()) {
			t.Error("a sidecar assumes a lapse although its peer has been active for 2 s")
		}
	})
}

// standbyLoop is the event loop of a sidecar that never becomes active.
type standbyLoop struct{ mirror.Loop }

func (standbyLoop) Activation() (uint64, <-chan struct{}) { return 0, nil }

// Each change is logged, and the missing offsets are mirrored once the ACL is restored.
func TestACLIsRevokedAndRestored(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		denied := func(groups int64, times int) {
			t.Helper()
			synctest.Wait()
			if n := w.Metrics.Value(tracing.GroupsDenied); n != groups {
				t.Errorf("%d groups are shown as denied, want %d", n, groups)
			}
			if n := strings.Count(w.LogOutput.String(), "missing upstream ACLs for the group"); n != times {
				t.Errorf("the log tells of it %d times, want %d:\n%s", n, times, &w.LogOutput)
			}
		}
		lose := func() {
			w.Upstream.WithLock(func() {
				w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
					if slices.Contains(api.GroupsOf(req), "g") {
						return kerr.GroupAuthorizationFailed.Code
					}
					return 0
				}
			})
		}
		elsewhere := commit("orders", 1).(*kmsg.OffsetCommitRequest)
		elsewhere.Topics[0].Partitions[0].Partition = 1
		for times := range 2 {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", int64(times)), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.ExpectUpstreamOffset(int64(times))
			denied(0, times)
			lose()
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 9), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			denied(1, times+1)
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			time.Sleep(ownership.DeniedFor)
			w.ExpectEqual(w.SubmitAndWait(elsewhere, time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.ExpectUpstreamOffset(9)
		}
		denied(0, 2)
		lose()
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 10), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		denied(1, 3)
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		denied(0, 3) // the new active sidecar finds out for itself
	})
}

// The ACLs cover only the application's groups, or exclude the topic in which the marker is committed.
func TestGroupsAreMirroredWithoutMarkerACL(t *testing.T) {
	for _, code := range []int16{kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code} {
		for _, life := range []time.Duration{0, 20 * time.Second} {
			withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
				w.Upstream.WithLock(func() {
					w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
						_, commits := req.(*kmsg.OffsetCommitRequest)
						if slices.Contains(api.GroupsOf(req), w.Mirror.OwnGroup()) && (commits || code == kerr.GroupAuthorizationFailed.Code) {
							return code
						}
						return 0
					}
				})
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				if time.Sleep(life); life > 0 {
					w.ExpectUpstreamOffset(5)
					w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
					if !strings.Contains(w.LogOutput.String(), "the sidecars' own group") {
						t.Error("nobody was told")
					}
				}
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
				w.StopMirror()
				<-w.MirrorDone
				w.ExpectUpstreamOffset(6)
				w.ExpectEqual(w.Upstream.Members(t), "")
			})
		}
	}
}

// A broker may stop while the placeholder's first join is waiting. Until it joins again, direct consumers could get in.
func TestClaimIsRenewedSoonAfterDisconnect(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.DropJoins = 1 })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
	})
}

// Clients never notice an upstream error, and the newest offsets are mirrored once the upstream accepts them.
func TestNoUpstreamErrorHarmsGroup(t *testing.T) {
	selected := tier.Sampler(40, 5)
	for _, request := range []string{"OffsetCommit", "JoinGroup", "SyncGroup", "Heartbeat"} {
		for code := int16(-1); code < 140; code++ {
			if kerr.TypedErrorForCode(code) == nil || request != "OffsetCommit" && code > kerr.RebalanceInProgress.Code+5 {
				continue // only OffsetCommit is tested with every code
			}
			if !selected() {
				continue
			}
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				if request == "OffsetCommit" { // a partition's first commit would wait for it
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), time.Second), "NONE")
				}
				w.Upstream.WithLock(func() { w.Upstream.ErrorCodes[request] = code })
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
				time.Sleep(40 * time.Second)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
				w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
				time.Sleep(ownership.DeniedFor + 2*time.Minute)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
				time.Sleep(2 * time.Minute)
				if got := w.Upstream.Offset(t); got != 7 {
					t.Errorf("after %s was answered %s the upstream has the offset %d, want 7", request, errorName(code), got)
				}
			})
		}
	}
}

func TestUpstreamShowsWhetherAnySidecarIsActive(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		alone := func(want string) {
			t.Helper()
			alone, err := w.Mirror.Alone(w.T.Context())
			if got := strings.TrimSpace(strings.Join([]string{map[bool]string{true: "alone"}[alone], map[bool]string{true: "unknown"}[err != nil]}, " ")); got != want {
				t.Errorf("the upstream says %q (%v), want %q", got, err, want)
			}
		}
		alone("unknown") // the state was never written
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		alone("")
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		alone("")
		time.Sleep(mirror.LeaseSession)
		alone("alone")
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		alone("unknown")
	})
}

// The marker is rewritten so that it does not expire. With a newer time, an idle replica would seem to be out of date.
func TestMarkerOfIdleClusterKeepsItsTime(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), 5*time.Second), "NONE")
		time.Sleep(2 * time.Hour)
		before, _ := w.Mirror.Marker(t.Context())
		writes := w.Upstream.Count("OffsetCommit " + w.Mirror.OwnGroup())
		time.Sleep(ownership.RefreshEvery)
		if after, err := w.Mirror.Marker(t.Context()); err != nil || after.Changed.IsZero() || !after.Changed.Equal(before.Changed) {
			t.Errorf("the marker changed from %v to %v (%v)", before.Changed, after.Changed, err)
		}
		if n := w.Upstream.Count("OffsetCommit "+w.Mirror.OwnGroup()) - writes; n != 1 {
			t.Errorf("the marker was written %d times in a day", n)
		}
	})
}

// A sidecar whose cluster has recovered without it leaves the marker unchanged. An unrelated cluster's marker is
// replaced.
func TestDeposedSidecarLeavesMarker(t *testing.T) {
	for there, given := range map[string]bool{
		"0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f": true,
		"6a1f2c3d-90a4-8001-8f53-1c7a1b2d3e4f": false,
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			commit := kmsg.NewPtrOffsetCommitRequest()
			commit.Group, commit.Generation = w.Mirror.OwnGroup(), -1
			commit.Topics = []kmsg.OffsetCommitRequestTopic{{
				Topic:      group.OffsetsTopic,
				Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &there}},
			}}
			w.Upstream.MustRequest(t, commit)
			time.Sleep(time.Minute)
			last, err := w.Mirror.Marker(t.Context())
			if w.Superseded.Load() != given || (last.ClusterID == there) != given || last.Active == given || err != nil {
				t.Errorf("after %s: told %v, %+v, %v", there, w.Superseded.Load(), last, err)
			}
		})
	}
}

// Two sidecar clusters with the same name share a group. The later one keeps the claim, and they do not alternate. Once
// it is gone, the other resumes mirroring, after a delay or when it shuts down.
func TestGroupClaimedByAnotherSidecarIsLeftAlone(t *testing.T) {
	for _, soon := range []bool{false, true} {
		withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) { testClaimedByOtherSidecar(t, w, soon) })
	}
}

func testClaimedByOtherSidecar(t *testing.T, w *sidecar, soon bool) {
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
	time.Sleep(5 * time.Second) // the claim takes 3 s, and its first heartbeat is due 10 s later
	leave := kmsg.NewPtrLeaveGroupRequest()
	instance := "offset-sidecar.shop"
	leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
	w.Upstream.MustRequest(t, leave)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.InstanceID = "g", "consumer", &instance
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 1800000, 10000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance}}
	joined := w.Upstream.MustRequest(t, join).(*kmsg.JoinGroupResponse)
	w.ExpectEqual(errorName(joined.ErrorCode), "NONE")
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = "g", joined.MemberID, joined.Generation, &instance
	sync.ProtocolType, sync.Protocol = &join.ProtocolType, &instance
	w.ExpectEqual(errorName(w.Upstream.MustRequest(t, sync).(*kmsg.SyncGroupResponse).ErrorCode), "NONE")
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE") // the sidecar does not know yet
	for range 5 {
		time.Sleep(time.Minute)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
	}
	w.ExpectUpstreamOffset(5)
	troubled := func() bool { return w.Report().Held }
	w.ExpectEqual(fmt.Sprint(troubled()), "true")
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = "g", joined.MemberID, joined.Generation, &instance
	w.ExpectEqual(errorName(w.Upstream.MustRequest(t, beat).(*kmsg.HeartbeatResponse).ErrorCode), "NONE")
	w.Upstream.MustRequest(t, leave)
	if !soon {
		time.Sleep(ownership.MaxRetry + 6*time.Second)
		w.ExpectUpstreamOffset(6)
		w.ExpectEqual(w.Upstream.Members(t), instance)
		w.ExpectEqual(fmt.Sprint(troubled()), "false")
	}
	w.StopMirror()
	<-w.MirrorDone
	w.ExpectUpstreamOffset(6)
	w.ExpectEqual(w.Upstream.Members(t), "")
}

// The sidecar's disk may be lost when it stops.
func TestLastSidecarWaitsForUnresponsiveUpstream(t *testing.T) {
	for i, waits := range []time.Duration{0, 20 * time.Second, 20 * time.Second} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.Upstream.WithLock(func() {
				w.Upstream.Down, w.Upstream.DownError = true, []error{nil, nil, kerr.CoordinatorNotAvailable}[i]
			})
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
			w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1}) // the last sidecar to stop has only just become active
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			w.ShutdownDeadline = time.Now().Add(waits)
			began := time.Now()
			w.StopMirror()
			if waits > 0 {
				time.Sleep(10 * time.Second)
				w.Upstream.WithLock(func() { w.Upstream.Down = false })
			}
			<-w.MirrorDone
			took := time.Since(began)
			w.Upstream.WithLock(func() { w.Upstream.Down = false })
			if lost := strings.Contains(w.LogOutput.String(), "could not mirror the final offsets"); lost != (waits == 0) || took > 11*time.Second {
				t.Errorf("after %v, with %v to wait: lost is %v", took, waits, lost)
			}
			w.ExpectUpstreamOffset(map[bool]int64{true: 5, false: 6}[waits == 0])
		})
	}
}

func TestMissedUpstreamDeletionIsRetried(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectUpstreamOffset(5)
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(10 * time.Second)
		w.ExpectUpstreamOffset(-1)
		w.ExpectEqual(w.Upstream.Members(t), "")
		w.Upstream.MustRequest(t, commit("orders", 9)) // a new group with the same id; the old one is gone locally
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

// A user may stop the sidecars, continue without them, and start them again.
func TestCommitsMadeWhileNoSidecarRanAreImported(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(20 * time.Second)
		w.Restart(func() { w.Upstream.MustRequest(t, commit("orders", 900)) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
		time.Sleep(20 * time.Second)
		w.ExpectUpstreamOffset(900)
		w.Restart(func() { w.Upstream.WithLock(func() { w.Upstream.Down = true }) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), 6*time.Second), "COORDINATOR_LOAD_IN_PROGRESS") // a direct consumer may have committed, so 900 may be stale
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

func TestFormerlyPrivateGroupLeavesUpstreamUnchanged(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.SubmitAndWait(remove, time.Second)
		time.Sleep(ownership.DeniedFor + time.Minute)
		w.ExpectUpstreamOffset(900)
	})
}

func TestLeaseDoesNotWaitForOtherClaims(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		s := w.Session(200)
		for i := range 500 {
			req := commit("orders", 5).(*kmsg.OffsetCommitRequest)
			req.Group = fmt.Sprint("group-", i)
			s.Submit(req)
		}
		time.Sleep(6 * time.Second)
		if alone, err := w.Mirror.Alone(w.T.Context()); alone || err != nil {
			t.Errorf("alone: %v %v", alone, err)
		}
	})
}

// Commits made while a group was not mirrored are newer than its upstream offsets, even if no more follow.
func TestFormerlyPrivateGroupIsMirroredInFull(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
		time.Sleep(ownership.DeniedFor + time.Minute)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
		time.Sleep(20 * time.Second)
		w.ExpectUpstreamOffset(5)
		w.Restart(func() {})
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
	})
}

// A sidecar that is cut off from its peers continues alone if the upstream shows no other active sidecar. An upstream
// outage must not cause that.
func TestLeaseIsRestoredWhenUpstreamReturns(t *testing.T) {
	for _, outage := range []time.Duration{6 * time.Second, time.Minute, 10 * time.Minute} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(20 * time.Second)
			w.Upstream.WithLock(func() { w.Upstream.Down = true })
			time.Sleep(outage)
			w.Upstream.WithLock(func() { w.Upstream.Down = false })
			began := time.Now()
			var last time.Duration // when the lease was last missing
			for time.Since(began) < 10*time.Minute {
				if trace, err := w.Mirror.Marker(t.Context()); !trace.Active || err != nil {
					last = time.Since(began)
				}
				time.Sleep(100 * time.Millisecond)
			}
			if last > 2*time.Second {
				t.Errorf("after an outage of %v nobody was active %v later", outage, last)
			}
		})
	}
}

func TestLeaseTransferDoesNotImplyNoActiveSidecar(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 300 * time.Millisecond} })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		var vacant atomic.Bool
		var looking sync.WaitGroup
		looking.Go(func() {
			for range 100 {
				if trace, err := w.Mirror.Marker(w.T.Context()); err == nil && !trace.Active {
					vacant.Store(true)
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
		for range 100 {
			if alone, err := w.Mirror.Alone(w.T.Context()); alone || err != nil {
				t.Error("taken for gone", err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if looking.Wait(); !vacant.Load() {
			t.Error("it has not changed hands")
		}
	})
}

// The sidecars must not take their own copy for an offset that the consumers have never seen, and go back to it.
func TestOffsetMirroredOnAFullDiskDoesNotUndoTheNextCommit(t *testing.T) {
	for _, earlier := range []int64{-1, 3} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			if earlier >= 0 {
				w.Upstream.MustRequest(t, commit("orders", earlier))
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), fmt.Sprint(earlier))
			first := w.Session(100).Submit(commit("orders", 7))
			synctest.Wait()
			first.Expect(t, "NONE")
			w.Log.DiskFull.Store(true)
			w.Log.FailAppends.Store(true)
			time.Sleep(10 * time.Second)
			w.ExpectUpstreamOffset(7)

			w.Log.DiskFull.Store(false)
			w.Log.FailAppends.Store(false)
			time.Sleep(2 * time.Second)
			w.Session(101).Submit(commit("orders", 8))
			synctest.Wait()
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "8")
		})
	}
}
