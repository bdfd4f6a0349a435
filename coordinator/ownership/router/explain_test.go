package router_test

import (
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// expectExplanation checks the summary and advice for group g. A phrase that starts with "!" must not be in them.
func (w *sidecar) expectExplanation(phrases ...string) {
	w.T.Helper()
	r := w.Report()
	text := r.Summary + "\n" + strings.Join(r.Advice, "\n")
	for _, phrase := range phrases {
		if phrase, absent := strings.CutPrefix(phrase, "!"); strings.Contains(text, phrase) == absent {
			w.T.Errorf("contains %q: %v\n%s", phrase, absent, text)
		}
	}
}

func anyRequest(kmsg.Request) bool { return true }

func withOneKind(t *testing.T, modes ownership.Modes, test func(f *fleet)) {
	withFleetOf(t, classicKinds[:1], modes, test)
}

// Kafka knows only the active sidecar's address. With that, advice about a member would name the wrong pod.
func TestReportShowsTheHostOfARelayedMember(t *testing.T) {
	withFleetOf(t, []clientKind{classicKinds[0], consumerKinds[0]}, passthrough, func(f *fleet) {
		f.start("direct", true)
		f.start("relayed", false)
		f.expectProgress()
		for _, when := range []string{"before", "after"} {
			hosts := map[string]string{}
			for _, m := range f.Report().Members {
				hosts[m.Client] = m.Host
			}
			if want := (map[string]string{"direct": "10.0.0.1", "relayed": "127.0.0.1"}); !maps.Equal(hosts, want) {
				f.T.Errorf("%s a failover, the hosts are %v, want %v", when, hosts, want)
			}
			f.failover(0)
			f.expectProgress()
		}
	})
}

// The member has only joined, and has sent neither SyncGroup nor a heartbeat.
func TestToolsAndAdoptionShowTheHostOfARelayedMember(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		ask := func(req kmsg.Request) kmsg.Response {
			w.LastSession++
			result := w.Session(w.LastSession).Submit(req)
			synctest.Sleep(4 * time.Second)
			return result.Response
		}
		join := coordinatortest.JoinOrders()
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 60_000, 60_000
		join.MemberID = ask(join).(*kmsg.JoinGroupResponse).MemberID
		w.ExpectEqual(w.SubmitAndWait(join, 5*time.Second), "NONE generation 1")

		described := ask(&kmsg.DescribeGroupsRequest{Version: 5, Groups: []string{"g"}})
		member := described.(*kmsg.DescribeGroupsResponse).Groups[0].Members[0]
		w.ExpectEqual(member.ClientHost, "/127.0.0.1")

		f := &fleet{sidecar: w, kind: classicKinds[0]}
		f.requestOwner("here", false)
		time.Sleep(time.Second)
		w.ExpectEqual(f.requestOwner("here", true), "adopting, waits for "+member.ClientID+"/127.0.0.1")
	})
}

func TestExplainNamesUnwrittenOffsetsAndALostClaim(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.start("a", false)
		f.expectProgress()
		f.expectExplanation("!not in sync", "!not claimed")
		f.Upstream.Reject("g", kerr.CoordinatorNotAvailable.Code, anyRequest)
		time.Sleep(2 * time.Minute)
		f.expectExplanation("!is healthy", "not in sync", "is not claimed", "COORDINATOR_NOT_AVAILABLE")
		f.Upstream.WithLock(func() { f.Upstream.ErrorFor = nil })
		time.Sleep(time.Minute)
		f.expectExplanation("!not in sync", "!not claimed")
	})
}

func TestExplainNamesAFullDisk(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.start("a", false)
		f.expectProgress()
		f.Log.DiskFull.Store(true)
		time.Sleep(time.Second)
		f.expectExplanation("!is healthy", "disk is full")
		f.Log.DiskFull.Store(false)
		time.Sleep(5 * time.Second)
	})
}

func TestReportOmitsOffsetsFromBeforeAHandover(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		f.migrate("upstream")
		f.Upstream.MustRequest(t, commit("orders", 90))
		f.Upstream.JoinDirectly(t, "")
		f.Upstream.Reject("g", kerr.UnknownServerError.Code, anyRequest)
		if r := f.Report(); len(r.Offsets) > 0 || r.UpstreamError == "" {
			t.Errorf("without the upstream cluster: offsets %v, error %q", r.Offsets, r.UpstreamError)
		}
		f.Upstream.WithLock(func() { f.Upstream.ErrorFor = nil })
		f.requestOwner("here", false)
		if r := f.Report(); r.Home != "adopting" || len(r.Offsets) != 1 || r.Offsets[0].Offset != 90 {
			t.Errorf("during an adoption: %s, offsets %v", r.Home, r.Offsets)
		}
	})
}

func TestExplainNamesAFailedAdoption(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		direct := f.start("direct", true)
		time.Sleep(5 * time.Second)
		f.start("a", false)
		f.expectProgress()
		f.Upstream.Reject("g", kerr.InvalidSessionTimeout.Code, func(req kmsg.Request) bool {
			join, joins := req.(*kmsg.JoinGroupRequest)
			return joins && join.InstanceID != nil && *join.InstanceID == f.Mirror.Instance()
		})
		direct.stop()
		time.Sleep(3 * time.Minute)
		f.expectExplanation("last migration failed", "INVALID_SESSION_TIMEOUT")
	})
}

func TestExplainPromisesNoAdoptionInPassthroughMode(t *testing.T) {
	withSidecar(t, ownership.Modes{Other: ownership.Passthrough}, func(w *sidecar) {
		r := w.Report()
		r.Reason = "members"
		if r.Explain(); strings.Contains(r.Summary, "The sidecars adopt") || !strings.Contains(r.Summary, "adopt --execute g") {
			t.Error(r.Summary)
		}
	})
}

func TestExplainBlamesNoOperatorForAPassthroughGroup(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		r := w.Report()
		r.Reason = "handover" // as after a commit in the local offsets topic
		if r.Explain(); !strings.Contains(r.Summary, "because --upstream-offsets passthrough") {
			t.Error(r.Summary)
		}
	})
}

func TestExplainNamesConsumersThatMovedToDirectConnections(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 0), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.Crash(time.Minute, func() { f.start("direct", true); time.Sleep(5 * time.Second) })
		time.Sleep(5 * time.Second)
		f.expectExplanation("connect directly to the upstream cluster", "Its upstream members are direct/")
	})
}

func TestExplainSaysThatATransactionalGroupIsNotServed(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.transactional = true
		a := f.start("a", false)
		f.expectProgress()
		a.stop()
		f.Upstream.Reject("g", kerr.CoordinatorNotAvailable.Code, anyRequest)
		for range 15 {
			f.SubmitAndWait(fetch(), 6*time.Second)
			time.Sleep(5 * time.Second)
		}
		f.expectExplanation("cannot serve this group", "!--upstream-offsets off")
	})
}

func TestExplainNamesAMissingOffsetsTopic(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.NoOffsetsTopic = true })
		for range 8 {
			w.SubmitAndWait(fetch(), 6*time.Second)
		}
		w.expectExplanation("cannot serve", "offsets.topic.replication.factor", "!--upstream-offsets off")
	})
}

func TestMissingACLOfARelayedGroupIsLoggedOnce(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.Down, w.Upstream.DownError = true, kerr.GroupAuthorizationFailed })
		for range 3 {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "COORDINATOR_NOT_AVAILABLE")
		}
		if logged := w.LogOutput.String(); strings.Count(logged, ownership.ACLHint) != 1 {
			t.Errorf("the log says:\n%s", logged)
		}
		w.expectExplanation(ownership.ACLHint)
	})
}

func TestExplainNamesAPendingDeletion(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.send(&kmsg.DeleteGroupsRequest{Groups: []string{"g"}})
		w.expectExplanation("not yet in the upstream cluster", "!no such group")
	})
}

func TestExplainNamesTheACLThatKeepsAGroupBlocked(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
		w.Upstream.JoinDirectly(t, "")
		w.SubmitAndWait(joinOrders(), 6*time.Second)
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, anyRequest)
		w.SubmitAndWait(joinOrders(), 6*time.Second)
		w.expectExplanation("other members have left", "GROUP_AUTHORIZATION_FAILED")
	})
}

// The Describe ACL is granted, so each retry reads the group, and then takes a while to fail at the join or write.
func TestExplainNamesAMissingACLWhileItIsRechecked(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.Upstream.WithLock(func() {
			f.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 2 * time.Second, "OffsetCommit": 2 * time.Second}
		})
		f.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool {
			return req.Key() == int16(kmsg.JoinGroup) || req.Key() == int16(kmsg.OffsetCommit)
		})
		f.start("a", false)
		f.expectProgress()
		for range 30 {
			time.Sleep(time.Second)
			f.expectExplanation("lacks an upstream ACL")
		}
	})
}

func TestExplainDoesNotSayThatAGroupWaitsForAnOutage(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		for pause := 30 * time.Second; pause < 2*time.Minute; pause += 7 * time.Second {
			time.Sleep(pause)
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), 2*time.Second), "NONE")
			w.expectExplanation("!cannot serve", "!new to the sidecars")
			if status := w.Mirror.Status(); status.Waiting > 0 || w.Metrics.Value(tracing.MirrorConflicts) > 0 {
				t.Errorf("the status counts it as waiting or as a conflict: %+v", status.Health)
			}
		}
		if log := w.LogOutput.String(); !strings.Contains(log, "keep serving the group from its local offsets") {
			t.Errorf("the log says:\n%s", log)
		}
		if summary := w.Mirror.Summary(); !strings.Contains(summary, "1 group served while the upstream cluster cannot be read") {
			t.Errorf("the summary is %q", summary)
		}
		w.expectExplanation("not in sync")
	})
}

func TestExplainSuggestsFixWhenDirectConsumerBlocksAdoption(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		join := coordinatortest.JoinOrders()
		join.Version, join.InstanceID = 5, new("static")
		if _, err := w.Upstream.Relay(t.Context(), "direct", "g", join, time.Time{}); err != nil {
			t.Fatal(err)
		}
		(&fleet{sidecar: w}).requestOwner("here", false)
		time.Sleep(2 * time.Second)
		w.expectExplanation("waiting for direct/10.0.0.1", "stop any that connect directly", "handover --execute g")
	})
}

func TestReportOmitsThePlaceholderOfAnAdoption(t *testing.T) {
	withOneKind(t, passthrough, func(f *fleet) {
		f.requestOwner("here", false)
		time.Sleep(time.Second)
		if r := f.Report(); r.Home != "adopting" || r.State != "PreparingRebalance" || len(r.Members) > 0 {
			t.Errorf("%s, %s, members %v", r.Home, r.State, r.Members)
		}
		f.awaitOwner("here", time.Minute)
	})
}
