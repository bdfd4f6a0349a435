package group

import (
	"slices"
	"testing"
	"time"
)

// While no sidecar was active others may have used any group. That holds from the record on, whichever groups have their marks by
// then, and also for the next activation if the first one ended in between.
func TestADoubtedGroupCountsAsUnguardedBeforeItHasItsMark(t *testing.T) {
	begin := func() *State {
		s := NewState(DefaultConfig())
		s.SetMirrored(func(id string) bool { return id != "private" })
		return s
	}
	s, now := begin(), time.UnixMilli(1e12)
	newest := map[string]Record{}
	keep := func(e Effects) {
		for _, r := range e.Records {
			newest[string(r.Key)] = r
		}
	}
	at := func(offset int64) []ImportedOffset {
		return []ImportedOffset{{Topic: "orders", Offset: offset, LeaderEpoch: -1}}
	}
	ids := []string{"marked", "used", "waiting", "private"}
	for _, id := range ids {
		keep(s.Import(now, id, "kafka", true, at(5)))
	}
	unguarded := func() (all []string) {
		for _, id := range ids {
			if s.Unguarded(id) == s.IsImported(id, "kafka") {
				t.Errorf("%s is both, or neither", id)
			}
			if s.Unguarded(id) {
				all = append(all, id)
			}
		}
		return all
	}
	is := func(when string, want ...string) {
		t.Helper()
		if got := unguarded(); !slices.Equal(got, want) {
			t.Errorf("%s: unguarded are %v, want %v", when, got, want)
		}
	}
	is("at first")
	now = now.Add(time.Hour)
	doubt := s.Doubt(now)
	keep(doubt)
	is("after a time without sidecars", "marked", "used", "waiting")
	keep(s.Unguard(now, []string{"marked", "private"}))
	keep(s.Import(now, "used", "kafka", true, at(9)))
	is("after some have their marks, or were used", "marked", "waiting")
	if own, _ := decodeOffset(s.Record(appendOffsetKey(nil, "used", "orders", 0))); own.offset != 9 {
		t.Errorf("the group goes on from %d, and others had read up to 9", own.offset)
	}

	s = begin() // another sidecar goes on
	for _, r := range newest {
		s.Apply(r)
	}
	is("after a failover", ids[:3]...)
	keep(s.Unguard(now, ids))
	keep(s.Undoubt(now))
	if s.Doubts() || len(s.Undoubt(now).Records) > 0 {
		t.Error("the doubt has not ended")
	}
	is("after all have their marks", ids[:3]...)
	for _, r := range doubt.Previous { // it is undone
		s.Apply(r)
	}
	if s.Doubts() {
		t.Errorf("an undone doubt has left %x", s.doubt.record)
	}
}
