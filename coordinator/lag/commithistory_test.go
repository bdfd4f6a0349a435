package lag

import (
	"fmt"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

func TestAsOfReturnsOffsetsAtGivenTime(t *testing.T) {
	began := time.Now()
	at := func(minute int) time.Time { return began.Add(time.Duration(minute) * time.Minute) }
	past := &CommitHistory{Commits: []group.Commit{ // newest first
		{Topic: "t", Partition: 1, Offset: 90, At: at(9)},
		{Topic: "t", Partition: 2, Offset: 80, At: at(8)},
		{Topic: "t", Partition: 2, Offset: -1, At: at(6)},
		{Topic: "t", Partition: 1, Offset: 50, At: at(5)},
		{Topic: "s", Partition: 3, Offset: 30, At: at(3)},
		{Topic: "t", Partition: 2, Offset: 20, At: at(2)},
	}}
	text := func(all []group.Commit) (text string) {
		for _, c := range all {
			text += fmt.Sprintf("%s/%d:%d ", c.Topic, c.Partition, c.Offset)
		}
		return text
	}
	for minute, want := range map[int]string{
		1: "",
		2: "t/2:20 ",
		5: "s/3:30 t/1:50 t/2:20 ",
		7: "s/3:30 t/1:50 t/2:-1 ",
		9: "s/3:30 t/1:90 t/2:80 ",
	} {
		if got := text(past.AsOf(at(minute))); got != want {
			t.Errorf("minute %d: %s, want %s", minute, got, want)
		}
	}
	past.Filter(at(3), group.Target{Topic: "t", Partition: 2})
	if got := text(past.Commits); got != "t/2:80 t/2:-1 " {
		t.Error(got)
	}
}

// A member commits once more between the request for a seek and the write.
func TestSeekCanBeUndoneExactlyEvenIfItsCommitsWereThinnedOut(t *testing.T) {
	commit := func(second int, offset int64) group.Commit {
		return group.Commit{Topic: "t", Offset: offset, At: after(second), Metadata: fmt.Sprint("m", offset)}
	}
	seek := group.Event{Action: group.SeekAction, At: after(20), Moves: []group.Move{
		{Topic: "t", From: 120, To: 5, Written: after(23).UnixMilli()},
		{Topic: "t", Partition: 1, From: -1, To: 9, Written: after(23).UnixMilli()},
	}}
	for name, test := range map[string]struct {
		logged   []group.Commit
		commits  int
		metadata string
	}{
		"complete": {[]group.Commit{commit(60, 30), commit(23, 5), commit(21, 120), commit(1, 100)}, 6, "m120"},
		"thinned":  {[]group.Commit{commit(60, 30), commit(21, 110), commit(1, 100)}, 6, ""},
	} {
		past := &CommitHistory{Commits: test.logged}
		past.AddEvents([]group.Event{seek})
		for then, want := range map[time.Time]int64{after(19): 100, BeforeSeek(&seek): 120, after(23): 5, after(60): 30} {
			if known := past.AsOf(then); known[0].Offset != want {
				t.Errorf("%s: %d as of %v, want %d", name, known[0].Offset, then, want)
			}
		}
		known := past.AsOf(BeforeSeek(&seek))
		if len(past.Commits) != test.commits || known[0].Metadata != test.metadata || len(known) != 1 {
			t.Errorf("%s: %+v", name, past.Commits)
		}
	}
}

func TestFilterAppliesToEvents(t *testing.T) {
	past := &CommitHistory{}
	past.AddEvents([]group.Event{
		{ID: "old", At: after(1), Targets: []group.Target{{Partition: group.AllPartitions}}},
		{ID: "group", At: after(2), Targets: []group.Target{{Partition: group.AllPartitions}}},
		{ID: "other", At: after(3), Targets: []group.Target{{Topic: "u", Partition: group.AllPartitions}}},
		{ID: "seek", At: after(4), Moves: []group.Move{{Topic: "t"}, {Topic: "t", Partition: 1}}},
	})
	past.Filter(after(2), group.Target{Topic: "t", Partition: 1})
	if e := past.Events; len(e) != 2 || e[0].ID != "seek" || len(e[0].Moves) != 1 || e[1].ID != "group" {
		t.Errorf("%+v", e)
	}
}
