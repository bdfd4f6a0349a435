package router_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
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

// failover ends the activation, and starts another after the given time.
func (f *fleet) failover(after time.Duration) {
	term := f.Status().Term
	f.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	time.Sleep(after)
	f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// The failover may happen at any step of the migration.
func TestMigrationResumesAfterFailover(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for at := time.Duration(0); at < 12*time.Second; at += 700 * time.Millisecond {
		if !selected() {
			continue
		}
		withFleet(t, passthrough, func(f *fleet) {
			f.start("a", false)
			f.start("b", false)
			f.expectProgress()
			for i, to := range []string{"here", "upstream", "here"} {
				f.startMigration(to)
				time.Sleep(at)
				f.failover(at / 5)
				if i == 2 {
					f.requestOwner(to, false) // repeating the request changes nothing
					time.Sleep(time.Second)
					f.failover(0)
				}
				f.awaitOwner(to, time.Minute)
				f.expectProgress()
			}
		})
	}
}

// The members of an adopted group are already waiting, so the whole initial rebalance delay would only prolong their
// pause. It applies again once the group has been empty.
func TestAdoptionShortensInitialRebalanceDelay(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{0: 0, 3 * time.Second: time.Second} {
		for _, kind := range classicKinds {
			configure := func(c *group.Config, _ *mirror.Config) { c.InitialRebalanceDelay = delay }
			withConfig(t, passthrough, configure, func(w *sidecar) {
				f := &fleet{sidecar: w, kind: kind}
				members := []*fleetMember{f.start("a", false), f.start("b", false), f.start("c", false)}
				f.expectProgress()
				f.migrate("here")
				if got := f.timeUntilAssigned(); got != want {
					t.Errorf("%s, delay %v: assigned %v after the adoption, want %v", kind.name, delay, got, want)
				}
				f.expectProgress()
				if n := len(w.Report().Rebalances); delay > 0 && n != 1 {
					t.Errorf("%s: %d rebalances, want 1", kind.name, n)
				}
				for _, c := range members {
					c.stop()
				}
				defer f.start("d", false).stop()
				if got := f.timeUntilAssigned(); got != delay {
					t.Errorf("%s: a later member waited %v, want %v", kind.name, got, delay)
				}
			})
		}
	}
}

// timeUntilAssigned waits up to a minute for every partition to have an owner. It rounds the time to seconds.
func (f *fleet) timeUntilAssigned() time.Duration {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if !slices.Contains(f.currentOwners(), "") || time.Since(start) >= time.Minute {
			return time.Since(start).Round(time.Second)
		}
	}
}

// The direct consumers are named, and the adoption can be canceled.
func TestAdoptionWaitsForDirectConsumers(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
		f.start("a", false)
		past := f.start("past", true)
		f.start("b", false)
		f.expectProgress()
		f.requestOwner("here", false)
		time.Sleep(time.Minute)
		f.ExpectEqual(f.requestOwner("here", true), "adopting, waits for past/10.0.0.1")
		f.expectProgress() // one consumer reads all partitions
		f.migrate("upstream")
		f.expectProgress()
		f.requestOwner("here", false)
		time.Sleep(20 * time.Second)
		past.stop()
		f.awaitOwner("here", time.Minute)
		f.expectProgress()
	})
}

// The member's session expires at the old owner, and its later commits are rejected.
func TestCutOffMemberKeepsNoPartitions(t *testing.T) {
	for _, to := range []string{"here", "upstream"} {
		withFleet(t, passthrough, func(f *fleet) {
			f.start("a", false)
			lost := f.start("lost", false)
			if f.expectProgress(); to == "upstream" {
				f.migrate("here")
				f.expectProgress()
			}
			lost.disconnected <- struct{}{} // it processes nothing either, so others may get its partitions
			time.Sleep(2 * time.Second)
			f.disown("lost")
			f.migrate(to)
			f.expectProgress()
			<-lost.disconnected
			f.expectProgress()
		})
	}
}

// Only the current owner's offsets count. Those left at a former owner are stale.
func TestGroupHasOneSetOfOffsets(t *testing.T) {
	for mode, last := range map[ownership.Mode]int64{ownership.MirrorOffsets: 9, ownership.ImportOffsets: 4} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) { expectSameOffsets(t, w, last) })
	}
}

func expectSameOffsets(t *testing.T, w *sidecar, last int64) {
	t.Helper()
	f := &fleet{sidecar: w, kind: classicKinds[0]}
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
	f.migrate("upstream")
	w.ExpectUpstreamOffset(5)
	w.ExpectEqual(w.Upstream.Members(t), "")
	w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
	w.Upstream.MustRequest(t, commit("orders", 3)) // bypasses the sidecar
	w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 4), time.Second), "NONE")
	time.Sleep(time.Minute)
	w.ExpectUpstreamOffset(4)
	w.Upstream.WithLock(func() { w.Upstream.Down = true })
	w.ExpectEqual(w.SubmitAndWait(fetch(), time.Minute), "COORDINATOR_LOAD_IN_PROGRESS") // never the old one
	w.Upstream.WithLock(func() { w.Upstream.Down = false })

	both := fetch().(*kmsg.OffsetFetchRequest)
	both.Groups = append(both.Groups, both.Groups[0])
	both.Groups[0].Group = "other"
	asker := &fleetMember{fleet: f, session: w.Session(200)}
	var got []string
	for _, g := range asker.send(both).(*kmsg.OffsetFetchResponse).Groups {
		got = append(got, fmt.Sprint(g.Group, g.Topics[0].Partitions[0].Offset))
	}
	w.ExpectEqual(strings.Join(got, " "), "other-1 g4")

	listed := func() string {
		var ids []string
		for _, g := range asker.send(kmsg.NewPtrListGroupsRequest()).(*kmsg.ListGroupsResponse).Groups {
			ids = append(ids, g.Group)
		}
		return strings.Join(ids, " ")
	}
	w.ExpectEqual(listed(), "g")

	f.migrate("here")
	w.ExpectEqual(listed(), "g")
	w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "4")
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 9), time.Second), "NONE")
	time.Sleep(10 * time.Second)
	w.ExpectUpstreamOffset(last)
}

func TestImpossibleMigrationIsReported(t *testing.T) {
	withSidecar(t, ownership.Modes{Other: ownership.Off}, func(w *sidecar) {
		f := &fleet{sidecar: w}
		w.ExpectEqual(f.requestOwner("upstream", false), "INVALID_REQUEST mirroring is disabled for the group (--upstream-offsets off)")
	})
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w}
		w.ExpectEqual(f.requestOwner("elsewhere", false), "INVALID_REQUEST "+command.HomeConfig+` must be "here" or "upstream"`)
		w.ExpectEqual(f.requestOwner("upstream", false), "upstream") // it was never local
		w.ExpectEqual(f.requestOwner("upstream", false), "upstream")
	})
}

// While the sidecars still have all offsets, a handover can be canceled, and evicted members get partitions again.
func TestHandoverCanBeCanceled(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for at := time.Duration(0); at < 3*time.Second; at += 300 * time.Millisecond {
		if !selected() {
			continue
		}
		withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
			f.start("a", false)
			f.start("b", false)
			f.expectProgress()
			f.start("c", false)
			time.Sleep(at)
			f.requestOwner("upstream", false)
			time.Sleep(at / 2)
			f.requestOwner("here", false)
			time.Sleep(5 * time.Second)
			f.migrate("here")
			f.expectProgress()
		})
	}
}

// A SyncGroup during a migration gets no assignment. If the migration is cancelled, the member is told to rejoin until it has.
func TestMemberWithoutAssignmentRejoinsAfterCanceledMigration(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		assigned, ok := c.join()
		for ; !ok; assigned, ok = c.join() {
		}
		beat, sync := kmsg.NewPtrHeartbeatRequest(), kmsg.NewPtrSyncGroupRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation = 3, "g", c.memberID, c.generation
		sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, "g", c.memberID, c.generation
		f.requestOwner("upstream", false)
		if late := c.send(sync).(*kmsg.SyncGroupResponse); len(assigned) == 0 || late.ErrorCode != kerr.RebalanceInProgress.Code {
			t.Errorf("%v was assigned, then %x with %s", assigned, late.MemberAssignment, errorName(late.ErrorCode))
		}
		f.requestOwner("here", false)
		for range 2 { // the first response may be lost
			w.ExpectEqual(errorName(c.send(beat).(*kmsg.HeartbeatResponse).ErrorCode), "REBALANCE_IN_PROGRESS")
		}
		if again, ok := c.join(); !ok || len(again) != len(assigned) {
			t.Errorf("it had %v, and gets %v", assigned, again)
		}
		beat.Generation = c.generation
		w.ExpectEqual(errorName(c.send(beat).(*kmsg.HeartbeatResponse).ErrorCode), "NONE")
	})
}

// The last sidecar releases all groups when it stops, including one in a handover. The upstream offsets then apply.
func TestHandoverInterruptedByRestart(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		f.requestOwner("upstream", false)
		w.ExpectEqual(f.requestOwner("upstream", true), "returning, waits for 1 member")
		w.Restart(func() { w.Upstream.MustRequest(t, commit("orders", 7)) })
		f.awaitOwner("upstream", time.Minute)
		w.ExpectUpstreamOffset(7)
	})
}

// New sidecars, which do not know the group, find the killed sidecars' placeholder member and wait for it to expire.
func TestAdoptedGroupReturnsUpstreamWhenAllSidecarsAreLost(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
		f.start("a", false)
		f.start("b", false)
		f.expectProgress()
		f.migrate("here")
		f.expectProgress()
		f.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		f.mu.Lock()
		f.acknowledged = [fleetPartitions]int64{} // the last commits are lost
		f.mu.Unlock()
		f.Log.Deliver(replicate.Event{Kind: replicate.Reset})
		f.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		time.Sleep(ownership.ClaimSession + 10*time.Second)
		f.expectProgress()
		f.ExpectEqual(f.requestOwner("here", true), "upstream")
	})
}

// The topic lookup may finish after the group has migrated.
func TestRequestWaitingForTopicReachesNewOwner(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		topics, found := w.Topics, make(chan func(error), 1)
		synctest.Wait()
		topics.OnRefresh = func(done func(error)) { found <- done }
		late := w.Session(100).Submit(commit("late", 7))
		done := <-found
		synctest.Wait()
		topics.OnRefresh = nil
		f.migrate("upstream")
		synctest.Wait()
		topics.ExtraTopics = map[string]bool{"late": true}
		done(nil)
		synctest.Wait()
		late.Expect(t, "NONE")
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group = "g"
		if got := len(w.Upstream.MustRequest(t, req).(*kmsg.OffsetFetchResponse).Topics); got != 2 {
			t.Errorf("the upstream has offsets of %d topics", got)
		}
	})
}

// After a canceled handover, the group stays local and is still mirrored.
func TestUpstreamIsCurrentAfterCanceledHandover(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		w.ExpectUpstreamOffset(5)
		c.owned[0] = 8
		c.commit()
		time.Sleep(1100 * time.Millisecond)
		c.owned[0] = 9
		c.commit()
		f.requestOwner("upstream", false)
		time.Sleep(2500 * time.Millisecond)
		f.ExpectEqual(f.requestOwner("here", true), "returning, waits for 1 member")
		f.requestOwner("here", false)
		time.Sleep(time.Minute)
		w.ExpectUpstreamOffset(9)
	})
}

// Two sidecars share a --cluster name but have not joined each other. A group that one has claimed is not the other's.
func TestGroupClaimedByOtherSidecarsIsNotMigrated(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
		instance := f.Mirror.Instance()
		ask := func(req kmsg.Request) kmsg.Response { return f.Upstream.MustRequest(t, req) }
		join := kmsg.NewPtrJoinGroupRequest()
		join.Group, join.ProtocolType, join.InstanceID = "g", "consumer", &instance
		join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30000, 30000
		join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: instance, Metadata: mirror.Subscription(nil, "")}}
		joined := ask(join).(*kmsg.JoinGroupResponse)
		sync := kmsg.NewPtrSyncGroupRequest()
		sync.Group, sync.MemberID, sync.Generation, sync.InstanceID = "g", joined.MemberID, joined.Generation, &instance
		sync.ProtocolType, sync.Protocol = &join.ProtocolType, &instance
		sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: joined.MemberID}}
		f.ExpectEqual(errorName(ask(sync).(*kmsg.SyncGroupResponse).ErrorCode), "NONE")
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Group, beat.MemberID, beat.Generation, beat.InstanceID = "g", joined.MemberID, joined.Generation, &instance
		holds := func() {
			for range 12 {
				time.Sleep(10 * time.Second)
				f.ExpectEqual(errorName(ask(beat).(*kmsg.HeartbeatResponse).ErrorCode), "NONE")
			}
		}
		f.start("a", false)
		holds()
		f.requestOwner("here", false)
		holds()
		f.ExpectEqual(f.requestOwner("here", true), "adopting, waits for 1 member")
		f.requestOwner("upstream", false)
		holds()
		f.ExpectEqual(f.requestOwner("upstream", true), "upstream")
		for p, owner := range f.currentOwners() {
			if owner != "" {
				t.Errorf("partition %d is %s's", p, owner)
			}
		}
		time.Sleep(40 * time.Second) // the other sidecars' claim has expired
		f.expectProgress()
	})
}

// A local member owns its partitions until it returns and is evicted. Until then, no direct consumer may get them.
func TestSlowHandoverKeepsDirectConsumersOut(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		c.owned[0] = 8
		c.commit()
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation = 3, "g", c.memberID, c.generation
		works := func(d time.Duration) { // on the records of its last poll
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
				c.send(beat)
			}
		}
		works(time.Minute)
		f.requestOwner("upstream", false)
		works(2 * time.Minute)
		w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
		c.owned[0] = 20
		c.commit()
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "20")
	})
}

// The consumer gets no error that its client considers fatal.
func TestAdoptionIsTransparentToNonMemberCommits(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		f.requestOwner("here", false)
		for offset := int64(10); offset < 70; offset++ {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", offset), 6*time.Second), "NONE")
			time.Sleep(100 * time.Millisecond)
		}
		f.awaitOwner("here", time.Second)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "69")
	})
}

// Nobody can commit during a handover, so it is canceled if the upstream rejects the offsets or is down.
func TestRefusedHandoverIsCanceled(t *testing.T) {
	for how, refuses := range map[string]func(*coordinatortest.Upstream){
		"rejects the group's offsets: INVALID_COMMIT_OFFSET_SIZE": func(e *coordinatortest.Upstream) {
			e.Reject("g", kerr.InvalidCommitOffsetSize.Code, coordinatortest.IsCommit)
		},
		"connection refused": func(e *coordinatortest.Upstream) { e.WithLock(func() { e.Down = true }) },
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			f := &fleet{sidecar: w, kind: classicKinds[0]}
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			time.Sleep(time.Minute)
			w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 500 * time.Millisecond} })
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
			f.requestOwner("upstream", false)
			time.Sleep(100 * time.Millisecond)
			refuses(w.Upstream)
			time.Sleep(2 * ownership.HandoverTimeout)
			if why := f.requestOwner("upstream", true); !strings.HasPrefix(why, "INVALID_REQUEST the handover was cancelled because ") || !strings.Contains(why, how) {
				t.Errorf("it says %q, not %q", why, how)
			}
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
			w.Upstream.WithLock(func() { w.Upstream.ErrorFor, w.Upstream.Down = nil, false })
			f.migrate("upstream")
			w.ExpectUpstreamOffset(7)
			time.Sleep(time.Second)
			w.ExpectEqual(fmt.Sprint(w.Metrics.Value(tracing.MirrorConflicts)), "0")
		})
	}
}

func TestUnresponsiveUpstreamStopsNoGroup(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(time.Minute)
		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(f.requestOwner("upstream", false), "INVALID_REQUEST the upstream cluster is not responding, so the group stays in the sidecars: connection refused")
		w.ExpectEqual(f.requestOwner("upstream", true), "here")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		f.migrate("upstream")
		w.ExpectUpstreamOffset(6)

		w.Upstream.WithLock(func() { w.Upstream.Down = true })
		w.ExpectEqual(f.requestOwner("here", false), "INVALID_REQUEST the upstream cluster is not responding, so the group stays there: connection refused")
		w.Upstream.WithLock(func() { w.Upstream.Down = false })
		f.migrate("here")
	})
}

func TestAdoptionReportsWhatItWaitsFor(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		f.migrate("upstream")
		join := coordinatortest.JoinOrders()
		join.Version, join.InstanceID, join.RebalanceTimeoutMillis = 5, new("static"), 60_000
		if _, err := w.Upstream.Relay(t.Context(), "direct", "g", join, time.Time{}); err != nil {
			t.Fatal(err)
		}
		f.requestOwner("here", false)
		for _, down := range []bool{false, true, false} {
			w.Upstream.WithLock(func() { w.Upstream.Down = down })
			time.Sleep(3500 * time.Millisecond)
			want := map[bool]string{false: "direct/10.0.0.1", true: ownership.AwaitsUpstream}[down]
			w.ExpectEqual(f.requestOwner("here", true), "adopting, waits for "+want)
		}
	})
}

func TestHandoverNeedsTheGroupACL(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		var granted atomic.Bool
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return !granted.Load() })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		for range 2 {
			time.Sleep(10 * time.Second)
			if got := f.requestOwner("upstream", false); !strings.Contains(got, "GROUP_AUTHORIZATION_FAILED") {
				t.Fatalf("got %q, want a refusal", got)
			}
		}
		granted.Store(true)
		f.migrate("upstream") // the first attempt after the grant, right after a refusal
		w.ExpectUpstreamOffset(5)
	})
}

func TestMigrationNoticesGrantForGroupThatWasOnlyFetched(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		var granted atomic.Bool
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return !granted.Load() })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		time.Sleep(10 * time.Second)
		granted.Store(true)
		w.ExpectEqual(f.requestOwner("upstream", false), "upstream")
	})
}

// The sidecars can read such a group, but only their join shows that they cannot write its offsets.
func TestHandoverWithOnlyTheDescribeACLDoesNotStart(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": time.Second / 2} })
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool {
			return req.Key() == int16(kmsg.JoinGroup) || req.Key() == int16(kmsg.OffsetCommit)
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		for range 2 {
			time.Sleep(10 * time.Second)
			if got := f.requestOwner("upstream", false); !strings.Contains(got, "GROUP_AUTHORIZATION_FAILED") {
				t.Fatalf("got %q, want a refusal", got)
			}
		}
	})
}

// One group is deleted immediately, and the other after a handover that the upstream rejects.
func TestDeleteGroupsCoversBothOwners(t *testing.T) {
	for at := time.Duration(0); at < 3*time.Second; at += 200 * time.Millisecond {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			f := &fleet{sidecar: w, kind: classicKinds[0]}
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
			other := commit("orders", 6).(*kmsg.OffsetCommitRequest)
			other.Group = "other"
			w.ExpectEqual(w.SubmitAndWait(other, time.Second), "NONE")
			w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, coordinatortest.IsCommit)
			w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 500 * time.Millisecond} })
			f.requestOwner("upstream", false)
			time.Sleep(at)
			remove := kmsg.NewPtrDeleteGroupsRequest()
			remove.Version, remove.Groups = 2, []string{"other", "g"}
			removed := w.Session(100).Submit(remove)
			synctest.Sleep(time.Minute)
			for _, g := range removed.Response.(*kmsg.DeleteGroupsResponse).Groups {
				w.ExpectEqual(g.Group+" "+errorName(g.ErrorCode), g.Group+" NONE")
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
		})
	}
}

// The upstream rejects the placeholder member, but not the consumers.
func TestAdoptionThatCannotFinishIsCanceled(t *testing.T) {
	for _, code := range []int16{kerr.GroupAuthorizationFailed.Code, kerr.UnknownServerError.Code} {
		withFleet(t, passthrough, func(f *fleet) {
			f.start("a", false)
			f.expectProgress()
			instance := f.Mirror.Instance()
			f.Upstream.Reject("g", code, func(req kmsg.Request) bool {
				join, ok := req.(*kmsg.JoinGroupRequest)
				return ok && join.InstanceID != nil && *join.InstanceID == instance
			})
			f.requestOwner("here", false)
			time.Sleep(time.Minute)
			f.ExpectEqual(f.requestOwner("upstream", true), "upstream")
			f.expectProgress()
		})
	}
}

// Without the Read ACL the members cannot be removed, so the adoption would wait until their sessions expire.
func TestAdoptionFailsAtOnceWithoutTheReadACL(t *testing.T) {
	withFleetOf(t, []clientKind{classicKinds[0], consumerKinds[0]}, passthrough, func(f *fleet) {
		f.start("direct", true)
		f.start("a", false)
		f.expectProgress()
		f.requestOwner("here", false)
		time.Sleep(time.Second)
		f.Upstream.WithLock(func() { f.Upstream.LacksRead = true })
		time.Sleep(time.Second)
		f.ExpectEqual(f.requestOwner("upstream", true), "upstream")
		f.expectExplanation("need the Read and Describe ACLs", "!connect directly")
	})
}

// librdkafka would not repeat the fetch, and so would read nothing even after the ACL is granted.
func TestRelayedFetchIsRetriableWhileTheGroupACLIsMissing(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes = map[string]int16{"relayed": kerr.GroupAuthorizationFailed.Code} })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.expectExplanation("grant the sidecars' user the Read ACL on the group")
		all := fetch().(*kmsg.OffsetFetchRequest)
		all.Groups[0].Topics = nil
		w.ExpectEqual(w.SubmitAndWait(all, time.Second), "GROUP_AUTHORIZATION_FAILED") // a tool's
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["DescribeGroups"] = kerr.GroupAuthorizationFailed.Code })
		w.expectExplanation("lacks the Read ACL or the Describe ACL")
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["relayed"] = kerr.TopicAuthorizationFailed.Code })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "TOPIC_AUTHORIZATION_FAILED")
	})
}

func TestDeletingAGroupForgetsItsFailedAdoption(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		direct := f.start("direct", true)
		f.expectProgress()
		relayed := f.start("a", false)
		f.expectProgress()
		direct.stop()
		f.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool {
			join, ok := req.(*kmsg.JoinGroupRequest)
			return ok && join.InstanceID != nil
		})
		time.Sleep(time.Minute)
		f.expectExplanation("last migration failed")
		f.Upstream.WithLock(func() { f.Upstream.ErrorFor = nil })
		relayed.stop()
		f.ExpectEqual(f.SubmitAndWait(coordinatortest.DeleteGroup(), time.Second), "NONE")
		f.expectExplanation("!last migration failed")
	})
}

func TestRelayedCommitNamesTheDeniedTopic(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes = map[string]int16{"relayed": kerr.TopicAuthorizationFailed.Code} })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "TOPIC_AUTHORIZATION_FAILED")
		w.expectExplanation("partition orders-0", "Read ACL on the topic")
	})
}

func TestTransientErrorsDoNotCancelAdoption(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
		f.start("a", false)
		past := f.start("past", true)
		f.expectProgress()
		f.requestOwner("here", false)
		for range 2 {
			f.Upstream.Reject("g", kerr.UnknownServerError.Code, func(req kmsg.Request) bool { _, ok := req.(*kmsg.DescribeGroupsRequest); return ok })
			time.Sleep(ownership.UrgentRetry)
			f.Upstream.WithLock(func() { f.Upstream.ErrorFor = nil })
			time.Sleep(30 * time.Second)
		}
		past.stop()
		f.awaitOwner("here", time.Minute)
		f.expectProgress()
	})
}

// A member's commits before it revokes its partitions are valid in the generation that it was given, even by a newly
// active sidecar. A rejected commit would be fatal to the Java consumer.
func TestEvictedMemberKeepsItsGeneration(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for range 3 { // generations
			for _, ok := c.join(); !ok; _, ok = c.join() {
			}
		}
		f.requestOwner("upstream", false)
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		again := joinOrders()
		again.MemberID = c.memberID
		owns := kmsg.ConsumerMemberMetadata{
			Version:         1,
			Topics:          []string{"orders"},
			OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: []int32{0}}},
		}
		again.Protocols[0].Metadata = owns.AppendTo(nil)
		if c.generation < 2 {
			t.Fatalf("the group is of generation %d", c.generation)
		}
		w.ExpectEqual(w.SubmitAndWait(again, time.Second), fmt.Sprintf("NONE generation %d", c.generation))
	})
}

// A member keeps its generation if its first request during an adoption is a join. With subscription version 1, the
// router remembers the generation. Version 2 includes it (KIP-792), so it also survives a failover.
func TestMemberKeepsItsGenerationDuringAdoption(t *testing.T) {
	for _, version := range []int16{1, 2} {
		withSidecar(t, passthrough, func(w *sidecar) {
			f := &fleet{sidecar: w, kind: classicKinds[0]}
			c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
			for c.generation < 3 {
				c.join()
			}
			f.requestOwner("here", false)
			if version == 2 {
				w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
				w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			}
			again := joinOrders()
			again.MemberID = c.memberID
			owns := kmsg.ConsumerMemberMetadata{
				Version:         version,
				Topics:          []string{"orders"},
				OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: []int32{0}}},
				Generation:      c.generation,
			}
			again.Protocols[0].Metadata = owns.AppendTo(nil)
			w.ExpectEqual(w.SubmitAndWait(again, time.Second), fmt.Sprintf("NONE generation %d", c.generation))
		})
	}
}

// A member that missed the handover may claim partitions with its local generation, which is higher than the
// upstream's.
func TestMemberThatMissesMigrationRevokesPartitions(t *testing.T) {
	withFleet(t, passthrough, func(f *fleet) {
		f.start("a", false)
		time.Sleep(10 * time.Second)
		away := &fleetMember{fleet: f, name: "away", session: f.Session(100), memberID: "away-1", generation: 99, owned: map[int32]int64{1: 5}}
		if away.join(); len(away.owned) > 0 {
			t.Errorf("it still owns %v", away.owned)
		}
	})
}

// When everything starts at once, some consumers may join upstream while others join through the sidecars.
func TestGroupIsClaimedImmediately(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.Upstream.MustRequest(t, commit("orders", 5))
		time.Sleep(time.Minute + 300*time.Millisecond)
		c := &fleetMember{fleet: &fleet{sidecar: w, kind: classicKinds[0]}, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		time.Sleep(100 * time.Millisecond)
		w.ExpectEqual(errorName(w.Upstream.JoinDirectly(t, "").ErrorCode), "INCONSISTENT_GROUP_PROTOCOL")
	})
}

// The upstream has an old offset, which would be mistaken for the newest.
func TestOffsetsRejectedUpstreamStayLocal(t *testing.T) {
	for how, goes := range map[string]func(f *fleet){
		"restart": func(f *fleet) { f.Restart(func() {}) },
		"hand-over": func(f *fleet) {
			f.requestOwner("upstream", false)
			time.Sleep(20 * time.Second)
			f.ExpectEqual(f.requestOwner("upstream", true), "INVALID_REQUEST "+"the upstream cluster rejects some of the group's offsets: the sidecars lack the topic READ ACL on orders")
			f.ExpectEqual(fmt.Sprint(f.Metrics.Value(tracing.GroupsDenied)), "0") // mirroring continues
			time.Sleep(2 * time.Minute)
			f.Restart(func() {})
		},
	} {
		t.Run(how, func(t *testing.T) {
			withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
				w.Upstream.MustRequest(t, commit("orders", 3))
				w.Upstream.Reject("g", kerr.TopicAuthorizationFailed.Code, coordinatortest.IsCommit)
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 500), time.Second), "NONE")
				time.Sleep(2 * time.Minute)
				goes(&fleet{sidecar: w, kind: classicKinds[0]})
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "500")
			})
		})
	}
}

// Kafka's rebalances wait for every member id that it has issued, until that join's session timeout.
func TestJoinAbandonedDuringHandoverDelaysTheGroupOnlyBriefly(t *testing.T) {
	for name, join := range map[string]func(w *sidecar){
		"alone":           func(w *sidecar) { joinDuringHandover(w, time.Second) },
		"behind a commit": func(w *sidecar) { joinDuringHandover(w, time.Second, commit("orders", 2)) },
		"at the very end": func(w *sidecar) { joinDuringHandover(w, time.Millisecond) },
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			join(w)
			start := time.Now()
			first := w.Upstream.JoinDirectly(t, "")
			go w.Upstream.JoinDirectly(t, "")
			synctest.Wait()
			if rejoined := w.Upstream.JoinDirectly(t, first.MemberID); len(rejoined.Members) != 2 {
				t.Errorf("%s: the group has %d members", name, len(rejoined.Members))
			}
			if took := time.Since(start); took > 6*time.Second {
				t.Errorf("%s: the second rebalance ended after %v", name, took)
			}
		})
	}
}

// If the client did not get its member id, nothing would remove that id, and Kafka would wait for it.
func TestJoinRelayedJustBeforeAdoptionDoesNotDelayIt(t *testing.T) {
	withOneKind(t, passthrough, func(f *fleet) {
		f.start("a", false)
		f.expectProgress()
		f.Upstream.WithLock(func() { f.Upstream.RequestDelay = map[string]time.Duration{"relayed JoinGroup": time.Second / 10} })
		join := joinOrders()
		join.Version, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 5, 45_000, 300_000
		join.Protocols[0].Name = f.kind.name
		first := f.Session(100).Submit(join)
		synctest.Wait()
		f.requestOwner("here", false)
		time.Sleep(200 * time.Millisecond)
		if got := first.String(); !strings.HasPrefix(got, "MEMBER_ID_REQUIRED") {
			t.Errorf("the join got %s", got)
			return
		}
		second := *join
		second.MemberID = first.Response.(*kmsg.JoinGroupResponse).MemberID
		f.Session(101).Submit(&second)
		f.awaitOwner("here", 10*time.Second)
	})
}

// A static member repeats its join if its connection closes, and Kafka then fences the first one. The sidecars cannot
// distinguish that from a duplicate instance id.
func TestFencedFirstJoinIsReportedAsPossiblyHarmless(t *testing.T) {
	for member, harmless := range map[string]bool{"": true, "m": false} {
		withSidecar(t, passthrough, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["relayed"] = kerr.FencedInstanceID.Code })
			join := joinOrders()
			join.Version, join.MemberID, join.InstanceID = 5, member, new("pod-0")
			w.SubmitAndWait(join, time.Second)
			logged := w.LogOutput.String()
			if !strings.Contains(logged, "FENCED_INSTANCE_ID") || strings.Contains(logged, "harmless") != harmless {
				t.Errorf("member %q: the log says:\n%s", member, logged)
			}
		})
	}
}

// The sidecars' rebalances wait for an unused member id too. A join that has hardly waited keeps Kafka's timeout.
func TestMemberIDOfADelayedJoinExpiresEarly(t *testing.T) {
	commitFirst := func(f *fleet) { // on the connection that SubmitAndWait uses next
		f.Session(f.LastSession + 1).Submit(commit("orders", 2))
	}
	for name, test := range map[string]struct {
		modes   ownership.Modes
		delay   time.Duration // of DescribeGroups
		before  func(*fleet)
		pending int
	}{
		"adoption":     {passthrough, time.Second / 10, func(f *fleet) { f.requestOwner("here", false) }, 0},
		"just adopted": {passthrough, 0, func(f *fleet) { f.migrate("here") }, 0},
		"queued":       {coordinatortest.Mirroring, 2 * time.Second, commitFirst, 0},
		"slow import":  {coordinatortest.Mirroring, 2 * time.Second, func(*fleet) {}, 0},
		"quick import": {coordinatortest.Mirroring, time.Second / 10, func(*fleet) {}, 1},
	} {
		withSidecar(t, test.modes, func(w *sidecar) {
			w.Upstream.MustRequest(t, commit("orders", 1))
			w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"DescribeGroups": test.delay} })
			test.before(&fleet{sidecar: w})
			join := joinOrders()
			join.Version, join.SessionTimeoutMillis = 5, 45_000
			if got := w.SubmitAndWait(join, 5*time.Second); !strings.HasPrefix(got, "MEMBER_ID_REQUIRED") {
				t.Errorf("%s: the join got %s", name, got)
			}
			time.Sleep(5 * time.Second)
			if n := len(w.Report().Pending); n != 1 {
				t.Errorf("%s: %d member ids are pending after 5 s, want 1", name, n)
			}
			time.Sleep(2 * time.Second)
			if n := len(w.Report().Pending); n != test.pending {
				t.Errorf("%s: %d member ids are pending after 7 s, want %d", name, n, test.pending)
			}
		})
	}
}

func TestJoinDuringHandoverSurvivesAHighMinimumSessionTimeout(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		config := group.DefaultConfig()
		config.Catalog, config.MinSessionTimeout = coordinatortest.Catalog{}, 30*time.Second
		w.Upstream.WithLock(func() {
			w.Upstream.State = group.NewState(config)
			w.Upstream.State.Activate(time.Now(), 1)
		})
		if got := joinDuringHandover(w, time.Second).String(); !strings.HasPrefix(got, "MEMBER_ID_REQUIRED") {
			t.Errorf("the join got %s", got)
		}
	})
}

// joinDuringHandover sends a new member's first join while a handover is ending, after the earlier requests on the same
// connection. It waits for the handover.
func joinDuringHandover(w *sidecar, handoverTakes time.Duration, earlier ...kmsg.Request) *coordinatortest.Result {
	f := &fleet{sidecar: w}
	w.Session(1).Submit(commit("orders", 1))
	time.Sleep(10 * time.Second)
	w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"LeaveGroup": handoverTakes} })
	f.requestOwner("upstream", false)
	join := joinOrders()
	join.Version, join.SessionTimeoutMillis = 5, 45_000
	session := w.Session(2)
	for _, req := range earlier {
		session.Submit(req)
	}
	call := session.Submit(join)
	f.awaitOwner("upstream", time.Minute)
	synctest.Wait()
	return call
}

// If a failover discarded this response, the join would be sent again, and Kafka would wait for the first member id.
func TestRelayedMemberIDNeedsNoReadBarrier(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Log.HoldBarriers = true
		join := joinOrders()
		join.Version = 5
		if got := w.SubmitAndWait(join, time.Second); !strings.HasPrefix(got, "MEMBER_ID_REQUIRED") {
			t.Errorf("the join got %s", got)
		}
	})
}

// The placeholder of sidecars that lost their data makes Kafka refuse a relayed join, with an error that is fatal.
func TestRelayedJoinGetsNoFatalErrorFromAPlaceholder(t *testing.T) {
	for want, describe := range map[string]func(u *coordinatortest.Upstream){
		"NONE": func(u *coordinatortest.Upstream) { // it expires before the group is described
			u.WithLock(func() { u.RequestDelay = map[string]time.Duration{"DescribeGroups": 4 * time.Second} })
		},
		"COORDINATOR_NOT_AVAILABLE": func(u *coordinatortest.Upstream) { // the group cannot be described
			u.Reject("g", kerr.NotCoordinator.Code, func(req kmsg.Request) bool { return req.Key() == kmsg.DescribeGroups.Int16() })
		},
	} {
		withConfig(t, passthrough, rejectDirect, func(w *sidecar) {
			(&fleet{sidecar: w}).migrate("here")
			w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.Log.Deliver(replicate.Event{Kind: replicate.Reset})
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			time.Sleep(27 * time.Second)
			describe(w.Upstream)
			if got := w.SubmitAndWait(joinOrders(), 15*time.Second); !strings.HasPrefix(got, want) {
				t.Errorf("the join got %s, want %s", got, want)
			}
		})
	}
}

// The adoption's placeholder overtakes the commit, so Kafka rejects it.
func TestSlowCommitSucceedsAfterAnAdoption(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed OffsetCommit": time.Second} })
		slow := w.Session(100).Submit(commit("orders", 7))
		synctest.Wait()
		(&fleet{sidecar: w}).migrate("here")
		slow.Expect(t, "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

func TestHandoverIsCancelledAfterAFailoverDuringAnOutage(t *testing.T) {
	withOneKind(t, coordinatortest.Mirroring, func(f *fleet) {
		f.start("a", false)
		f.expectProgress()
		f.requestOwner("upstream", false)
		f.Upstream.WithLock(func() { f.Upstream.Down = true })
		time.Sleep(5 * time.Second)
		f.ExpectEqual(f.Report().Home, "writing")
		f.failover(0)
		time.Sleep(ownership.HandoverTimeout + 2*time.Second)
		f.ExpectEqual(f.Report().Home, "here")
		f.expectProgress()
		f.Upstream.WithLock(func() { f.Upstream.Down = false })
	})
}

func TestHandoverOfAReplacedClusterNamesTheCause(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Crash(time.Minute, func() {
			successor := "0f5a3c1e-90a4-8001-8f53-1c7a1b2d3e4f"
			w.Upstream.MustRequest(t, &kmsg.OffsetCommitRequest{
				Group: w.Mirror.OwnGroup(), Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{{
					Topic:      w.Mirror.OwnGroup(),
					Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &successor}},
				}},
			})
		})
		(&fleet{sidecar: w, kind: classicKinds[0]}).requestOwner("upstream", false)
		time.Sleep(15 * time.Second)
		w.expectExplanation("a newer sidecar cluster has superseded this one")
	})
}
