package router_test

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var laterControl = []byte("\x00\x63 a format of the future")

// rollBack pauses the group, and then restarts the sidecar as if a later version had written that pause.
func rollBack(w *sidecar, beforeStart func()) {
	w.ExpectEqual(w.SubmitAndWait(commit("orders", 5), time.Second), "NONE")
	time.Sleep(time.Minute)
	expectCommand(w, group.PauseAction, "NONE", "")
	time.Sleep(5 * time.Second)

	term := w.Term()
	w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	w.Log.Mutex.Lock()
	isControl := func(r replicate.Record) bool {
		return group.RecordKind(binary.BigEndian.Uint16(r.Key)) == group.ControlRecord
	}
	rewritten := w.Log.History[slices.IndexFunc(w.Log.History, isControl)]
	rewritten.Value = laterControl
	w.Log.History = append(w.Log.History, rewritten)
	w.Log.Mutex.Unlock()

	w.Log.Deliver(replicate.Event{Kind: replicate.Applied, Term: term, Records: []replicate.Record{rewritten}})
	beforeStart()
	w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
}

// expectUnreadable checks whether the record is still stored, and whether both reports say so.
func expectUnreadable(w *sidecar, want bool) {
	w.T.Helper()
	w.ReplayLog(func(s *group.State) {
		if value := s.Lookup(group.ControlRecord, "g"); bytes.Equal(value, laterControl) != want {
			w.T.Errorf("the control record is %q", value)
		}
	})
	for _, report := range []any{w.Report(), w.ReportAll()} {
		if text, _ := json.Marshal(report); strings.Contains(string(text), `"unreadable_control":true`) != want {
			w.T.Errorf("want an unreadable record: %v, got %s", want, text)
		}
	}
}

func TestPauseOfALaterVersionOutlastsARollback(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		rollBack(w, func() {})
		for range 2 {
			time.Sleep(2 * time.Minute)
			expectPaused(w, true)
			expectCopy(w, 0, true)
			expectUnreadable(w, true)
			w.StartFailover()
		}

		// An operator can still end it.
		time.Sleep(10 * time.Second)
		expectCommand(w, group.ResumeAction, "NONE", "")
		w.Failover()
		expectPaused(w, false)
		expectCopy(w, 0, false)
		expectUnreadable(w, false)
	})
}

func TestJoinAfterARollbackWaitsForTheCopyOfThePause(t *testing.T) {
	const readTime = 300 * time.Millisecond
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		// A group that has never had a member would be read before its first join anyway.
		member := &fleetMember{fleet: &fleet{sidecar: w}, session: w.Session(200)}
		joined := member.send(joinOrders()).(*kmsg.JoinGroupResponse)
		member.send(&kmsg.SyncGroupRequest{Group: "g", MemberID: joined.MemberID, Generation: joined.Generation})
		member.send(&kmsg.LeaveGroupRequest{Group: "g", MemberID: joined.MemberID})
		time.Sleep(time.Minute)

		rollBack(w, func() {
			w.Upstream.WithLock(func() { w.Upstream.RequestDelay = map[string]time.Duration{"OffsetFetch": readTime} })
		})
		began := time.Now()
		got := w.SubmitAndWait(joinOrders(), 5*time.Second)
		if took := time.Since(began); got == "parked" || took < readTime {
			t.Errorf("after %v, the join has the result %s, want a response once the copy has been read", took, got)
		}
		expectPaused(w, true)
	})
}

func TestControlOfALaterVersionIsKeptWithoutAReadableCopy(t *testing.T) {
	const laterCopy = `{"halts":["orders"]}`
	for name, modes := range map[string]ownership.Modes{"mirror": coordinatortest.Mirroring, "import": coordinatortest.Importing} {
		t.Run(name, func(t *testing.T) {
			withSidecar(t, modes, func(w *sidecar) {
				rollBack(w, func() { savePauses(w, laterCopy) })
				time.Sleep(2 * time.Minute)
				w.ExpectEqual(w.SubmitAndWait(commit("orders", 6), time.Second), "NONE")
				expectUnreadable(w, true)
				w.ExpectEqual(upstreamPauses(w), laterCopy)

				// A new pause must survive a failover, so it replaces the record.
				time.Sleep(time.Minute)
				expectCommand(w, group.PauseAction, "NONE", "")
				w.Failover()
				expectPaused(w, true)
				expectUnreadable(w, false)
			})
		})
	}
}
