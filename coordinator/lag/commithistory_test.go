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
		1: "| s/3:-1 t/1:-1 t/2:-1 ",
		2: "t/2:20 | s/3:-1 t/1:-1 ",
		5: "s/3:30 t/1:50 t/2:20 | ",
		7: "s/3:30 t/1:50 t/2:-1 | ",
		9: "s/3:30 t/1:90 t/2:80 | ",
	} {
		known, unknown := past.AsOf(at(minute))
		if got := text(known) + "| " + text(unknown); got != want {
			t.Errorf("minute %d: %s, want %s", minute, got, want)
		}
	}
	past.Filter("t", 2, at(3))
	if got := text(past.Commits); got != "t/2:80 t/2:-1 " {
		t.Error(got)
	}
}
