package mirror_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Idle groups release their upstream claims, without losing a commit on either side.

// maxClaims lowers the limit on claims, and has groups claimed without members.
func maxClaims(n int) func(*mirror.Config) {
	return func(c *mirror.Config) { c.MaxClaims, c.RejectDirect = n, true }
}

// joinLocally joins a group through the sidecar, as a consumer that then stays silent.
func (w *sidecar) joinLocally(id string) {
	w.T.Helper()
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.ProtocolType = 3, id, "consumer" // the last version without MEMBER_ID_REQUIRED
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 1_800_000, 3_600_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"orders"}}).AppendTo(nil)}}
	w.ExpectEqual(w.SubmitAndWait(req, 6*time.Second), "NONE generation 1")
}

// isClaimed reports whether the placeholder member is in the upstream group.
func (w *sidecar) isClaimed(id string) bool {
	described, err := lookup.DescribeClassic(w.T.Context(), w.Upstream, id, false)
	return err == nil && len(described.Members) == 1 && described.Members[0].InstanceID != nil
}

// isIdle reports whether the group is idle.
func (w *sidecar) isIdle(id string) (yes bool) {
	w.ReplayLog(func(s *group.State) { yes = bytes.HasSuffix(s.Lookup(group.ImportRecord, id), []byte("one\x00")) })
	return yes
}

func (w *sidecar) mustGoIdle(id string) {
	w.T.Helper()
	for began := time.Now(); !w.isIdle(id); time.Sleep(time.Second) {
		if time.Since(began) > 3*coordinatortest.IdleAfter {
			w.T.Fatal(id, "does not come to rest")
		}
	}
	time.Sleep(time.Second)
	if w.isClaimed(id) {
		w.T.Fatal(id, "rests, and is held")
	}
}

// Upstream commits to an idle group, including a reset to an older offset, apply when it is used again.
func TestDirectCommitsToIdleGroupAreImported(t *testing.T) {
	selected := tier.Sampler(7, 5)
	for _, offset := range []int64{900, 3} {
		for _, how := range []string{"fetch", "join", "commit elsewhere", "failover", "restart", "a day"} {
			if !selected() {
				continue
			}
			withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
				w.mustGoIdle("g")
				w.ExpectUpstreamOffset(500)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "500")
				w.Upstream.MustRequest(t, commit("orders", offset))
				switch how {
				case "join":
					w.joinLocally("g")
				case "commit elsewhere":
					// A partition's first commit waits for Kafka, and so for the 3 s that its claim takes.
					other := commit("orders", 7).(*kmsg.OffsetCommitRequest)
					other.Topics[0].Partitions[0].Partition = 1
					w.ExpectEqual(w.SubmitAndWait(other, 4*time.Second), "NONE")
				case "failover":
					w.Failover()
				case "restart":
					w.Restart(func() {})
				case "a day":
					time.Sleep(30 * time.Hour)
				}
				if got := w.SubmitAndWait(fetch(), time.Second); got != fmt.Sprint(offset) {
					t.Errorf("%s: the group resumes from %s, want %d", how, got, offset)
				}
				time.Sleep(time.Minute)
				w.ExpectUpstreamOffset(offset)
				if how != "join" { // after a join, only the member may commit
					w.ExpectEqual(w.SubmitAndWait(commit("orders", 901), time.Second), "NONE")
					time.Sleep(time.Minute)
					w.ExpectUpstreamOffset(901)
					w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "901")
				}
				if !w.isClaimed("g") {
					t.Errorf("%s: the group is in use, and not held", how)
				}
			})
		}
	}
}

func TestIdleGroupWithDirectMembersIsLeftToUpstream(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
		member := w.Upstream.JoinDirectly(t, "").MemberID
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 501), 6*time.Second), "UNKNOWN_MEMBER_ID") // as from Kafka
		time.Sleep(3 * time.Second)
		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{MemberID: member}}
		w.Upstream.MustRequest(t, leave)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 501), 6*time.Second), "NONE")
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(501)
		w.ExpectEqual(w.Upstream.Members(t), w.Mirror.Instance())
	})
}

// A returning consumer starts or commits just as the claim is being released.
func TestNothingIsLostWhenGroupIsUsedWhileGoingIdle(t *testing.T) {
	selected := tier.Sampler(5, 3)
	for _, slow := range []string{"DescribeGroups", "LeaveGroup"} {
		for late := time.Duration(0); late < 12*time.Second; late += 1500 * time.Millisecond {
			if !selected() {
				continue
			}
			withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
				time.Sleep(coordinatortest.IdleAfter - 5*time.Second)
				w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{slow: 2 * time.Second} })
				time.Sleep(late)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 501), 5*time.Second), "NONE")
				w.ExpectEqual(w.SubmitAndWait(fetch(), 5*time.Second), "501")
				w.Upstream.WithLock(func() { w.Upstream.RequestDelay = nil })
				time.Sleep(2 * time.Minute)
				w.ExpectUpstreamOffset(501)
				if !w.isClaimed("g") {
					t.Errorf("%s, %v: it is not held", slow, late)
				}
			})
		}
	}
}

// The oldest claim cannot be released, because the upstream cluster rejects that group's offsets.
func TestGroupWithMembersGetsAClaimThatCanBeReleased(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, func(c *mirror.Config) { c.MaxClaims, c.IdleAfter, c.RejectDirect = 4, 0, true }, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, coordinatortest.IsCommit)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.commitAll("unused-", 2, 5)
		time.Sleep(20 * time.Second)
		w.joinLocally("first")
		w.joinLocally("second")
		time.Sleep(time.Minute)
		w.ExpectEqual(fmt.Sprint(w.isClaimed("g"), w.isClaimed("first"), w.isClaimed("second")), "true true true")
	})
}

func TestIdleGroupIsDeletedOnBothSides(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
		remove := kmsg.NewPtrDeleteGroupsRequest()
		remove.Groups = []string{"g"}
		w.ExpectEqual(w.SubmitAndWait(remove, time.Second), "NONE")
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(-1)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
	})
}

// Earlier sidecars stopped while thousands of unused groups were unclaimed, so direct consumers may have used one.
func TestDirectCommitsToNeverClaimedGroupAreImported(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(time.Minute)
		leave := kmsg.NewPtrLeaveGroupRequest()
		instance := w.Mirror.Instance()
		leave.Group, leave.Members = "g", []kmsg.LeaveGroupRequestMember{{InstanceID: &instance}}
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		time.Sleep(coordinatortest.IdleAfter)
		w.Upstream.MustRequest(t, leave)
		w.Upstream.MustRequest(t, commit("orders", 900))
		w.Mirror.SetGuardedAt(time.Now()) // a sidecar was active throughout
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(5 * time.Minute)
		w.ExpectUpstreamOffset(900)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "900")
	})
}

func TestUnclaimedGroupsAreReported(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, maxClaims(400), func(w *sidecar) {
		for i := range w.Mirror.Config.MaxClaims + 30 {
			w.joinLocally(fmt.Sprintf("g-%04d", i))
		}
		time.Sleep(5 * time.Minute)
		some, n := w.Mirror.Status().SomeUnprotected, w.Mirror.Status().Unprotected
		if n != 30 || len(some) != 30 || some[0].Why != ownership.ClaimLimitReached || w.Metrics.Value(tracing.GroupsUnprotected) != 30 {
			t.Errorf("%d groups are told as unprotected, the first is %v, %d are counted", n, some[:min(1, len(some))], w.Metrics.Value(tracing.GroupsUnprotected))
		}
		logged := w.LogOutput.String()
		if n := strings.Count(logged, "claim limit reached, group is unprotected"); n != ownership.MaxLoggedGroups {
			t.Errorf("the log names %d of them", n)
		}
		if !strings.Contains(logged, "more groups are unprotected") || !strings.Contains(w.OffsetsUpstream(), "30 groups with members but no claim") {
			t.Errorf("there is no summary in the log, or in the status: %s", w.OffsetsUpstream())
		}
	})
}

// An upstream coordinator moves, and the commits of all groups fail briefly. Groups beyond the claim limit are also
// mirrored afterwards.
func TestUnclaimedGroupsAreMirroredAfterFailure(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, maxClaims(8), func(w *sidecar) {
		const groups = 20
		s := w.Session(200)
		for offset := int64(1); offset <= 60; offset++ { // too often for any group to go idle
			for i := range groups {
				req := commit("orders", offset).(*kmsg.OffsetCommitRequest)
				req.Group = fmt.Sprint("simple-", i)
				s.Submit(req)
			}
			if offset == 10 {
				w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["OffsetCommit"] = kerr.NotCoordinator.Code })
			} else {
				w.Upstream.WithLock(func() { clear(w.Upstream.ErrorCodes) })
			}
			time.Sleep(5 * time.Second)
		}
		for i := range groups {
			if found, err := w.Upstream.Offsets(t.Context(), fmt.Sprint("simple-", i)); err != nil || len(found) != 1 || found[0].Offset < 58 {
				t.Errorf("the upstream has %v of group %d, %v", found, i, err)
			}
		}
	})
}

// Direct consumers stay locked out even if the sidecars may not read one of the topics, or get another error.
func TestClaimIsKeptWhileUpstreamRejectsOffsets(t *testing.T) {
	for _, code := range []int16{kerr.TopicAuthorizationFailed.Code, kerr.UnknownTopicOrPartition.Code} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
			w.Upstream.Reject("g", code, coordinatortest.IsCommit)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
			w.joinLocally("g")
			time.Sleep(5 * time.Minute)
			tried := w.Upstream.Count("OffsetCommit g")
			for i := range 20 * 60 {
				time.Sleep(time.Second)
				if !w.isClaimed("g") {
					t.Fatalf("%s: it is not held after %d s", errorName(code), i)
				}
			}
			if n := w.Upstream.Count("OffsetCommit g") - tried; n < 10 || n > 30 {
				t.Errorf("%s: in 20 minutes it was written %d times", errorName(code), n)
			}
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			time.Sleep(2 * time.Minute)
			w.ExpectUpstreamOffset(500)
		})
	}
}

// The upstream's offset.metadata.max.bytes is lower than the sidecars'.
func TestMetadataRejectedUpstreamIsKeptLocally(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		logged := func(req kmsg.Request) string {
			return *req.(*kmsg.OffsetCommitRequest).Topics[0].Partitions[0].Metadata
		}
		w.Upstream.Reject("g", kerr.OffsetMetadataTooLarge.Code, func(req kmsg.Request) bool { return coordinatortest.IsCommit(req) && logged(req) != "" })
		req, long := commit("orders", 500).(*kmsg.OffsetCommitRequest), "where it was"
		req.Topics[0].Partitions[0].Metadata = &long
		w.ExpectEqual(w.SubmitAndWait(req, time.Second), "NONE")
		w.mustGoIdle("g")
		w.joinLocally("g")
		w.ReplayLog(func(s *group.State) {
			for o := range s.Offsets("g", w.Topics) {
				if o.Offset != 500 || o.Metadata != long {
					t.Errorf("%+v is left", o)
				}
			}
		})
	})
}

// This includes --upstream-offsets import.
func TestClaimsAreReleasedWhenOffsetsStayLocal(t *testing.T) {
	withConfig(t, ownership.Modes{Other: ownership.ImportOffsets}, maxClaims(8), func(w *sidecar) {
		w.commitAll("seldom-", 20, 5)
		time.Sleep(20 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true }) // for a heartbeat
		time.Sleep(11 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		time.Sleep(coordinatortest.IdleAfter + time.Hour)
		w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "0")
		w.Failover() // the new activation finds long-unused groups
		time.Sleep(coordinatortest.IdleAfter + time.Hour)
		w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "0")
		w.joinLocally("seldom-3")
		time.Sleep(10 * time.Second)
		w.ExpectEqual(fmt.Sprint(w.isClaimed("seldom-3")), "true")
		time.Sleep(coordinatortest.IdleAfter + time.Hour)
		w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.Claims)), "0")
	})
}

// Groups that never go idle, because their offsets stay local or are rejected upstream, do not delay other groups.
func TestBusyGroupsDoNotBlockOthersFromGoingIdle(t *testing.T) {
	modes := coordinatortest.Mirroring
	modes.Rules = []ownership.ModeRule{{Pattern: "kept-*", Mode: ownership.ImportOffsets}}
	withConfig(t, modes, func(c *mirror.Config) { c.MaxBacklog, c.RejectDirect = 8, true }, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.ErrorFor = func(req kmsg.Request) int16 {
				if c, ok := req.(*kmsg.OffsetCommitRequest); ok && strings.HasPrefix(c.Group, "refused-") {
					return kerr.TopicAuthorizationFailed.Code
				}
				return 0
			}
		})
		w.commitAll("kept-", 10, 5)
		w.commitAll("refused-", 10, 5)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
		joined := w.Upstream.Count("JoinGroup g")
		time.Sleep(26 * time.Hour)
		if w.Upstream.Count("JoinGroup g") == joined {
			t.Error("nobody keeps the offsets of a group that rests from expiring at the upstream")
		}
	})
}

// The group's first commit came from a member that had not joined yet, or waited for topic metadata.
func TestGroupClaimedBeforeCreationGoesIdle(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		early := commit("orders", 5).(*kmsg.OffsetCommitRequest)
		early.MemberID, early.Generation = "unknown-member", 3
		w.ExpectEqual(w.SubmitAndWait(early, time.Second), "ILLEGAL_GENERATION")
		time.Sleep(time.Second)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		w.mustGoIdle("g")
	})
}

// For a while the sidecars lacked the group's ACL, and served it without its upstream offsets.
func TestCommitMadeWhileUpstreamIsDownIsKept(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
			if restarts {
				time.Sleep(time.Minute)
				w.Restart(func() {})
				time.Sleep(time.Second)
			} else {
				w.mustGoIdle("g")
			}
			w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 23), time.Second), "NONE")
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor = nil })
			time.Sleep(ownership.DeniedFor + time.Minute)
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "23")
			time.Sleep(time.Minute)
			w.ExpectUpstreamOffset(23)
		})
	}
}

// After a brief upstream outage, a group is served for a minute without another import attempt. That must not apply to
// a group that has gone idle since.
func TestCommitAfterOutageAndIdlePeriodIsKept(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, maxClaims(0), func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
		time.Sleep(8 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		other := fetch().(*kmsg.OffsetFetchRequest)
		other.Groups[0].Topics[0].Partitions = []int32{1}
		w.ExpectEqual(w.SubmitAsCommand(other, 2*time.Second), "-1") // a consumer would wait
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		w.mustGoIdle("g")
		w.ExpectEqual(w.SubmitAsCommand(commit("orders", 23), time.Second), "NONE")
		time.Sleep(2 * time.Minute)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "23")
		w.ExpectUpstreamOffset(23)
	})
}
