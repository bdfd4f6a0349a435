package coordinator

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestUnreplicatedConfigIsNotAcknowledged(t *testing.T) {
	withReplicas(t, 2, func(l *ledger) {
		a, b := l.replicas[0], l.replicas[1]
		altered := newSession(a.c, 1).Submit(altering("g " + sessionConfig + "=50000"))
		a.mustAppend()
		altered.Expect(t, "parked")
		l.failover(b, 0)
		altered.Expect(t, ErrInactive.Error())
	})
}

// The configuration changes to --upstream-offsets off in the middle of a migration.
func TestAbandonedMigration(t *testing.T) {
	for home := ownership.Returning; home <= ownership.Claiming; home++ {
		withMirror(t, always, func(w *mirrored) {
			w.ExpectEqual(w.SubmitAndWait(commit("orders", 70), time.Second), "NONE")
			w.StopMirror()
			<-w.MirrorDone
			w.onLoop(func() {
				w.applyEffects(time.Now(), 0, putOwner(w.state, "g", ownership.Owner{Phase: home, Reason: ownership.StreamsProtocol}))
			})
			synctest.Wait()
			w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: 1})
			w.onLoop(func() {
				state := w.state
				w.RelayTo(w.Upstream)
				w.state, w.ownership = state, ownership.New(w.ownershipConfig, state)
			})
			w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
			if home < ownership.Vacating {
				w.ExpectEqual(w.SubmitAndWait(streamsBeat(), time.Second), "GROUP_ID_NOT_FOUND")
				w.ExpectEqual(w.SubmitAndWait(fetch(), time.Second), "70")
				return
			}
			w.ExpectEqual(w.SubmitAndWait(streamsBeat(), time.Second), "NONE")
			w.ExpectEqual(w.SubmitAndWait(joinOrders(), time.Second), "INCONSISTENT_GROUP_PROTOCOL generation -1")
		})
	}
}

func TestBrokenInvariantEndsOnlyTheActivation(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.onLoop(func() { *w.state = group.State{} })
		cause := newSession(w.Coordinator, 100).Submit(shareBeat())
		time.Sleep(time.Second)
		cause.Expect(t, "UNKNOWN_SERVER_ERROR")
		w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: 2})
		w.ExpectEqual(w.SubmitAndWait(shareBeat(), time.Second), "NONE")
	})
}

// A migration must be recorded first, so it waits for free disk space.
func TestGroupsDoNotMigrateWhileDiskIsFull(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		w.ExpectEqual(w.SubmitAndWait(shareBeat(), time.Second), "NONE")
		w.Upstream.WithLock(func() { w.Upstream.OtherType = ownership.UpstreamGroup{} }) // and its id is free
		w.Log.DiskFull.Store(true)
		time.Sleep(diskCheckInterval)
		written := func() int {
			w.Log.Mutex.Lock()
			defer w.Log.Mutex.Unlock()
			return len(w.Log.History)
		}
		before := written()
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "COORDINATOR_NOT_AVAILABLE")
		unused := transactional(1, 0, 8)
		unused.Group = "h"
		w.ExpectEqual(w.SubmitAndWait(unused, time.Second), "NONE")
		if n := written() - before; n != 0 {
			t.Errorf("%d records were written", n)
		}
		w.Log.DiskFull.Store(false)
		time.Sleep(diskFullHoldTime + diskCheckInterval)
		w.ExpectEqual(w.SubmitAndWait(commit("orders", 7), time.Second), "NONE")
		w.ExpectEqual(w.SubmitAndWait(unused, time.Second), "NONE")
		w.readState(func(s *group.State) {
			if ownership.StoredOwner(s, "h").Phase != ownership.Upstream {
				t.Error("its home is not known")
			}
		})
	})
}

// A client can invent any number of group names.
func TestRefusedTransactionsDoNotFloodLog(t *testing.T) {
	withMirror(t, ownership.Modes{Other: ownership.Off}, func(w *mirrored) {
		for range 2 {
			for i := range 2 * report.MaxRefusalLogLines {
				w.AllowsTransactions(fmt.Sprint("group-", i), group.Client{})
			}
		}
		if n := strings.Count(w.LogOutput.String(), "cannot be committed in transactions"); n != report.MaxRefusalLogLines {
			t.Errorf("the log has %d lines of it", n)
		}
		time.Sleep(report.RefusalLogInterval)
		w.AllowsTransactions("another", group.Client{})
		if len(w.Refusals("another")) != 1 || !strings.Contains(w.LogOutput.String(), "group=another") {
			t.Error("nobody is told why")
		}
	})
}

// Removing the members takes a record, but they must stop reading even if none can be written.
func TestMembersStopWhenOthersHaveTheGroupAndTheDiskIsFull(t *testing.T) {
	withMirror(t, always, func(w *mirrored) {
		join := joinOrders()
		join.SessionTimeoutMillis = 600_000
		result := w.Session(100).Submit(join)
		synctest.Sleep(time.Second)
		joined := result.Response.(*kmsg.JoinGroupResponse)
		sync := &kmsg.SyncGroupRequest{Version: 3, Group: "g", MemberID: joined.MemberID, Generation: joined.Generation}
		w.ExpectEqual(w.SubmitAndWait(sync, time.Second), "NONE")
		beat := &kmsg.HeartbeatRequest{Version: 3, Group: "g", MemberID: joined.MemberID, Generation: joined.Generation}
		time.Sleep(4 * time.Second)
		w.ExpectEqual(w.SubmitAndWait(beat, time.Second), "NONE")

		w.Log.DiskFull.Store(true)
		w.loseUpstreamGroups()
		w.Upstream.JoinDirectly(t, "")
		time.Sleep(ownership.ClaimSession / 3)
		w.ExpectEqual(w.SubmitAndWait(beat, time.Second), "UNKNOWN_MEMBER_ID")
	})
}
