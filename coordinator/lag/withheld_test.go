package lag

import (
	"fmt"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/health"
)

// expectStatus polls o, while records arrive in every partition, and checks the group's status after each poll.
func (w *scanHarness) expectStatus(t *testing.T, polls int, o group.Overview, want string) {
	t.Helper()
	for i := range polls {
		for p := range w.ends {
			w.ends[p] += 200
		}
		if w.poll(o); w.status() != want {
			t.Fatalf("after %d polls: %q, want %q", i+1, w.status(), want)
		}
	}
}

func withPauses(o group.Overview, pauses ...group.Pause) group.Overview {
	o.Pauses = pauses
	return o
}

var pauseAll = group.Pause{Partition: group.AllPartitions}

func TestTimeSpentPausedDoesNotCount(t *testing.T) {
	for members, want := range map[int][2]string{0: {"", "unread"}, 1: {"", "stalled"}} {
		w := newScanHarness(1, Config{BurrowStatus: true})
		w.poll(consumers(members, 5))
		w.expectStatus(t, 50, withPauses(consumers(0, 5), pauseAll), "paused")
		w.expectStatus(t, 9, consumers(members, 5), want[0])
		if verdict := w.shown.Groups[0].Topics[0].Verdict; verdict != health.VerdictOK {
			t.Errorf("Burrow's verdict is %d", verdict)
		}
		w.poll(consumers(members, 5))
		w.expectStatus(t, 1, consumers(members, 5), want[1])
	}
}

func TestPartlyPausedGroupCanStall(t *testing.T) {
	w, o := newScanHarness(2, Config{}), withPauses(consumers(1, 5, 5), group.Pause{Topic: "t", Partition: 1})
	w.expectStatus(t, 10, o, "paused")
	w.poll(o)
	w.expectStatus(t, 5, o, "stalled")
}

func TestGroupIsPausedOnlyWhileARuleApplies(t *testing.T) {
	w := newScanHarness(1, Config{})
	w.expectStatus(t, 2, withPauses(consumers(0), pauseAll), "paused")
	resumed := group.Pause{Topic: "t", Partition: group.AllPartitions, Resumed: true}
	w.expectStatus(t, 2, withPauses(consumers(1, 5), pauseAll, resumed), "")
}

func TestSeekingPartitionIsNotStalled(t *testing.T) {
	o := consumers(1, 5)
	o.Seeks = []group.Seek{{Target: group.Target{Topic: "t"}, Phase: group.Withheld}}
	newScanHarness(1, Config{}).expectStatus(t, 30, o, "moving")
}

func TestOwnersLostAtOneOffsetAreCounted(t *testing.T) {
	w := newScanHarness(1, Config{})
	restart := func(offset int64) []Stuck {
		o := consumers(1, offset)
		o.Members[0].ID, w.ends[0] = fmt.Sprint(w.seconds), w.ends[0]+200
		w.poll(o)
		return w.results.Latest().Stuck("g", after(w.seconds))
	}
	for range 3 {
		restart(5)
	}
	if stuck := restart(5); len(stuck) != 1 || stuck[0].LostOwners < 2 || stuck[0].Offset != 5 {
		t.Errorf("after 40s: %+v", stuck)
	}
	if stuck := restart(6); len(stuck) > 0 && stuck[0].LostOwners > 0 {
		t.Errorf("after a commit: %+v", stuck)
	}
}

func TestSecondStallAtOneOffsetIsRepeated(t *testing.T) {
	w := newScanHarness(1, Config{})
	for _, step := range []struct {
		member   string
		offset   int64
		polls    int
		repeated bool
	}{{"brief", 4, 3, false}, {"first", 5, 6, false}, {"second", 5, 2, true}, {"third", 5, 2, true}, {"third", 6, 6, false}} {
		for range step.polls {
			o := consumers(1, step.offset)
			o.Members[0].ID, w.ends[0] = step.member, w.ends[0]+200
			w.poll(o)
		}
		if stuck := w.results.Latest().Stuck("g", after(w.seconds)); len(stuck) != 1 || stuck[0].Repeated != step.repeated || stuck[0].OwnedSince.IsZero() {
			t.Errorf("%+v: got %+v", step, stuck)
		}
	}
}
