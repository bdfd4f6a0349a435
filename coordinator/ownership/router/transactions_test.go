package router_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// transact atomically commits the offsets consumed since the last transaction and the records produced from them.
func (c *fleetMember) transact() {
	req := coordinatortest.TxnCommit(c.producer, c.epoch, 0)
	if !c.omitsMemberID {
		req.MemberID, req.Generation, req.InstanceID = c.memberID, c.generation, c.instance()
	}
	req.Topics[0].Partitions = nil
	for _, p := range c.ownedPartitions() {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.TxnOffsetCommitRequestTopicPartition{
			Partition:   p,
			Offset:      c.owned[p],
			LeaderEpoch: -1,
		})
	}
	code := kerr.CoordinatorNotAvailable.Code
	for code == kerr.CoordinatorNotAvailable.Code || code == kerr.NotCoordinator.Code {
		if code = c.send(req).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode; code != 0 {
			time.Sleep(100 * time.Millisecond)
		}
	}
	ended := false
	c.transactions++
	appAborts := c.abortsEveryThird && c.transactions%3 == 0
	c.Upstream.WithLock(func() { ended = c.Upstream.Txns.End(c.producer, c.epoch, code == 0 && !appAborts) })
	if code == 0 && ended && !appAborts {
		c.mu.Lock()
		defer c.mu.Unlock()
		for p, since := range c.txnStart {
			if c.produced[p] == nil {
				c.produced[p] = map[int64]int{}
			}
			for at := since; at < c.owned[p]; at++ {
				c.produced[p][at]++
			}
			c.txnStart[p], c.acknowledged[p] = c.owned[p], max(c.acknowledged[p], c.owned[p])
		}
		return
	}
	switch code {
	case 0: // the application aborts
	case kerr.IllegalGeneration.Code, kerr.UnknownMemberID.Code, kerr.FencedInstanceID.Code:
		c.mu.Lock()
		c.aborted++
		c.mu.Unlock()
	default:
		c.T.Errorf("%s is told %s, which ends a producer", c.name, errorName(code))
	}
	for p := range c.owned {
		c.owned[p] = c.fetchCommitted(p)
		c.txnStart[p] = c.owned[p]
	}
}

// expectExactlyOnce checks that every committed record was produced once, and limits the number of aborted
// transactions.
func (f *fleet) expectExactlyOnce(atMost int) {
	f.T.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for p := range f.produced {
		for at := range f.acknowledged[p] {
			if n := f.produced[p][at]; n != 1 {
				f.T.Errorf("record %d of partition %d was written %d times", at, p, n)
			}
		}
		if int64(len(f.produced[p])) != f.acknowledged[p] {
			f.T.Errorf("%d records were written of partition %d, and %d committed", len(f.produced[p]), p, f.acknowledged[p])
		}
	}
	if f.aborted > atMost {
		f.T.Errorf("%d transactions were aborted, more than %d", f.aborted, atMost)
	}
}

// No transaction is aborted, whatever was committed locally before, and also in a handover and an adoption.
func TestFirstTransactionSucceeds(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 9), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 5), time.Second), "NONE") // a rewind that is not mirrored yet
		f.nextRecord[0] = 5
		f.acknowledged[0] = 5
		f.transactional = true
		f.start("a", false)
		f.start("b", false)
		f.expectProgress()
		f.ExpectEqual(f.requestOwner("upstream", true), "here")
		f.expectProgress()
		f.mu.Lock()
		for at := range int64(5) {
			f.produced[0][at]++
		}
		f.mu.Unlock()
		f.expectExactlyOnce(0)
		if said := f.LogOutput.String(); strings.Count(said, "group commits in transactions") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
		for _, to := range []string{"upstream", "here"} {
			f.migrate(to)
			f.expectProgress()
			f.ExpectEqual(f.requestOwner("upstream", true), to)
		}
		f.expectExactlyOnce(0)
	})
}

// The failover may happen at any step of the first transactions.
func TestNothingIsWrittenTwiceDuringFailover(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for at := time.Duration(0); at < 18*time.Second; at += 600 * time.Millisecond {
		if !selected() {
			continue
		}
		withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
			f.transactional, f.omitsMemberID = true, at >= 9*time.Second
			f.start("a", false)
			f.start("b", false)
			at := at % (9 * time.Second)
			time.Sleep(at)
			f.failover(at / 7)
			time.Sleep(at / 2)
			f.failover(0)
			f.expectProgress()
			f.expectProgress()
			f.expectExactlyOnce(0)
		})
	}
}

// A consumer dies in the middle of a transaction, without leaving the group, together with the active sidecar.
func TestConsumerAndActiveSidecarStopTogether(t *testing.T) {
	selected := tier.Sampler(4, 1)
	for at := time.Second; at < 12*time.Second; at += time.Second {
		if !selected() {
			continue
		}
		withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
			f.transactional = true
			f.start("a", false)
			lost := f.start("lost", false)
			time.Sleep(at)
			lost.disconnected <- struct{}{}
			time.Sleep(time.Second) // it may have just been assigned a partition
			f.disown("lost")
			f.failover(time.Second)
			time.Sleep(2 * coordinatortest.CommitTimeout)                        // a commit still in flight would rightly get a fatal error
			f.Upstream.WithLock(func() { f.Upstream.Txns.Begin(lost.producer) }) // fenced by its successor or by a timeout
			time.Sleep(30 * time.Second)
			f.expectProgress()
			f.Upstream.WithLock(func() { lost.epoch = f.Upstream.Txns.Epochs[lost.producer] })
			<-lost.disconnected
			f.expectProgress()
			f.expectExactlyOnce(20)
		})
	}
}

func TestTransactionsOfEmptyGroupWaitForMigration(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE") // the group was never used locally
		w.ExpectEqual(f.requestOwner("upstream", true), "upstream")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "3")
		f.migrate("here")
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 8), 5*time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, false) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

func TestWhenTransactionsCannotCommitOffsets(t *testing.T) {
	for _, mode := range []ownership.Mode{ownership.Off, ownership.ImportOffsets} {
		withSidecar(t, ownership.Modes{Other: mode}, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
			for range 3 {
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, 0, 8), time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
			}
			if w.AllowsTransactions("g", group.Client{}) {
				t.Error("it says that it can")
			}
			if r := w.Report(); len(r.Advice) != 1 || !strings.Contains(r.Summary, "cannot be committed in transactions: mirroring is disabled") || !strings.Contains(r.Advice[0], "g=mirror") {
				t.Errorf("%s it advises %q", r.Summary, r.Advice)
			}
			if said := w.LogOutput.String(); strings.Count(said, "--upstream-offsets "+mode.String()) != 1 {
				t.Errorf("the log says:\n%s", said)
			}
		})
	}
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(kmsg.Request) bool { return true })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		for range 3 {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, 0, 8), time.Second), "GROUP_AUTHORIZATION_FAILED")
		}
		if said := w.LogOutput.String(); strings.Count(said, "cannot read the group in the upstream cluster") != 1 {
			t.Errorf("the log says:\n%s", said)
		}
	})
}

// The upstream decides the outcome of a transactional offset if its client dies, its response is lost, or its producer
// is fenced.
func TestOnlyUpstreamDecides(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		x, epoch := w.Upstream.Txns, int16(0)
		end := func(commit bool) { w.Upstream.WithLock(func() { x.End(1, epoch, commit) }) }
		stable := fetch().(*kmsg.OffsetFetchRequest)
		stable.RequireStable = true
		pending := func() int16 {
			asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
			return asker.send(stable).(*kmsg.OffsetFetchResponse).Groups[0].Topics[0].Partitions[0].ErrorCode
		}
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE") // a local commit
		w.Upstream.WithLock(func() { epoch = x.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 7), 5*time.Second), "NONE")
		w.ExpectEqual(errorName(pending()), "UNSTABLE_OFFSET_COMMIT")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
		before := epoch
		w.Upstream.WithLock(func() { epoch = x.Begin(1) }) // the producer is presumed dead and restarted
		w.ExpectEqual(errorName(pending()), "NONE")
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, before, 9), time.Second), "INVALID_PRODUCER_EPOCH") // the old producer is still alive
		end(true)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")

		w.Upstream.WithLock(func() { w.Upstream.LoseResponse = "TxnOffsetCommit" })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 8), 6*time.Second), "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.WithLock(func() { w.Upstream.LoseResponse = "" })
		w.ExpectEqual(errorName(pending()), "UNSTABLE_OFFSET_COMMIT")
		end(false)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "5")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 6), time.Second), "NONE")
		end(true)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "6")
	})
}

// Clients before KIP-447 have no error that tells them to abort, so they must not notice the migration.
func TestMigrationIsTransparentToNonMemberTransactions(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.transactional, f.omitsMemberID = true, true
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 9), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.ExpectEqual(f.SubmitAndWait(commit("orders", 0), time.Second), "NONE") // a rewind that is not mirrored yet
		f.start("a", false)
		f.start("b", false)
		f.expectProgress()
		f.migrate("upstream")
		f.expectProgress()
		f.migrate("here")
		f.expectProgress()
		f.expectExactlyOnce(0)
	})
}

// This holds during a migration, and also if the group stays because the upstream is down or the migration is canceled.
func TestAbortingClientResumesFromLastCommit(t *testing.T) {
	for at := 3 * time.Second; at < 4500*time.Millisecond; at += 200 * time.Millisecond {
		for _, away := range []time.Duration{0, 14 * time.Second} {
			withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
				f.transactional, f.omitsMemberID, f.abortsEveryThird = true, true, true
				f.start("a", false)
				f.start("b", false)
				time.Sleep(at)
				if away == 0 {
					f.requestOwner("here", false)
				}
				f.Upstream.WithLock(func() { f.Upstream.Down = away > 0 })
				time.Sleep(away)
				f.Upstream.WithLock(func() { f.Upstream.Down = false })
				time.Sleep(20 * time.Second)
				f.expectProgress()
				f.expectExactlyOnce(0)
			})
		}
	}
}

// This also holds before the migration has finished, and when offsets are not mirrored (as in dev).
func TestCommittedTransactionOffsetsAreVisibleImmediately(t *testing.T) {
	for _, modes := range []ownership.Modes{coordinatortest.Mirroring, {}} {
		withConfig(t, modes, func(_ *group.Config, c *mirror.Config) { c.EmbeddedBroker = true }, func(w *sidecar) {
			c, epoch := &fleetMember{fleet: &fleet{sidecar: w, kind: classicKinds[0]}, session: w.Session(100), owned: map[int32]int64{}}, int16(0)
			for _, ok := c.join(); !ok; _, ok = c.join() {
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "-1")
			w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
			for _, next := range []int64{7, 8} {
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, next), 4*time.Second), "NONE")
				w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), fmt.Sprint(next))
			}
			w.ReplayLog(func(s *group.State) {
				if owner := ownership.StoredOwner(s, "g"); owner != (ownership.Owner{Reason: ownership.Transactions}) {
					t.Errorf("the owner is %v", owner)
				}
			})
		})
	}
}

// Otherwise a new consumer would reprocess records that a transaction is about to commit, because another partition's
// offset is committed locally.
func TestPendingTransactionOffsetsAreVisibleImmediately(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		c, epoch := &fleetMember{fleet: &fleet{sidecar: w, kind: classicKinds[0]}, session: w.Session(100), owned: map[int32]int64{}}, int16(0)
		for _, ok := c.join(); !ok; _, ok = c.join() {
		}
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		stable := fetch().(*kmsg.OffsetFetchRequest)
		stable.RequireStable = true
		for next := range int64(4) {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, next), 4*time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(stable, time.Second), "-1")
			w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
			c.owned[1] = next
			c.commit()
			time.Sleep(time.Second)
			if next == 0 {
				time.Sleep(2 * time.Second) // the placeholder is still joining
			}
			w.ExpectEqual(w.SubmitAndWait(stable, time.Second), fmt.Sprint(next))
		}
	})
}

// Locally deleted offsets are deleted upstream, except for those that a transaction committed later.
func TestDeletionKeepsOffsetsCommittedByTransaction(t *testing.T) {
	for _, before := range []bool{true, false} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
			other := commit("orders", 3).(*kmsg.OffsetCommitRequest)
			if !before {
				other.Topics[0].Partitions[0].Partition = 1
			}
			w.ExpectEqual(w.SubmitAndWait(other, time.Second), "NONE")
			time.Sleep(10 * time.Second)
			if before {
				w.ExpectEqual(w.SubmitAndWait(&kmsg.DeleteGroupsRequest{Version: 2, Groups: []string{"g"}}, time.Second), "NONE")
			}
			c := &fleetMember{fleet: f, session: w.Session(100)}
			join := joinOrders()
			// Subscribe to another topic, because the offsets of a subscribed topic cannot be deleted.
			join.Protocols[0].Metadata = (&kmsg.ConsumerMemberMetadata{Topics: []string{"payments"}}).AppendTo(nil)
			joined := c.send(join).(*kmsg.JoinGroupResponse)
			c.send(&kmsg.SyncGroupRequest{Version: 3, Group: "g", MemberID: joined.MemberID, Generation: joined.Generation})
			w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 9), 4*time.Second), "NONE")
			w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
			if !before {
				w.Session(101).Submit(&kmsg.OffsetDeleteRequest{
					Group:  "g",
					Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "orders", Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: 1}}}},
				})
			}
			c.send(&kmsg.LeaveGroupRequest{Version: 3, Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: joined.MemberID}}})
			w.ExpectEqual(w.SubmitAndWait(fetch(), 4*time.Second), "9")
			f.migrate("upstream")
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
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
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		old := coordinatortest.TxnCommit(1, epoch, 9)
		old.Version = 2
		w.ExpectEqual(w.SubmitAndWait(old, 4*time.Second), "NONE")
		c.owned[0] = 8
		c.commit() // a later local commit
		w.ExpectEqual(w.SubmitAndWait(old, 4*time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, false) })
		c.send(&kmsg.LeaveGroupRequest{Version: 3, Group: "g", Members: []kmsg.LeaveGroupRequestMember{{MemberID: c.memberID}}})
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "8")
	})
}

// If a commit is resubmitted to another sidecar because this one was paused, the original must not arrive later, during
// the client's next transaction.
func TestCommitIsNotRelayedOnceAnotherSidecarMayBeActive(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		before := w.Upstream.Count("relayed")
		synctest.Wait()
		w.Log.HoldBarriers = true // no read barrier completes
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 4))
		synctest.Sleep(time.Second)
		late.Expect(t, "parked")
		w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
		late.Expect(t, coordinator.ErrInactive.Error())
		if got := w.Upstream.Count("relayed"); got != before {
			t.Errorf("%d requests were relayed", got-before)
		}
	})
}

// Kafka rejects transactional offset commits with an empty group id
// (GroupCoordinatorService.commitTransactionalOffsets).
func TestTransactionWithoutGroupIsRefused(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		nobody := coordinatortest.TxnCommit(1, 0, 8)
		nobody.Group = ""
		w.ExpectEqual(w.SubmitAndWait(nobody, time.Second), "INVALID_GROUP_ID")
	})
}

func TestBogusGroupNamesLeaveNoState(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		for i := range 10 {
			made := coordinatortest.TxnCommit(1, 7, 8) // the producer does not exist either
			made.Group = fmt.Sprint("group-", i)
			w.ExpectEqual(w.SubmitAndWait(made, time.Second), "INVALID_PRODUCER_EPOCH")
		}
		w.ReplayLog(func(s *group.State) {
			if n := len(slices.Collect(s.Names(group.OwnerRecord))); n != 0 {
				t.Errorf("%d groups are known", n)
			}
		})
	})
}

// Otherwise one commit would make it look as if no sidecar were running.
func TestSidecarsOwnGroupCannotBeMigrated(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		own := coordinatortest.TxnCommit(1, 0, 8)
		own.Group = w.Mirror.OwnGroup()
		w.ExpectEqual(w.SubmitAndWait(own, time.Second), "UNSUPPORTED_FOR_MESSAGE_FORMAT")
		to := "upstream"
		move := kmsg.NewPtrIncrementalAlterConfigsRequest()
		move.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: 32,
			ResourceName: own.Group,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: command.HomeConfig, Value: &to}},
		}}
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		w.ExpectEqual(errorName(asker.send(move).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode), "INVALID_REQUEST")
		time.Sleep(time.Minute)
		if trace, err := w.Mirror.Marker(t.Context()); err != nil || !trace.Active {
			t.Errorf("the upstream says %+v, %v", trace, err)
		}
	})
}

// The missing ACL may only be noticed after the members have been evicted.
func TestGroupDeniedUpstreamContinuesLocally(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		time.Sleep(5 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": 2 * time.Second} })
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, func(req kmsg.Request) bool { return kmsg.NameForKey(req.Key()) == "JoinGroup" })
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		time.Sleep(500 * time.Millisecond) // the claim is being made, so the next commit cannot be written
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, 0, 8), 5*time.Second), "GROUP_AUTHORIZATION_FAILED")
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), 5*time.Second), "NONE generation 1")
	})
}

// librdkafka never repeats a fetch after an authorization error, so the member would read nothing even after the grant.
func TestMembersFetchIsRetriableWhileTheGroupACLIsMissing(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(joinOrders(), 5*time.Second), "NONE generation 1")
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 8), 5*time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.Upstream.Reject("g", kerr.GroupAuthorizationFailed.Code, anyRequest)
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes = map[string]int16{"relayed": kerr.GroupAuthorizationFailed.Code} })
		all := fetch().(*kmsg.OffsetFetchRequest)
		all.Groups[0].Topics = nil
		for range 2 { // before and after the sidecar has noticed
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "COORDINATOR_LOAD_IN_PROGRESS")
			w.ExpectEqual(w.SubmitAndWait(all, time.Second), "GROUP_AUTHORIZATION_FAILED") // a tool's
			time.Sleep(2 * time.Second)
			w.Failover()
			time.Sleep(2 * time.Second)
		}
		w.Upstream.WithLock(func() { w.Upstream.ErrorFor, w.Upstream.ErrorCodes = nil, nil })
		time.Sleep(time.Second)
		w.ExpectEqual(w.SubmitAndWait(fetch(), 5*time.Second), "8")
	})
}

// A commit that reaches the upstream just after the group's offsets were imported would be lost.
func TestCommitDuringMigrationIsRetried(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		w.Upstream.WithLock(func() {
			w.Upstream.Txns.End(1, epoch, true)
			w.Upstream.RequestDelay = map[string]time.Duration{"relayed": 4 * time.Second}
			w.Upstream.ResponseDelay = func(req kmsg.Request) time.Duration {
				if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok && fetch.RequireStable {
					return 4500 * time.Millisecond
				}
				return 0
			}
		})
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 8))
		synctest.Wait() // it must be on its way before the adoption starts, which would hold it back
		f.requestOwner("here", false)
		synctest.Sleep(4100 * time.Millisecond)
		late.Expect(t, "parked") // it has reached the upstream, but only after the import
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay, w.Upstream.ResponseDelay = nil, nil })
		for late.String() == "parked" {
			synctest.Sleep(10 * time.Millisecond)
		}
		late.Expect(t, "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "8")
	})
}

// A client's sidecar may stop, and the client continue through another, while its earlier requests are still in flight.
func TestProducerCommitsArriveInOrder(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 3), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed": time.Second} })
		first := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 4))
		synctest.Wait()
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = nil })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 4), 3*time.Second), "NONE") // again
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 9), 3*time.Second), "NONE") // in the next transaction
		time.Sleep(time.Second)
		first.Expect(t, "NONE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "9")
	})
}

// Clients query many groups at once. Their coordinators are different brokers, one of which may not respond.
func TestUpstreamGroupsAreQueriedConcurrently(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		describe, all := kmsg.NewPtrDescribeGroupsRequest(), kmsg.NewPtrShareGroupDescribeRequest()
		describe.Version, describe.Groups, all.Version = 5, []string{"g"}, 1
		for i := range 10 {
			one := coordinatortest.TxnCommit(1, 0, 8)
			one.Group = fmt.Sprint("group-", i)
			w.ExpectEqual(w.SubmitAndWait(one, time.Second), "NONE")
			describe.Groups, all.GroupIDs = append(describe.Groups, one.Group), append(all.GroupIDs, one.Group)
		}
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed": 3 * time.Second} })
		asker := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		began := time.Now()
		if n := len(asker.send(describe).(*kmsg.DescribeGroupsResponse).Groups); n != 11 {
			t.Errorf("%d groups are described", n)
		}
		if n := len(asker.send(all).(*kmsg.ShareGroupDescribeResponse).Groups); n != 10 {
			t.Errorf("%d groups are described", n)
		}
		if took := time.Since(began); took > 7*time.Second {
			t.Errorf("it took %v", took)
		}
	})
}

// Direct consumers may have used the group while no sidecar ran, and the first request may require a migration.
func TestDirectProgressSurvivesImmediateMigration(t *testing.T) {
	for _, asks := range []string{"a transaction", "an operator"} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
			time.Sleep(10 * time.Second)
			w.Crash(time.Hour, func() { w.Upstream.MustRequest(t, commit("orders", 50)) })
			if asks == "an operator" {
				(&fleet{sidecar: w, kind: classicKinds[0]}).migrate("upstream")
			} else {
				w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, 0, 60), 5*time.Second), "NONE")
			}
			w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "50")
		})
	}
}

func TestMissingTopicACLOfATransactionNamesTheTopic(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["relayed"] = kerr.TopicAuthorizationFailed.Code })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, 0, 8), 5*time.Second), "TOPIC_AUTHORIZATION_FAILED")
		w.expectExplanation("grant READ on the topic orders")
	})
}

func TestTransactionalIDIsSafeToDisplay(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.TransactionDenied("g", group.Client{}, "a\x1b[2Jb", kerr.TransactionalIDAuthorizationFailed.Code)
		if all := w.Refusals("g"); len(all) != 1 || !strings.HasSuffix(all[0].Hint, "a?[2Jb") {
			t.Errorf("%+v", all)
		}
	})
}

// By then the client has been told to retry, and may have abandoned the transaction.
func TestCommitDoesNotArriveAfterItsDeadline(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		epoch := int16(0)
		w.Upstream.WithLock(func() {
			epoch = w.Upstream.Txns.Begin(1)
			w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 4 * time.Second, "relayed": 2 * time.Second}
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		late := w.Session(100).Submit(coordinatortest.TxnCommit(1, epoch, 8)) // it waits for the earlier commit, and is then delayed
		time.Sleep(coordinatortest.CommitTimeout + 100*time.Millisecond)
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, false) })
		time.Sleep(5 * time.Second)
		late.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.WithLock(func() {
			w.Upstream.Txns.End(1, epoch, true) // the next one
			w.Upstream.RequestDelay = nil
		})
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

// The group was imported earlier, when nothing was pending.
func TestAdoptedGroupWaitsForTransaction(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		f := &fleet{sidecar: w, kind: classicKinds[0]}
		w.Upstream.MustRequest(t, commit("orders", 7))
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 8), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		f.migrate("upstream")
		commits := w.BeginTransaction()
		f.migrate("here")
		w.ExpectEqual(w.FetchStable(), "UNSTABLE_OFFSET_COMMIT")
		commits(20)
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "20")
	})
}

// Spring Kafka commits its starting position when it gets its partitions. The placeholder may be slow to start joining.
func TestFirstTransactionAfterPlainCommitWaitsOnlyForTheClaim(t *testing.T) {
	for _, delay := range []time.Duration{0, 300 * time.Millisecond} {
		withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
			w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"JoinGroup": delay} })
			f, epoch := &fleet{sidecar: w, kind: classicKinds[0]}, int16(0)
			c := &fleetMember{fleet: f, name: "a", session: w.Session(100), owned: map[int32]int64{}}
			for _, ok := c.join(); !ok; _, ok = c.join() {
			}
			time.Sleep(100 * time.Millisecond)
			c.owned[0] = 7
			c.commit()
			w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 9), 2*delay+3200*time.Millisecond), "NONE") // it joins twice
			w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
			time.Sleep(time.Minute)
			w.ExpectUpstreamOffset(9)
		})
	}
}

// The proxy's deadline started while the commit was still waiting for an active sidecar.
func TestCommitIsNotRelayedAfterTheProxyHasFailedIt(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		epoch := int16(0)
		w.Upstream.WithLock(func() {
			epoch = w.Upstream.Txns.Begin(1)
			w.Upstream.RequestDelay = map[string]time.Duration{"OffsetCommit": 3 * time.Second}
		})
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		late := &coordinatortest.Result{} // it waits for the earlier commit
		w.Submit(&coordinator.Request{Body: coordinatortest.TxnCommit(1, epoch, 8), Client: w.Session(100).Client,
			Term: w.Term(), Deadline: time.Now().Add(time.Second), Done: late.Done})
		time.Sleep(6 * time.Second)
		late.Expect(t, "COORDINATOR_NOT_AVAILABLE")
		w.Upstream.WithLock(func() { w.Upstream.Txns.End(1, epoch, true) })
		w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "7")
	})
}

// The original waits behind another request of its connection, which the client has given up.
func TestRetriedCommitDoesNotOvertakeTheOriginal(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		epoch := int16(0)
		w.Upstream.WithLock(func() { epoch = w.Upstream.Txns.Begin(1) })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.TxnCommit(1, epoch, 2), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"relayed OffsetFetch": 2 * time.Second} })
		abandoned := w.Session(100)
		abandoned.Submit(fetch())
		original := abandoned.Submit(coordinatortest.TxnCommit(1, epoch, 3))
		retry := w.Session(101).Submit(coordinatortest.TxnCommit(1, epoch, 3))
		time.Sleep(time.Second)
		retry.Expect(t, "parked")
		time.Sleep(2 * time.Second)
		original.Expect(t, "NONE")
		retry.Expect(t, "NONE")
	})
}

// Java producers up to 2.0 exit on COORDINATOR_LOAD_IN_PROGRESS, so Kafka does not send it to them (KAFKA-7296).
func TestOldProducerIsNotToldThatTheCoordinatorIsLoading(t *testing.T) {
	withConfig(t, coordinatortest.Mirroring, rejectDirect, func(w *sidecar) {
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 1), time.Second), "NONE")
		time.Sleep(10 * time.Second)
		w.Upstream.WithLock(func() { w.Upstream.ErrorCodes["relayed"] = kerr.CoordinatorLoadInProgress.Code })
		for version, want := range map[int16]string{1: "COORDINATOR_NOT_AVAILABLE", 2: "COORDINATOR_LOAD_IN_PROGRESS"} {
			req := coordinatortest.TxnCommit(1, 0, 2)
			req.Version = version
			w.ExpectEqual(w.SubmitAndWait(req, time.Second), want)
		}
	})
}
