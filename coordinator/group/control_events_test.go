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
