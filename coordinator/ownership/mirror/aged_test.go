package mirror_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/command"
	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lookup"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

// deploy replaces the active sidecar by one that knows only the replicated records.
func (w *sidecar) deploy() {
	term := w.Term()
	w.Log.Deliver(replicate.Event{Kind: replicate.Inactive, Term: term})
	w.Log.Mutex.Lock()
	w.Log.Stored = slices.Clone(w.Log.History)
	w.Log.Mutex.Unlock()
	w.Log.Deliver(replicate.Event{Kind: replicate.Reset})
	w.Log.Deliver(replicate.Event{Kind: replicate.Active, Term: term + 1})
	time.Sleep(time.Minute)
}

// expectOnBothSides checks how many of a group's partitions have an offset, in the sidecars and upstream.
func (w *sidecar) expectOnBothSides(id string, offset int64, partitions int) {
	w.T.Helper()
	upstream, err := lookup.FetchOffsets(w.T.Context(), w.Upstream, id)
	if err != nil {
		w.T.Fatal(err)
	}
	var local []group.Offset
	w.ReplayLog(func(s *group.State) { local = slices.Collect(s.Offsets(id, w.Topics)) })

	for side, offsets := range map[string][]group.Offset{"upstream": upstream, "locally": local} {
		matching := slices.DeleteFunc(offsets, func(o group.Offset) bool { return o.Offset != offset })
		if len(matching) != partitions {
			w.T.Fatalf("group %s has the offset %d in %d partitions %s, want %d", id, offset, len(matching), side, partitions)
		}
	}
}

// Each day, a job commits more partitions than fit into one base record, one read or one write. It then goes idle, is
// refreshed, and gets a new sidecar. Another group is not used again, and keeps its offset for a week.
func TestWideGroupSurvivesDailyDeploys(t *testing.T) {
	t.Parallel()
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		const partitions = 2100
		w.UseWideTopics(partitions)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.CommitWide("unused", 1, 7), time.Minute), "NONE")

		for day := range tier.Size[int64](1, 2, 9) {
			w.ExpectEqual(w.SubmitAndWait(coordinatortest.CommitWide("g", partitions, day), time.Minute), "NONE")
			w.deploy()
			w.expectOnBothSides("g", day, partitions)

			time.Sleep(tier.Size(3*time.Hour, 3*time.Hour, 27*time.Hour))
			w.deploy()
			w.expectOnBothSides("g", day, partitions)
			if day < 6 {
				w.expectOnBothSides("unused", 7, 1)
			}
		}
	})
}

// Regular pauses push old events out of their record, but not the last seek, here one of many partitions.
func TestLastSeekSurvivesManyPausesAndADeploy(t *testing.T) {
	t.Parallel()
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		const partitions, pauses = 100, 60
		w.UseWideTopics(partitions)
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.CommitWide("g", partitions, 9), time.Minute), "NONE")
		time.Sleep(time.Minute)

		session := w.Session(200)
		run := func(action group.Action, targets ...group.Target) {
			cmd := &group.Command{ID: fmt.Sprint(time.Now().Unix()), Action: action, Targets: targets}
			session.Submit(command.ControlRequest("g", cmd, false))
			synctest.Sleep(time.Minute)
		}
		var targets []group.Target
		for index := range int32(partitions) {
			targets = append(targets, group.Target{Topic: "orders", Partition: index, Offset: 3})
		}
		run(group.SeekAction, targets...)
		for range pauses {
			run(group.PauseAction, group.Target{Partition: group.AllPartitions})
			run(group.ResumeAction, group.Target{Partition: group.AllPartitions})
		}
		w.deploy()

		w.expectOnBothSides("g", 3, partitions)
		var events []group.Event
		w.ReplayLog(func(s *group.State) { events = group.DecodeEvents(s.Lookup(group.EventsRecord, "g")) })
		if len(events) != 100 || len(events[0].Moves) != partitions {
			t.Errorf("got %d events, want 100 that start with the seek: %.300v", len(events), fmt.Sprint(events))
		}
	})
}
