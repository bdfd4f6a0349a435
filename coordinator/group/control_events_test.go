package group

import (
	"strings"
	"testing"
	"time"
)

func TestOverwriteFitsARecordAndIsNotRepeated(t *testing.T) {
	s, now := NewState(DefaultConfig()), time.UnixMilli(1e12)
	var moves []Move
	for i := range int32(20_000) {
		moves = append(moves, NewMove(Offset{Partition: Partition{strings.Repeat("t", 100), i}, Offset: 40}, 110, now))
	}
	overwrite := func(at time.Time) (isNew bool) {
		s.Edit(at, func(e Editor) { isNew = e.Overwrite("g", moves) })
		return isNew
	}
	if !overwrite(now) || overwrite(now.Add(time.Minute)) || !overwrite(now.Add(OverwriteShownFor)) {
		t.Error("want the same overwrite to be recorded once a day")
	}
	value := s.Lookup(EventsRecord, "g")
	if events := DecodeEvents(value); len(value) > maxRecordBytes || len(events) != 1 || len(events[0].Moves) < 3000 {
		t.Errorf("the record has %d bytes and %d events", len(value), len(events))
	}
}

func TestLargeSeekLeavesSpaceForLaterEvents(t *testing.T) {
	now := time.UnixMilli(1e12)
	events := []Event{{ID: "seek", At: now, Moves: make([]Move, 10_000)}, {ID: "pause", At: now}, {ID: "resume", At: now}}
	if kept := trimEvents(events, now); len(kept) != 3 {
		t.Errorf("%d of 3 events are kept", len(kept))
	}
}
