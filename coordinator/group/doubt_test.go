package group

import (
	"slices"
	"testing"
	"time"
)

// While no sidecar was active, direct clients may have used any group. One record marks all groups as stale, even before
// their own import states are updated, and also for the next activation if this one ends first.
func TestGroupIsUnguardedBeforeItsImportStateIsUpdated(t *testing.T) {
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
		t.Errorf("the group resumes from %d, but direct consumers had read up to 9", own.offset)
	}

	s = begin() // another sidecar becomes active
	for _, r := range newest {
		s.Apply(r)
	}
	is("after a failover", ids[:3]...)
	keep(s.Unguard(now, ids))
	keep(s.Undoubt(now))
	if s.Doubts() || len(s.Undoubt(now).Records) > 0 {
		t.Error("the groups are still marked as stale")
	}
	is("after all have their marks", ids[:3]...)
	for _, r := range doubt.Previous { // it is undone
		s.Apply(r)
	}
	if s.Doubts() {
		t.Errorf("undoing the stale marker left %x", s.doubt.record)
	}
}
