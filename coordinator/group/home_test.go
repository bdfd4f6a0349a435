package group

import (
	"bytes"
	"slices"
	"testing"
	"time"
)

// The end of an activation may interrupt an import, before or after some of its records are replicated. Undoing it
// leaves no trace, and repeating it has the same result.
func TestImportCanBeUndoneAndRepeated(t *testing.T) {
	now := time.UnixMilli(1e12)
	old := []ImportedOffset{{Topic: "a", Offset: 1}, {Topic: "a", Partition: 1, Offset: 2}, {Topic: "gone", Offset: 3}}
	newer := []ImportedOffset{{Topic: "a", Offset: 9}, {Topic: "b", Offset: 4, Metadata: "m"}}
	records := func(s *State) string {
		var all bytes.Buffer
		for _, topic := range []string{"a", "b", "gone"} {
			for p := range int32(2) {
				all.Write(s.Record(appendOffsetKey(nil, "g", topic, p)))
				all.WriteByte('|')
			}
		}
		all.Write(s.Record(groupKey(keyImported, "g")))
		return all.String() + s.Home("g").String()
	}
	s := NewState(DefaultConfig())
	s.Import(now, "g", "", true, old)
	s.Move(now, "g", Adopting)
	before := records(s)
	effects := s.TakeOver(now, "g", "", newer)
	after := records(s)
	if s.Home("g") != Here || s.Moved() || before == after {
		t.Errorf("the group's owner is %s", s.Home("g"))
	}
	for replicated := range len(effects.Records) + 1 {
		for _, r := range slices.Backward(effects.Previous[replicated:]) {
			s.Apply(r)
		}
		if replicated == 0 && records(s) != before {
			t.Error("undone it is not as before")
		}
		if replicated < len(effects.Records) && s.Home("g") != Adopting {
			t.Errorf("with %d of %d records the group's owner is %s", replicated, len(effects.Records), s.Home("g"))
		}
		if s.TakeOver(now, "g", "", newer); records(s) != after {
			t.Errorf("done again after %d records it is another group", replicated)
		}
	}
}
