package router_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Tests of KIP-848 groups that are owned by the upstream cluster or are migrating.

var consumerKinds = []clientKind{
	{name: "consumer", kip848Every: 1},
	{name: "librdkafka", kip848Every: 1, omitsFullHeartbeat: true},
	{name: "static consumer", kip848Every: 1, static: true},
	{name: "mixed", kip848Every: 2, cooperative: true},
}

// migrationTimeout is the time limit for a migration that must not wait for a KIP-848 member's session to expire.
const migrationTimeout = 30 * time.Second

// runConsumer behaves like the Java consumer: it sends only changed fields, applies an assignment at its next poll, and
// sends a full heartbeat after an error.
func (c *fleetMember) runConsumer() {
	c.memberID = "id-" + c.name
	var target, said []int32
	for full := true; !c.quitting(); {
		if !c.hangs.Load() || c.pollsOnce.Swap(false) {
			c.assign(target)
		}
		req := coordinatortest.ShortHeartbeat(c.memberID, c.generation)
		if full {
			req = coordinatortest.ConsumerHeartbeat(c.memberID, c.generation, c.ownedPartitions()...)
			req.RebalanceTimeoutMillis = c.rebalanceMillis()
		} else if !slices.Equal(said, c.ownedPartitions()) {
			req.Topics = coordinatortest.OwnedPartitions(c.ownedPartitions())
		}
		req.InstanceID = c.instance()
		resp, pause := c.send(req).(*kmsg.ConsumerGroupHeartbeatResponse), 100*time.Millisecond
		if c.shouldDropResponse() || resp.ErrorCode == kerr.CoordinatorLoadInProgress.Code {
			full = full || !c.kind.omitsFullHeartbeat
			time.Sleep(time.Second)
			continue
		}
		said = c.ownedPartitions()
		switch full = resp.ErrorCode != 0; resp.ErrorCode {
		case 0:
			if c.generation = resp.MemberEpoch; resp.Assignment != nil {
				target = coordinatortest.PartitionsIn(resp.Assignment)
			}
			pause = time.Duration(resp.HeartbeatIntervalMillis) * time.Millisecond
			if c.process(); time.Now().Second()%3 == 0 {
				c.commit()
			}
		case kerr.FencedMemberEpoch.Code, kerr.UnknownMemberID.Code:
			c.release(nil)
			c.generation, target = 0, nil
		case kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code:
		default:
			c.T.Errorf("%s is told %s, which ends a consumer", c.name, errorName(resp.ErrorCode))
			pause = time.Minute
		}
		time.Sleep(pause)
	}
	c.commit()
	c.release(nil)
	if c.isKilled.Load() {
		return
	}
	leave := coordinatortest.ShortHeartbeat(c.memberID, -1)
	if c.keepsPlace.Load() {
		leave.MemberEpoch = group.StaticLeaveEpoch
	}
	leave.InstanceID = c.instance()
	c.send(leave)
}

func (f *fleet) shouldDropResponse() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.dropsResponse != nil && f.dropsResponse()
}

// loseResponse loses the k-th heartbeat response from now on, and with twice set also the next one.
func (f *fleet) loseResponse(k int, twice bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dropsResponse = func() bool {
		k--
		return k == 0 || twice && k == -1
	}
}

// Whichever coordinator owns the group, and whichever response is lost, each partition ends up with one reader.
func TestLostHeartbeatResponseLeavesNoPartitionUnread(t *testing.T) {
	selected := tier.Sampler(13, 3)
	for from, to := range map[string]string{"here": "upstream", "upstream": "here"} {
		for k := range 28 {
			if !selected() {
				continue
			}
			t.Run(fmt.Sprint(from, " ", k), func(t *testing.T) {
				modes := map[string]ownership.Modes{"here": coordinatortest.Mirroring, "upstream": passthrough}[from]
				withFleetOf(t, consumerKinds[:2], modes, func(f *fleet) {
					f.start("b", false)
					f.start("c", false)
					var newcomer *fleetMember
					for _, change := range []func(){
						func() {},
						func() { newcomer = f.start("a", false) },
						func() { newcomer.stop() },
						func() { f.start("d", false); f.start("e", false) }, // one has no partition
						func() { f.migrate(to) },
					} {
						f.loseResponse(1+k/2, k%2 == 1)
						change()
						time.Sleep(15 * time.Second)
						f.expectProgress()
					}
				})
			})
		}
	}
}

// Passthrough is not configured, but a placeholder member would break the consumers that still connect directly.
func TestKIP848FleetMigratesToSidecars(t *testing.T) {
	withFleetOf(t, consumerKinds, coordinatortest.Mirroring, func(f *fleet) {
		old := []*fleetMember{f.start("a", true), f.start("b", true), f.start("c", true)}
		f.expectProgress()
		for i, c := range old { // in a mixed group, a classic consumer is first
			f.start(fmt.Sprint("new-", i), false)
			f.expectProgress()
			c.stop()
			f.expectProgress()
		}
		if r := f.Report(); r.Home != "upstream" || r.Reason != report.ReasonConsumer || r.Type != group.ConsumerType || len(r.Members) != 3 || !strings.Contains(r.Summary, "adopt --execute g") {
			f.T.Errorf("it is %s (%s), of type %q with %d members: %s", r.Home, r.Reason, r.Type, len(r.Members), r.Summary)
		}
		if n := f.Upstream.Count("JoinGroup g"); n > 0 {
			f.T.Errorf("the placeholder has joined %d times", n)
		}
		for range 2 {
			f.requestOwner("here", false)
			f.awaitOwner("here", migrationTimeout)
			f.expectProgress()
			f.ExpectEqual(f.Upstream.Members(f.T), "offset-sidecar.shop")
			committed := f.lastAcknowledged(0)
			time.Sleep(10 * time.Second)
			if at := f.Upstream.Offset(f.T); at < committed {
				f.T.Errorf("the upstream is at %d, and %d was committed", at, committed)
			}
			f.requestOwner("upstream", false)
			f.awaitOwner("upstream", migrationTimeout)
			f.expectProgress()
		}
	})
}

// If the last KIP-848 member left first, the group would become classic and get a new generation.
func TestClassicMembersOfMixedGroupKeepTheirGeneration(t *testing.T) {
	for to, modes := range map[string]ownership.Modes{"upstream": coordinatortest.Mirroring, "here": passthrough} {
		t.Run(to, func(t *testing.T) {
			withFleetOf(t, consumerKinds[3:], modes, func(f *fleet) {
				f.start("first", false) // its departure changes the group epoch
				classic := f.start("classic", false)
				f.start("last", false)
				f.expectProgress()
				classic.disconnected <- struct{}{}
				f.requestOwner(to, false)
				time.Sleep(8 * time.Second) // less than its session timeout
				<-classic.disconnected
				f.awaitOwner(to, migrationTimeout)
				f.mu.Lock()
				f.ExpectEqual(fmt.Sprint(f.illegalGenerations, " times ILLEGAL_GENERATION"), "0 times ILLEGAL_GENERATION")
				f.mu.Unlock()
				f.expectProgress()
			})
		})
	}
}

// In a KIP-848 group, a classic member's generation is its own epoch, which may be behind the group's.
func TestClassicMemberOfMixedGroupRejoinsWithItsOwnEpoch(t *testing.T) {
	withFleetOf(t, consumerKinds[3:], coordinatortest.Mirroring, func(f *fleet) {
		leaving := f.start("first", false)
		classic := f.start("classic", false)
		f.start("last", false)
		f.expectProgress()
		classic.disconnected <- struct{}{}
		time.Sleep(2 * time.Second)
		leaving.stop()
		f.requestOwner("upstream", false)
		join := joinOrders()
		join.MemberID = classic.memberID
		owns := kmsg.ConsumerMemberMetadata{
			Version: 1, OwnedPartitions: []kmsg.ConsumerMemberMetadataOwnedPartition{{Topic: "orders", Partitions: []int32{0}}},
		}
		join.Protocols[0].Metadata = owns.AppendTo(nil)
		f.ExpectEqual(f.SubmitAndWait(join, time.Second), fmt.Sprint("NONE generation ", classic.generation))
		<-classic.disconnected
	})
}

// The group's consumers may be about to restart without the sidecars.
func TestInitialOwnerOfEmptyKIP848Group(t *testing.T) {
	for mode, want := range map[ownership.Mode]string{ownership.MirrorOffsets: "upstream", ownership.Passthrough: "upstream", ownership.ImportOffsets: "here"} {
		for _, join := range []kmsg.Request{coordinatortest.ConsumerHeartbeat("new", 0), joinOrders()} {
			withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
				w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
				w.Upstream.MustRequest(t, commit("orders", 7))
				w.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("old", 0))
				w.Upstream.MustRequest(t, coordinatortest.ShortHeartbeat("old", -1))
				if got := w.SubmitAndWait(join, 5*time.Second); !strings.HasPrefix(got, "NONE") {
					t.Errorf("%s, %T: %s", mode, join, got)
				}
				w.Failover()
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
				if r := w.Report(); r.Home != want || len(r.Members) != 1 {
					t.Errorf("%s, %T: it is %s, with %d members", mode, join, r.Home, len(r.Members))
				}
			})
		}
	}
}

func TestImportedGroupWithUpstreamConsumersIsNotJoined(t *testing.T) {
	withSidecar(t, coordinatortest.Importing, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		w.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("old", 0))
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("new", 0), time.Second), "GROUP_ID_NOT_FOUND")
		w.Upstream.MustRequest(t, coordinatortest.ShortHeartbeat("old", -1))
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("new", 0), time.Second), "NONE epoch 2 [0 1 2]")
	})
}

func TestKIP848MigrationResumesAfterFailover(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for at := time.Duration(0); at < 3*time.Second; at += 350 * time.Millisecond {
		if !selected() {
			continue
		}
		withFleetOf(t, consumerKinds, passthrough, func(f *fleet) {
			for _, name := range []string{"a", "b", "c", "d"} { // one has no partition
				f.start(name, false)
			}
			f.expectProgress()
			for _, to := range []string{"here", "upstream"} {
				f.startMigration(to)
				time.Sleep(at)
				f.failover(at / 5)
				f.awaitOwner(to, migrationTimeout)
				f.expectProgress()
			}
		})
	}
}

// Evicted members get partitions again, even from a sidecar other than the one that evicted them.
func TestKIP848MigrationCanBeCanceled(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for from, to := range map[string]string{"here": "upstream", "upstream": "here"} {
		for _, fails := range []bool{false, true} {
			for at := time.Duration(0); at < 1500*time.Millisecond; at += 230 * time.Millisecond {
				if !selected() {
					continue
				}
				t.Run(fmt.Sprint(from, " after ", at, " fails ", fails), func(t *testing.T) {
					withFleetOf(t, consumerKinds, map[string]ownership.Modes{"here": coordinatortest.Mirroring, "upstream": passthrough}[from], func(f *fleet) {
						f.start("a", false)
						f.start("b", false)
						f.expectProgress()
						f.requestOwner(to, false)
						if time.Sleep(at); fails {
							f.failover(0)
						}
						f.requestOwner(from, false)
						time.Sleep(5 * time.Second)
						f.migrate(from)
						f.expectProgress()
					})
				})
			}
		}
	}
}

// A member rejoins with the id that it had. If our LeaveGroup arrived after that, the upstream would give the partitions
// that it reads to others.
func TestMemberRejoinsOnlyAfterItsLeaveGroupArrives(t *testing.T) {
	for _, heartbeat := range []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 2), coordinatortest.ConsumerHeartbeat("m", 0)} {
		for _, late := range []int{2, 8, 40} { // seconds
			withSidecar(t, passthrough, func(w *sidecar) {
				f := &fleet{sidecar: w}
				arrives := time.Duration(late)*time.Second + 500*time.Millisecond
				w.Upstream.WithLock(func() {
					w.Upstream.KIP848, w.Upstream.RequestDelay = true, map[string]time.Duration{"relayed LeaveGroup": arrives}
				})
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second), "NONE epoch 2 [0 1 2]")
				f.startEvicting("here")
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("m", 2), time.Second), "NONE epoch 2 []")
				w.Session(100).Submit(heartbeat)
				synctest.Wait()
				f.requestOwner("upstream", false)
				for range late {
					w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 2), time.Second), "FENCED_MEMBER_EPOCH")
					w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second), "COORDINATOR_NOT_AVAILABLE")
				}
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second), "NONE epoch 4 [0 1 2]")
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 4, 0, 1, 2), time.Second), "NONE epoch 4 [0 1 2]")
			})
		}
	}
}

// The next active sidecar cannot learn the outcome of its predecessor's LeaveGroup, so it waits for as long as that
// request may be in flight. A LeaveGroup that got a response or timed out delays no member after a later failover.
func TestPendingLeaveGroupSurvivesFailover(t *testing.T) {
	for _, test := range []struct {
		name         string
		leaveDelay   time.Duration
		cancelsFirst bool
		wait         int // seconds
	}{
		{"cancelled before the failover", time.Minute, true, 44},
		{"cancelled after the failover", time.Minute, false, 44},
		{"answered before the failover", 0, true, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
			withAdoption(t, test.leaveDelay, joins, func(f *fleet) {
				join := func(member string) string {
					return f.SubmitAndWait(coordinatortest.ConsumerHeartbeat(member, 0), time.Second)
				}
				expectJoin := func(member string) {
					t.Helper()
					if got := join(member); !strings.HasPrefix(got, "NONE") {
						t.Errorf("the join of %s got %s", member, got)
					}
				}
				f.Session(100).Submit(coordinatortest.ConsumerHeartbeat("m", -1))
				synctest.Wait()
				if test.cancelsFirst {
					f.requestOwner("upstream", false)
				}
				f.failover(0)
				synctest.Wait()
				f.requestOwner("upstream", false)
				for range test.wait {
					f.ExpectEqual(join("m"), "COORDINATOR_NOT_AVAILABLE")
				}
				expectJoin("other")
				time.Sleep(500 * time.Millisecond) // the next heartbeat's 1 s in the queue now spans the 45 s mark
				expectJoin("m")

				f.failover(0)
				synctest.Wait()
				expectJoin("m")
			})
		})
	}
}

// A rolling update of the sidecars causes one failover after another.
func TestFurtherFailoversDoNotRestartTheWaitForALeaveGroup(t *testing.T) {
	join := func(member string) *kmsg.ConsumerGroupHeartbeatRequest {
		return coordinatortest.ConsumerHeartbeat(member, 0)
	}
	withAdoption(t, time.Hour, []*kmsg.ConsumerGroupHeartbeatRequest{join("early"), join("late")}, func(f *fleet) {
		for _, member := range []string{"early", "late"} {
			f.SubmitAndWait(coordinatortest.ConsumerHeartbeat(member, -1), time.Second)
			f.failover(0)
			time.Sleep(21 * time.Second)
		}
		f.requestOwner("upstream", false)
		f.failover(0)
		for _, next := range []struct {
			member string
			wait   int // seconds: 45, less the whole periods of 5 s that earlier sidecars have waited
		}{{"early", 5}, {"late", 20}} {
			for range next.wait - 1 {
				f.ExpectEqual(f.SubmitAndWait(join(next.member), time.Second), "COORDINATOR_NOT_AVAILABLE")
			}
			time.Sleep(time.Second)
			if got := f.SubmitAndWait(join(next.member), time.Second); !strings.HasPrefix(got, "NONE") {
				t.Errorf("the join of %s got %s", next.member, got)
			}
		}
	})
}

// The member could not join upstream until that LeaveGroup counts as lost, and its partitions would go unread.
func TestHandoverIsRefusedWhileAMemberCouldNotRejoinUpstream(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		f, join := &fleet{sidecar: w}, joinOrders()
		join.Version, join.InstanceID, join.SessionTimeoutMillis = 5, new("pod-0"), 300_000
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed LeaveGroup": time.Hour} })
		f.requestOwner("here", false)
		w.Session(100).Submit(join)
		synctest.Wait()
		f.failover(0)
		f.awaitOwner("here", migrationTimeout)
		w.ExpectEqual(w.SubmitAndWait(join, 5*time.Second), "NONE generation 1")

		handOver := func() kmsg.IncrementalAlterConfigsResponseResource {
			return w.send(command.HomesRequest("upstream", []string{"g"}, false)).(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
		}
		if got := handOver(); got.ErrorCode == 0 || !strings.Contains(*got.ErrorMessage, "static member pod-0") {
			t.Fatalf("the handover got %s: %s", errorName(got.ErrorCode), *got.ErrorMessage)
		}
		time.Sleep(45 * time.Second)
		w.ExpectEqual(errorName(handOver().ErrorCode), "NONE")
	})
}

// withAdoption runs test during an adoption that the upstream member "blocker" keeps from finishing. The members that
// send the given heartbeats have joined upstream too, and every LeaveGroup takes leaveDelay to arrive.
func withAdoption(t *testing.T, leaveDelay time.Duration, joins []*kmsg.ConsumerGroupHeartbeatRequest, test func(*fleet)) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.KIP848 = true
			w.Upstream.RequestDelay = map[string]time.Duration{"relayed LeaveGroup": leaveDelay}
		})
		for _, join := range append(joins, coordinatortest.ConsumerHeartbeat("blocker", 0)) {
			w.Upstream.MustRequest(t, join)
		}
		f := &fleet{sidecar: w}
		f.startEvicting("here")
		test(f)
	})
}

func TestLeaveGroupIsSentOnlyAfterItIsRecorded(t *testing.T) {
	joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
	withAdoption(t, 0, joins, func(f *fleet) {
		f.Log.DiskFull.Store(true)
		time.Sleep(5 * time.Second) // free space is polled
		before := f.Upstream.Count("relayed")
		f.Session(100).Submit(coordinatortest.ConsumerHeartbeat("m", -1))
		time.Sleep(10 * time.Second)
		if sent := f.Upstream.Count("relayed") - before; sent != 0 {
			t.Errorf("%d requests were sent while nothing could be recorded", sent)
		}
		f.Log.DiskFull.Store(false)
		time.Sleep(5 * time.Second)
		if sent := f.Upstream.Count("relayed") - before; sent != 1 {
			t.Errorf("%d requests were sent afterwards, want one LeaveGroup", sent)
		}
	})
}

// Otherwise a failover could restore the member, and the handover would wait for its session to expire.
func TestLeaveDuringHandoverIsAnsweredOnceReplicated(t *testing.T) {
	for delay, want := range map[time.Duration]string{
		time.Second: "NONE",
		coordinatortest.CommitTimeout + time.Second: "COORDINATOR_LOAD_IN_PROGRESS",
	} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
			w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second)
			(&fleet{sidecar: w}).requestOwner("upstream", false)
			w.Log.AppendDelay.Store(int64(delay))
			left := w.Session(100).Submit(coordinatortest.ConsumerHeartbeat("m", -1))
			left.Expect(t, "parked")
			w.Log.AppendDelay.Store(0)
			time.Sleep(2 * delay)
			left.Expect(t, want)
		})
	}
}

// A member that has left does not come back, so the adoption would wait for its session to expire.
func TestLeaveDuringAdoptionSurvivesFailover(t *testing.T) {
	joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
	withAdoption(t, 100*time.Millisecond, joins, func(f *fleet) {
		leave := coordinatortest.ShortHeartbeat("m", -1)
		left := f.Session(100).Submit(leave)
		left.Expect(t, "parked")
		f.failover(0)
		left.Expect(t, coordinator.ErrInactive.Error()) // so the proxy resends it
		f.ExpectEqual(f.SubmitAndWait(leave, time.Second), "NONE")
		f.ExpectEqual(fmt.Sprint(len(f.Report().Members)), "1")
	})
}

func TestLeaveDuringAdoptionIsAnsweredDespiteFaults(t *testing.T) {
	for name, fault := range map[string]func(*fleet){
		"upstream hangs":   func(*fleet) {},
		"upstream is down": func(f *fleet) { f.Upstream.WithLock(func() { f.Upstream.RequestDelay, f.Upstream.Down = nil, true }) },
		"disk is full":     func(f *fleet) { f.Log.DiskFull.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
			withAdoption(t, time.Hour, joins, func(f *fleet) {
				fault(f)
				time.Sleep(5 * time.Second) // free space is polled
				f.ExpectEqual(f.SubmitAndWait(coordinatortest.ShortHeartbeat("m", -1), time.Second), "NONE")
			})
		})
	}
}

// Kafka accepts a member's previous epoch only together with its partitions. A fenced member could not commit.
func TestResentHeartbeatDoesNotFenceMemberDuringAdoption(t *testing.T) {
	for _, lostBy := range []string{"client", "failover", "upstream"} {
		t.Run("lost by "+lostBy, func(t *testing.T) {
			joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
			withAdoption(t, 0, joins, func(f *fleet) {
				short, full := coordinatortest.ShortHeartbeat("m", 4), coordinatortest.ConsumerHeartbeat("m", 4, 0, 1, 2)
				f.Upstream.MustRequest(t, coordinatortest.ShortHeartbeat("blocker", -1))
				f.ExpectEqual(f.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 2, 0, 1, 2), time.Second), "NONE epoch 4 []")
				f.ExpectEqual(f.SubmitAndWait(full, time.Second), "NONE epoch 4 []")
				f.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("other", 0))
				f.Upstream.MustRequest(t, coordinatortest.ShortHeartbeat("other", -1))
				want := "NONE epoch 6 []"
				if lostBy == "upstream" {
					f.Upstream.WithLock(func() { f.Upstream.LoseResponse = "ConsumerGroupHeartbeat" })
					want = "COORDINATOR_LOAD_IN_PROGRESS"
				}
				f.ExpectEqual(f.SubmitAndWait(short, time.Second), want)
				f.Upstream.WithLock(func() { f.Upstream.LoseResponse = "" })
				if lostBy == "failover" {
					f.failover(0)
					synctest.Wait()
				}
				f.ExpectEqual(f.SubmitAndWait(short, time.Second), "NOT_COORDINATOR")
				f.ExpectEqual(f.SubmitAndWait(full, time.Second), "NONE epoch 6 []")
			})
		})
	}
}

func TestHeartbeatLostJustBeforeAdoptionDoesNotFenceMember(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		short, full := coordinatortest.ShortHeartbeat("m", 2), coordinatortest.ConsumerHeartbeat("m", 2, 0, 1, 2)
		w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second)
		w.ExpectEqual(w.SubmitAndWait(full, time.Second), "NONE epoch 2 [0 1 2]")
		w.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("other", 0))
		w.Upstream.MustRequest(t, coordinatortest.ShortHeartbeat("other", -1))
		w.Upstream.WithLock(func() { w.Upstream.LoseResponse = "ConsumerGroupHeartbeat" })
		w.ExpectEqual(w.SubmitAndWait(short, time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
		w.Upstream.WithLock(func() { w.Upstream.LoseResponse = "" })
		(&fleet{sidecar: w}).requestOwner("here", false)
		w.ExpectEqual(w.SubmitAndWait(short, time.Second), "NOT_COORDINATOR")
		w.ExpectEqual(w.SubmitAndWait(full, time.Second), "NONE epoch 4 []")
	})
}

// A heartbeat may omit an instance id that has not changed, so a static member can be removed by its member id alone.
func TestStaticMemberRemovedByMemberIDMustWait(t *testing.T) {
	join := coordinatortest.ConsumerHeartbeat("m", 0)
	join.InstanceID = new("pod-0")
	withAdoption(t, time.Minute, []*kmsg.ConsumerGroupHeartbeatRequest{join}, func(f *fleet) {
		f.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", -1), time.Second)
		f.startEvicting("upstream")
		f.ExpectEqual(f.SubmitAndWait(join, time.Second), "COORDINATOR_NOT_AVAILABLE")
		if got := f.SubmitAndWait(coordinatortest.ConsumerHeartbeat("other", 0), time.Second); !strings.HasPrefix(got, "NONE") {
			t.Errorf("the join of another member got %s", got)
		}
	})
}

// A LeaveGroup is retried through an outage. The retries end early enough that none can still be in flight when its member
// may rejoin.
func TestLeaveGroupIsRetriedForALimitedTime(t *testing.T) {
	for outage, wantSent := range map[time.Duration]int{10 * time.Second: 1, 30 * time.Second: 1, 2 * time.Minute: 1, 330 * time.Second: 0} {
		joins := []*kmsg.ConsumerGroupHeartbeatRequest{coordinatortest.ConsumerHeartbeat("m", 0)}
		withAdoption(t, 0, joins, func(f *fleet) {
			f.Upstream.WithLock(func() { f.Upstream.Down = true })
			f.Session(100).Submit(coordinatortest.ConsumerHeartbeat("m", -1))
			time.Sleep(outage + 100*time.Millisecond)
			before := f.Upstream.Count("relayed")
			f.Upstream.WithLock(func() { f.Upstream.Down = false })
			time.Sleep(5 * time.Second)
			if sent := f.Upstream.Count("relayed") - before; sent != wantSent {
				t.Errorf("after an outage of %s, %d requests were sent, want %d", outage, sent, wantSent)
			}
			// The member may rejoin once its LeaveGroup has been answered or counts as lost.
			f.requestOwner("upstream", false)
			want := "NONE"
			if wantSent == 0 {
				want = "COORDINATOR_NOT_AVAILABLE"
			}
			if got := f.SubmitAndWait(joins[0], 6*time.Second); !strings.HasPrefix(got, want) {
				t.Errorf("after an outage of %s, the member's join got %s, want %s", outage, got, want)
			}
		})
	}
}

func TestRemovalIsDeletedOnceTheDiskHasSpace(t *testing.T) {
	join := coordinatortest.ConsumerHeartbeat("m", 0)
	withAdoption(t, 5*time.Second, []*kmsg.ConsumerGroupHeartbeatRequest{join}, func(f *fleet) {
		f.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", -1), time.Second)
		f.requestOwner("upstream", false)
		f.Log.DiskFull.Store(true)
		time.Sleep(10 * time.Second)
		f.Log.DiskFull.Store(false)
		time.Sleep(10 * time.Second)
		f.failover(0)
		synctest.Wait()
		if got := f.SubmitAndWait(join, time.Second); !strings.HasPrefix(got, "NONE") {
			t.Errorf("after a failover, the join got %s", got)
		}
	})
}

// In version 0 every new member joins without an id, so an empty id must not stand for any one of them.
func TestJoinWithoutMemberIDIsNotRemoved(t *testing.T) {
	withAdoption(t, time.Minute, nil, func(f *fleet) {
		join := coordinatortest.ConsumerHeartbeat("", 0)
		join.Version = 0
		f.ExpectEqual(f.SubmitAndWait(join, time.Second), "COORDINATOR_NOT_AVAILABLE")
		f.requestOwner("upstream", false)
		if got := f.SubmitAndWait(join, time.Second); !strings.HasPrefix(got, "NONE") {
			t.Errorf("after the cancellation, the join got %s", got)
		}
	})
}

// A LeaveGroup matches a classic static member by its instance id, so that member must wait too.
func TestStaticMemberRejoinsOnlyAfterItsLeaveGroupArrives(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		f, join := &fleet{sidecar: w}, joinOrders()
		join.Version, join.InstanceID = 5, new("pod-0")
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed LeaveGroup": 8 * time.Second} })
		w.Upstream.MustRequest(t, join)
		f.requestOwner("here", false)
		restarted := w.Session(100).Submit(join)
		synctest.Wait()
		f.requestOwner("upstream", false)
		synctest.Sleep(6 * time.Second)
		if code := restarted.Response.(*kmsg.JoinGroupResponse).ErrorCode; code != kerr.NotCoordinator.Code {
			t.Errorf("before the LeaveGroup has arrived, the join gets %s", errorName(code))
		}
		if got := w.SubmitAndWait(join, 10*time.Second); !strings.HasPrefix(got, "NONE") {
			t.Errorf("afterwards it gets %s", got)
		}
	})
}

// The last response before a failover may be lost, or may have revoked everything for a migration that was cancelled.
func TestRelayedMemberGetsAssignmentAgainAfterFailover(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		f := &fleet{sidecar: w}
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 2, 0, 1, 2), time.Second), "NONE epoch 2 [0 1 2]")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NONE")
		f.startEvicting("here")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NONE epoch 2 []")
		f.requestOwner("upstream", false)
		w.Failover()

		// The member is still revoking its partitions, so the upstream coordinator sees no change.
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NOT_COORDINATOR")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 2, 0, 1, 2), time.Second), "NONE epoch 2 [0 1 2]")
		revoked := coordinatortest.ShortHeartbeat("a", 2)
		revoked.Topics = coordinatortest.OwnedPartitions(nil)
		w.ExpectEqual(w.SubmitAndWait(revoked, time.Second), "NONE epoch 2 [0 1 2]")
	})
}

// A client that does not react to NOT_COORDINATOR with a full heartbeat keeps its session.
func TestFullHeartbeatIsNotDemandedTwiceInARow(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		w.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("a", 0))
		w.Upstream.MustRequest(t, coordinatortest.ConsumerHeartbeat("a", 2, 0, 1, 2))
		for range 30 {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NOT_COORDINATOR")
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NONE")
			time.Sleep(3 * time.Second)
		}
	})
}

func TestAdoptionWaitsForDirectKIP848Consumers(t *testing.T) {
	withFleetOf(t, consumerKinds, coordinatortest.Mirroring, func(f *fleet) {
		past := f.start("past", true)
		f.expectProgress()
		f.start("a", false)
		f.start("b", false)
		f.expectProgress()
		f.requestOwner("here", false)
		time.Sleep(time.Minute)
		f.ExpectEqual(f.requestOwner("here", true), "adopting, waits for past/10.0.0.1")
		f.expectProgress() // one consumer reads all partitions
		past.stop()
		f.awaitOwner("here", migrationTimeout)
		f.expectProgress()
	})
}

// This follows a member that is slow to revoke its partitions.
func TestConsumerIsEvictedOnlyAfterRevokingPartitions(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w}
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second), "NONE epoch 2 [0 1 2]")
		f.startEvicting("upstream")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("m", 2), time.Second), "NONE epoch 2 []")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("m", 2), time.Second), "NOT_COORDINATOR")
		for range 10 {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 2, 0, 1, 2), time.Second), "NONE epoch 2 []")
			time.Sleep(10 * time.Second)
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("m", 2), time.Second), "NONE epoch 2 []")
		}
		w.ExpectEqual(f.requestOwner("upstream", true), "returning, waits for 1 member")
		last := commit("orders", 9).(*kmsg.OffsetCommitRequest)
		last.Version, last.MemberID, last.Generation = 9, "m", 2
		w.ExpectEqual(w.SubmitAndWait(last, time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 2), time.Second), "FENCED_MEMBER_EPOCH")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), 5*time.Second), "NONE epoch 2 [0 1 2]")
		w.ExpectEqual(f.requestOwner("upstream", true), "upstream")
		w.ExpectUpstreamOffset(9)
	})
}

// Kafka's own response, GROUP_ID_NOT_FOUND, is fatal to the Java consumer.
func TestConsumerThatMissesMigrationRejoins(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() {
			w.Upstream.KIP848, w.Upstream.OtherType.Type = true, api.ClassicGroup
		})
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("away", 7), time.Second), "UNKNOWN_MEMBER_ID")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("new", 0), time.Second), "GROUP_ID_NOT_FOUND")
	})
}

// Kafka before 3.7 does not know the requests; 3.7 to 3.9 refuse them.
func TestKIP848GroupIsNotMigratedToUpstreamWithoutSupport(t *testing.T) {
	for _, replies := range []func(kmsg.Request) (int16, bool){nil, func(kmsg.Request) (int16, bool) { return kerr.UnsupportedVersion.Code, true }} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			f := &fleet{sidecar: w, kind: consumerKinds[0]}
			w.Upstream.WithLock(func() { w.Upstream.DescribeError = replies })
			c := f.start("a", false)
			f.expectProgress()
			for _, dryRun := range []bool{true, false} {
				if said := f.requestOwner("upstream", dryRun); !strings.HasPrefix(said, "INVALID_REQUEST") || !strings.Contains(said, "set group.protocol=classic") {
					t.Errorf("it says %q", said)
				}
			}
			w.ExpectEqual(f.requestOwner("here", true), "here")
			f.expectProgress()
			c.stop()
			f.migrate("upstream")
			w.ExpectUpstreamOffset(f.lastAcknowledged(0))
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("m", 0), time.Second), "COORDINATOR_NOT_AVAILABLE")
			if log := w.LogOutput.String(); !strings.Contains(log, "adopt --execute g") {
				t.Errorf("the log does not name the fix:\n%s", log)
			}
		})
	}
}

func TestKIP848GroupIsReported(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		explained := func(state string, want ...string) {
			t.Helper()
			r := w.Report()
			text := strings.Join(slices.Concat([]string{r.Summary}, r.Notes, r.Advice), "\n")
			if listed := w.ReportAll().Groups[0]; r.State != state || r.Type != group.ConsumerType || listed.State != state || listed.Kind != group.ConsumerType {
				t.Errorf("it is %s of type %s, and listed as %s of type %s", r.State, r.Type, listed.State, listed.Kind)
			}
			for _, part := range want {
				if !strings.Contains(text, part) {
					t.Errorf("%q is missing in:\n%s", part, text)
				}
			}
		}
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 2, 0, 1, 2), time.Second), "NONE epoch 2 [0 1 2]")
		explained("Stable", "The group is healthy")
		time.Sleep(time.Second)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("b", 0), time.Second), "NONE epoch 3 []")
		explained("Reconciling", "because test at 127.0.0.1 joined. It is waiting for test at 127.0.0.1 to send a heartbeat", "will learn of the rebalance from its next heartbeat", "for other members to revoke orders 2")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NONE epoch 2 [0 1]")
		time.Sleep(11 * time.Second)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", 2), time.Second), "NONE epoch 2 [0 1]")
		explained("Reconciling", "to revoke partitions", "was asked 11 seconds ago to revoke orders 2", "polls too rarely and is delaying the rebalance")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("a", -1), time.Second), "NONE")
		explained("Assigning", "It is waiting for")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ShortHeartbeat("b", 3), time.Second), "NONE epoch 4 [0 1 2]")
		explained("Stable", "is assigned orders 0-2")
	})
}

// The upstream coordinator sends an assignment only once, so a paused sidecar must not fetch it and then drop it.
func TestHeartbeatIsNotRelayedOnceAnotherSidecarMayBeActive(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848 = true })
		synctest.Wait()
		w.Log.HoldBarriers = true // no read barrier completes
		late := w.Session(100).Submit(coordinatortest.ConsumerHeartbeat("one", 0))
		time.Sleep(500 * time.Millisecond)
		w.Log.FinishBarrier(replicate.ErrNotLeader)
		late.Expect(t, coordinator.ErrInactive.Error()) // so the proxy resends it, and the client sees no error
		if got := w.Upstream.Count("relayed"); got != 0 {
			t.Errorf("%d requests were relayed", got)
		}
	})
}

// The old coordinator may have replicated the change, and the new one would not send the assignment again.
func TestIncrementalHeartbeatIsNotRepeatedAtANewCoordinator(t *testing.T) {
	withSidecar(t, passthrough, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.KIP848, w.Upstream.ErrorCodes["relayed"] = true, kerr.NotCoordinator.Code })
		before := w.Upstream.Count("relayed")
		w.send(&kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "g", MemberID: "m", MemberEpoch: 3})
		w.ExpectEqual(fmt.Sprint(w.Upstream.Count("relayed")-before), "1")
	})
}
