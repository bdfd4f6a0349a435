package router_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/mirror"
	"github.com/offset-sidecar/offset-sidecar/coordinator/router"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// transact commits the offsets read since the last transaction, and the records written for them; or neither.
func (c *fleetMember) transact() {
	req := coordinatortest.TxnCommit(c.producer, c.epoch, 0)
	if !c.anonymous {
		req.MemberID, req.Generation, req.InstanceID = c.member, c.generation, c.instance()
	}
	req.Topics[0].Partitions = nil
	for _, p := range c.owns() {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Offset: c.owned[p], LeaderEpoch: -1})
	}
	code := kerr.CoordinatorNotAvailable.Code
	for code == kerr.CoordinatorNotAvailable.Code || code == kerr.NotCoordinator.Code {
		if code = c.ask(req).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
			time.Sleep(100 * time.Millisecond)
		}
	}
	ended := false
	c.tries++
	thinksBetter := c.fickle && c.tries%3 == 0
	c.Upstream.Set(func() { ended = c.Upstream.Txns.End(c.producer, c.epoch, code == 0 && !thinksBetter) })
	if code == 0 && ended && !thinksBetter {
		c.mu.Lock()
		defer c.mu.Unlock()
		for p, since := range c.since {
			if c.out[p] == nil {
				c.out[p] = map[int64]int{}
			}
			for at := since; at < c.owned[p]; at++ {
				c.out[p][at]++
			}
			c.since[p], c.done[p] = c.owned[p], max(c.done[p], c.owned[p])
		}
		return
	}
	switch code {
	case 0: // it has thought better of it
	case kerr.IllegalGeneration.Code, kerr.UnknownMemberID.Code, kerr.FencedInstanceID.Code:
		c.mu.Lock()
		c.aborted++
		c.mu.Unlock()
	default:
		c.T.Errorf("%s is told %s, which ends a producer", c.name, errorName(code))
	}
	for p := range c.owned {
		c.owned[p] = c.committed(p)
		c.since[p] = c.owned[p]
	}
}

// exact says whether everything up to the last commit was written once, and how many transactions were aborted.
func (f *fleet) exact(atMost int) {
	f.T.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for p := range f.out {
		for at := range f.done[p] {
			if n := f.out[p][at]; n != 1 {
				f.T.Errorf("record %d of partition %d was written %d times", at, p, n)
			}
		}
		if int64(len(f.out[p])) != f.done[p] {
			f.T.Errorf("%d records were written of partition %d, and %d committed", len(f.out[p]), p, f.done[p])
		}
	}
	if f.aborted > atMost {
		f.T.Errorf("%d transactions were aborted, more than %d", f.aborted, atMost)
	}
}

// TestTransactionalGroupMigratesUpstream at its first such commit, whatever its commits here before.
func TestTransactionalGroupMigratesUpstream(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.Is(f.Ask(commit("orders", 9), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.Is(f.Ask(commit("orders", 5), time.Second), "NONE") // set back, and not mirrored yet
		f.next[0] = 5
		f.done[0] = 5
		f.exactly = true
		f.start("a", false)
		f.start("b", false)
		f.works()
		f.Is(f.home("upstream", true), "upstream")
		f.works()
		f.mu.Lock()
		for at := range int64(5) {
			f.out[0][at]++
		}
		f.mu.Unlock()
		f.exact(8) // two members, some more than once, as they continue until they have joined again
		if said := f.Logged.String(); strings.Count(said, "it commits in transactions") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
		f.moves("here") // somebody wants it back
		f.works()
		f.Is(f.home("upstream", true), "upstream") // until it commits again
		f.exact(16)
	})
}

// TestNothingIsWrittenTwiceDuringFailover wherever the move is.
func TestNothingIsWrittenTwiceDuringFailover(t *testing.T) {
	for at := time.Duration(0); at < 18*time.Second; at += 600 * time.Millisecond {
		withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
			f.exactly, f.anonymous = true, at >= 9*time.Second
			f.start("a", false)
			f.start("b", false)
			at := at % (9 * time.Second)
			time.Sleep(at)
			f.fails(at / 7)
			time.Sleep(at / 2)
			f.fails(0)
			f.works()
			f.works()
			f.arrives("upstream", time.Minute)
			f.exact(20)
		})
	}
}

// A consumer ends without leaving the group, in the middle of a transaction, together with the active sidecar.
func TestConsumerAndActiveSidecarStopTogether(t *testing.T) {
	for at := time.Second; at < 12*time.Second; at += time.Second {
		withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
			f.exactly = true
			f.start("a", false)
			lost := f.start("lost", false)
			time.Sleep(at)
			lost.cut <- struct{}{}
			time.Sleep(time.Second) // it may have been given something just now
			f.mu.Lock()
			for p, name := range f.from {
				if name == "lost" {
					f.from[p] = ""
				}
			}
			f.mu.Unlock()
			f.fails(time.Second)
			f.Upstream.Set(func() { f.Upstream.Txns.Begin(lost.producer) }) // its successor, or its time-out
			time.Sleep(30 * time.Second)
			f.works()
			<-lost.cut
			f.Upstream.Set(func() { lost.epoch = f.Upstream.Txns.Epochs[lost.producer] })
			f.works()
			f.exact(20)
		})
	}
}

func TestTransactionsOfEmptyGroupWaitForMigration(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		epoch := int16(0)
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE") // nobody has used it here
		w.Is(f.home("upstream", true), "upstream")
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.Is(w.Ask(fetch(), time.Second), "3")
		f.moves("here")
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 8), 5*time.Second), "NONE")
		w.Is(w.Ask(fetch(), time.Second), "7")
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, false) })
		w.Is(w.Ask(fetch(), time.Second), "7")
	})
}

func TestWhenTransactionsCannotCommitOffsets(t *testing.T) {
	for _, mode := range []mirror.Mode{mirror.Off, mirror.ImportOffsets} {
		withSidecar(t, mirror.Modes{Other: mode}, func(w *sidecar) {
			w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
			for range 3 {
				w.Is(w.Ask(coordinatortest.TxnCommit(1, 0, 8), time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
			}
			if w.Transacts("g", group.Client{}) {
				t.Error("it says that it can")
			}
			if r := w.Report(); len(r.Advice) != 1 || !strings.Contains(r.Summary, "cannot be committed in transactions: mirroring is disabled") || !strings.Contains(r.Advice[0], "g=passthrough") {
				t.Errorf("%s it advises %q", r.Summary, r.Advice)
			}
			if said := w.Logged.String(); strings.Count(said, "--upstream-offsets "+mode.String()) != 1 {
				t.Errorf("the log says:\n%s", said)
			}
		})
	}
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		for range 3 {
			w.Is(w.Ask(coordinatortest.TxnCommit(1, 0, 8), time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
		}
		if said := w.Logged.String(); strings.Count(said, "cannot read the group in the upstream cluster") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
	})
}

// TestOnlyUpstreamDecides the fate of an offset if its client has died before the end, its answer was lost, or its producer
// was fenced.
func TestOnlyUpstreamDecides(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		x, epoch := w.Upstream.Txns, int16(0)
		end := func(commit bool) { w.Upstream.Set(func() { x.End(1, epoch, commit) }) }
		stable := fetch().(*kmsg.OffsetFetchRequest)
		stable.RequireStable = true
		pending := func() int16 {
			asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
			return asker.ask(stable).(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].ErrorCode
		}
		w.Is(w.Ask(commit("orders", 5), time.Second), "NONE") // here
		w.Upstream.Set(func() { epoch = x.Begin(1) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 7), 5*time.Second), "NONE")
		w.Is(errorName(pending()), "UNSTABLE_OFFSET_COMMIT")
		w.Is(w.Ask(fetch(), time.Second), "5")
		before := epoch
		w.Upstream.Set(func() { epoch = x.Begin(1) }) // its client has died, and is started again
		w.Is(errorName(pending()), "NONE")
		w.Is(w.Ask(fetch(), time.Second), "5")
		w.Is(w.Ask(coordinatortest.TxnCommit(1, before, 9), time.Second), "INVALID_PRODUCER_EPOCH") // it had not died
		end(true)
		w.Is(w.Ask(fetch(), time.Second), "5")

		w.Upstream.Set(func() { w.Upstream.LoseResponse = "TxnOffsetCommit" })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 8), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.Set(func() { w.Upstream.LoseResponse = "" })
		w.Is(errorName(pending()), "UNSTABLE_OFFSET_COMMIT")
		end(false)
		w.Is(w.Ask(fetch(), time.Second), "5")
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 6), time.Second), "NONE")
		end(true)
		w.Is(w.Ask(fetch(), time.Second), "6")
	})
}

// TestMigrationIsTransparentToNonMemberTransactions when its group moves: clients before KIP-447 know no error that tells them to abort.
func TestMigrationIsTransparentToNonMemberTransactions(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.exactly, f.anonymous = true, true
		f.Is(f.Ask(commit("orders", 9), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.Is(f.Ask(commit("orders", 0), time.Second), "NONE") // set back, and not mirrored yet
		f.start("a", false)
		f.start("b", false)
		f.works()
		f.Is(f.home("upstream", true), "upstream")
		f.works()
		f.moves("here")
		f.works()
		f.Is(f.home("upstream", true), "upstream")
		f.exact(0)
	})
}

// TestAbortingClientResumesFromLastCommit while the group moves, and if it stays because the upstream is away or the move is
// called off.
func TestAbortingClientResumesFromLastCommit(t *testing.T) {
	for at := 3 * time.Second; at < 4500*time.Millisecond; at += 200 * time.Millisecond {
		for _, away := range []time.Duration{0, 14 * time.Second} {
			withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
				f.exactly, f.anonymous, f.fickle = true, true, true
				f.start("a", false)
				f.start("b", false)
				time.Sleep(at)
				if away == 0 {
					f.home("here", false)
				}
				f.Upstream.Set(func() { f.Upstream.Down = away > 0 })
				time.Sleep(away)
				f.Upstream.Set(func() { f.Upstream.Down = false })
				time.Sleep(20 * time.Second)
				f.works()
				f.exact(0)
			})
		}
	}
}

// TestCommittedTransactionOffsetsAreVisibleImmediately also before the group has left, and where its offsets are not shared with the upstream (dev).
func TestCommittedTransactionOffsetsAreVisibleImmediately(t *testing.T) {
	for _, modes := range []mirror.Modes{coordinatortest.Mirroring, {}} {
		withSidecar(t, modes, func(w *sidecar) {
			w.Mirror.Config.Transactions = true
			c, epoch := &fleetMember{fleet: &fleet{sidecar: w, kind: classicKinds[0]}, session: w.Session(100), owned: map[int32]int64{}}, int16(0)
			for _, ok := c.join(); !ok; _, ok = c.join() {
			}
			w.Is(w.Ask(fetch(), time.Second), "-1")
			w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
			for _, next := range []int64{7, 8} {
				w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, next), 4*time.Second), "NONE")
				w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
				w.Is(w.Ask(fetch(), time.Second), fmt.Sprint(next))
			}
			w.replayLog(func(s *group.State) {
				if s.Home("g") != group.Returning {
					t.Errorf("the group is %v", s.Home("g"))
				}
			})
		})
	}
}

// A new reader would otherwise read records again that a transaction is about to commit, as another partition's offset is
// committed here.
func TestPendingTransactionOffsetsAreVisibleImmediately(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		c, epoch := &fleetMember{fleet: &fleet{sidecar: w, kind: classicKinds[0]}, session: w.Session(100), owned: map[int32]int64{}}, int16(0)
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		stable := fetch().(*kmsg.OffsetFetchRequest)
		stable.RequireStable = true
		for next := range int64(4) {
			w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, next), 4*time.Second), "NONE")
			w.Is(w.Ask(stable, time.Second), "-1")
			w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
			c.owned[1] = next
			c.commit()
			time.Sleep(time.Second)
			w.Is(w.Ask(stable, time.Second), fmt.Sprint(next))
		}
	})
}

// Offsets deleted here are deleted there, but not a transaction's later commits.
func TestDeletionKeepsOffsetsCommittedByTransaction(t *testing.T) {
	for _, before := range []bool{true, false} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
			other := commit("orders", 3).(*kmsg.OffsetCommitRequest)
			if !before {
				other.Topics[0].Partitions[0].Partition = 1
			}
			w.Is(w.Ask(other, time.Second), "NONE")
			time.Sleep(10 * time.Second)
			if before {
				w.Is(w.Ask(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"g"}}, time.Second), "NONE")
			}
			c := &fleetMember{fleet: f, session: w.Session(100)}
			join := joinOrders()
			join.Protocols[0].Metadata = (&kmsg.ConsumerMemberMetadata{Topics: []string{"payments"}}).AppendTo(nil) // else its offsets could not be deleted
			joined := c.ask(join).(*kmsg.JoinGroupResponse)
			c.ask(&kmsg.SyncGroupRequest{Version: 3, Group: "g", MemberID: joined.MemberID, Generation: joined.Generation})
			w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
			w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 9), 4*time.Second), "NONE")
			w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
			if !before {
				w.Session(101).Submit(&kmsg.OffsetDeleteRequest{Group: "g", Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 1}}}}})
			}
			c.ask(&kmsg.LeaveGroupRequest{Version: 3, Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: joined.MemberID}}})
			f.arrives("upstream", time.Minute)
			w.Is(w.Ask(fetch(), time.Second), "9")
		})
	}
}

// If its transaction is aborted, the earlier commits count.
func TestTransactionOfUnknownMemberIsAborted(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		c.owned[0] = 7
		c.commit()
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		old := coordinatortest.TxnCommit(1, epoch, 9)
		old.Version = 2
		w.Is(w.Ask(old, 4*time.Second), "NONE")
		w.Is(f.home("upstream", true), "returning, waits for 1 member")
		c.owned[0] = 8
		c.commit() // here, and later
		w.Is(w.Ask(old, 4*time.Second), "NONE")
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, false) })
		c.ask(&kmsg.LeaveGroupRequest{Version: 3, Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: c.member}}})
		f.arrives("upstream", time.Minute)
		w.Is(w.Ask(fetch(), time.Second), "8")
	})
}

// A member that aborted before it knows that it has to join again would begin the same transaction again and again.
func TestMemberDoesNotAbortRepeatedly(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		commit := coordinatortest.TxnCommit(1, 0, 8)
		commit.MemberID, commit.Generation = c.member, c.generation
		w.Is(w.Ask(commit, 100*time.Millisecond), "ILLEGAL_GENERATION")
		aborted := w.Session(101).Submit(commit)
		time.Sleep(2 * time.Second)
		aborted.Is(t, "parked")
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation = 3, "g", c.member, c.generation
		w.Is(w.Ask(beat, time.Second), "REBALANCE_IN_PROGRESS")
		time.Sleep(100 * time.Millisecond) // a held request looks again
		aborted.Is(t, "ILLEGAL_GENERATION")
	})
}

// If a commit is given to another sidecar because this one was paused, it must not arrive later, in the client's next
// transaction.
func TestCommitIsNotRelayedOnceAnotherSidecarMayBeActive(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		epoch := int16(0)
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		before := w.Upstream.Count("relayed")
		synctest.Wait()
		w.Log.HoldBarriers = true // nobody confirms that it still leads
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 4))
		time.Sleep(time.Second)
		synctest.Wait()
		late.Is(t, "parked")
		w.Log.Event(replicate.Event{Kind: replicate.Inactive, Term: 1})
		late.Is(t, coordinator.ErrInactive.Error())
		if got := w.Upstream.Count("relayed"); got != before {
			t.Errorf("%d requests were relayed", got-before)
		}
	})
}

// Kafka accepts no offsets of a group without an id in transactions (GroupCoordinatorService.commitTransactionalOffsets).
func TestTransactionWithoutGroupIsRefused(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		nobody := coordinatortest.TxnCommit(1, 0, 8)
		nobody.Group = ""
		w.Is(w.Ask(nobody, time.Second), "INVALID_GROUP_ID")
	})
}

func TestBogusGroupNamesLeaveNoState(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for i := range 10 {
			made := coordinatortest.TxnCommit(1, 7, 8) // nor is there such a producer
			made.Group = fmt.Sprint("group-", i)
			w.Is(w.Ask(made, time.Second), "INVALID_PRODUCER_EPOCH")
		}
		w.replayLog(func(s *group.State) {
			if n := len(s.Homes()); n != 0 {
				t.Errorf("%d groups are known", n)
			}
		})
	})
}

// Else one commit would make others think that the sidecars are gone.
func TestSidecarsOwnGroupCannotBeMigrated(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		own := coordinatortest.TxnCommit(1, 0, 8)
		own.Group = w.Mirror.OwnGroup()
		w.Is(w.Ask(own, time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
		to := "upstream"
		move := kmsg.NewPtrIncrementalAlterConfigsRequest()
		move.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: 32, ResourceName: own.Group, Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: router.HomeConfig, Value: &to}}}}
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		w.Is(errorName(asker.ask(move).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode), "INVALID_REQUEST")
		time.Sleep(time.Minute)
		if trace, err := w.Mirror.Marker(t.Context()); err != nil || !trace.Active {
			t.Errorf("the upstream says %+v, %v", trace, err)
		}
	})
}

// The missing right may only show when the members have been sent away.
func TestGroupDeniedUpstreamContinuesLocally(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		time.Sleep(5 * time.Second)
		w.Upstream.Set(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 2 * time.Second} })
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool { return kmsg.NameForKey(req.Key()) == "JoinGroup" })
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		time.Sleep(500 * time.Millisecond) // the claim is being made
		w.Is(w.Ask(coordinatortest.TxnCommit(1, 0, 8), 5*time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
		w.Is(w.Ask(joinOrders(), 5*time.Second), "NONE generation 1")
	})
}

// A commit that arrives at the upstream when the group's offsets have just been read there would be missing here.
func TestCommitDuringMigrationIsRetried(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		w.Upstream.Set(func() {
			w.Upstream.Txns.End(1, epoch, true)
			w.Upstream.RequestDelay = map[string]time.Duration{"relayed": 4 * time.Second}
			w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
				if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.RequireStable {
					return 4500 * time.Millisecond
				}
				return 0
			}
		})
		f.home("here", false)
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 8))
		time.Sleep(4100 * time.Millisecond)
		synctest.Wait()
		late.Is(t, "parked") // it has arrived there, but the group has been read
		w.Upstream.Set(func() { w.Upstream.RequestDelay, w.Upstream.ResponseDelay = nil, nil })
		for late.String() == "parked" {
			time.Sleep(10 * time.Millisecond)
			synctest.Wait()
		}
		late.Is(t, "NONE")
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.Is(w.Ask(fetch(), time.Second), "8")
		f.arrives("upstream", time.Minute)
	})
}

// A client's sidecar may end, and the client continue over another, while its earlier requests are still on their way.
func TestProducerCommitsArriveInOrder(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		epoch := int16(0)
		w.Upstream.Set(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		w.Upstream.Set(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed": time.Second} })
		first := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 4))
		synctest.Wait()
		w.Upstream.Set(func() { w.Upstream.RequestDelay = nil })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 4), 3*time.Second), "NONE") // again
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.Is(w.Ask(coordinatortest.TxnCommit(1, epoch, 9), 3*time.Second), "NONE") // in the next transaction
		time.Sleep(time.Second)
		first.Is(t, "NONE")
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.Is(w.Ask(fetch(), time.Second), "9")
	})
}

// Kafka's clients ask for many groups at once, whose coordinators are several brokers there; one of these may not answer.
func TestUpstreamGroupsAreQueriedConcurrently(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		describe, all := kmsg.NewPtrDescribeGroupsRequest(), kmsg.NewPtrShareGroupDescribeRequest()
		describe.Version, describe.Groups, all.Version = 5, []string{"g"}, 1
		for i := range 10 {
			one := coordinatortest.TxnCommit(1, 0, 8)
			one.Group = fmt.Sprint("group-", i)
			w.Is(w.Ask(one, time.Second), "NONE")
			describe.Groups, all.GroupIDs = append(describe.Groups, one.Group), append(all.GroupIDs, one.Group)
		}
		w.Upstream.Set(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed": 3 * time.Second} })
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		began := time.Now()
		if n := len(asker.ask(describe).(*kmsg.DescribeGroupsResponse).Groups); n != 11 {
			t.Errorf("%d groups are described", n)
		}
		if n := len(asker.ask(all).(*kmsg.ShareGroupDescribeResponse).Groups); n != 10 {
			t.Errorf("%d groups are described", n)
		}
		if took := time.Since(began); took > 7*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// While no sidecar was there others may have used the group at the upstream, and the first request may need its move.
func TestDirectProgressSurvivesImmediateMigration(t *testing.T) {
	for _, asks := range []string{"a transaction", "somebody"} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
			time.Sleep(10 * time.Second)
			w.Crash(time.Hour, func() { w.Upstream.MustRequest(t, commit("orders", 50)) })
			if asks == "somebody" {
				(&fleet{sidecar: w, kind: classicKinds[0]}).moves("upstream")
			} else {
				w.Is(w.Ask(coordinatortest.TxnCommit(1, 0, 60), 5*time.Second), "NONE")
			}
			w.Is(w.Ask(fetch(), time.Second), "50")
		})
	}
}

func TestTransactionalIDIsSafeToDisplay(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.TransactionDenied("g", group.Client{}, "a\x1b[2Jb", kerr.TransactionalIDAuthorizationFailed.Code)
		if all := w.Refusals("g"); len(all) != 1 || !strings.HasSuffix(all[0].Hint, "a?[2Jb") {
			t.Errorf("%+v", all)
		}
	})
}

// By then its client has been told to try again, and may have given the transaction up.
func TestCommitDoesNotArriveAfterItsDeadline(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Is(w.Ask(commit("orders", 7), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		epoch := int16(0)
		w.Upstream.Set(func() {
			epoch = w.Upstream.Txns.Begin(1)
			w.Upstream.RequestDelay = map[string]time.Duration{"LeaveGroup": 4 * time.Second, "relayed": 2 * time.Second}
		})
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 8)) // it waits for the group to move, and then is slow
		time.Sleep(coordinatortest.CommitTimeout + 100*time.Millisecond)
		w.Upstream.Set(func() { w.Upstream.Txns.End(1, epoch, false) })
		time.Sleep(5 * time.Second)
		late.Is(t, "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.Set(func() {
			w.Upstream.Txns.End(1, epoch, true) // the next one
			w.Upstream.RequestDelay = nil
		})
		w.Is(w.Ask(fetch(), time.Second), "7")
	})
}

// It had been taken over before, when nothing was pending.
func TestAdoptedGroupWaitsForTransaction(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.Is(w.Ask(commit("orders", 8), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.moves("upstream")
		commits := w.BeginTransaction()
		f.moves("here")
		w.Is(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
		commits(20)
		w.Is(w.Ask(fetch(), time.Second), "20")
	})
}
