package group

import (
	"encoding/binary"
	"time"
)

// While no sidecar was active, others may have used any group at the upstream. One record says so of all groups at once, as there
// may be very many. Then each gets a mark of its own, a few at a time, and the record goes. Versions that do not know it go by the
// marks alone.

// doubt is that record, with what it does not concern any more.
type doubt struct {
	record []byte
	since  int64               // Unix ms; 0: there is none
	over   map[string]struct{} // groups taken over anew since, in this activation
}

// swap is State.swap for the record.
func (d *doubt) swap(value []byte) (previous []byte) {
	previous, d.record, d.since, d.over = d.record, value, 0, nil
	if r := (reader{b: value}); r.int16() == doubtVersion {
		d.since = r.int64()
	}
	return previous
}

// settle notes that a group was taken over anew.
func (d *doubt) settle(id string) {
	if d.over == nil {
		d.over = map[string]struct{}{}
	}
	d.over[id] = struct{}{}
}

func doubtKey() []byte { return binary.BigEndian.AppendUint16(nil, uint16(keyDoubt)) }

// Doubt notes that others may have used all groups at the upstream: for a while no active sidecar kept them out.
func (s *State) Doubt(now time.Time) Effects {
	s.begin(now)
	value := binary.BigEndian.AppendUint16(make([]byte, 0, 10), uint16(doubtVersion))
	s.put(privatePartition, doubtKey(), binary.BigEndian.AppendUint64(value, uint64(now.UnixMilli())))
	return s.finish()
}

// Doubts says whether some groups may have yet to get their marks.
func (s *State) Doubts() bool { return s.doubt.record != nil }

// IsDoubted says whether a group has yet to get its mark.
func (s *State) IsDoubted(id string) bool {
	g := s.groups[id]
	if g == nil {
		return false
	}
	m, found := decodeMark(g.importRecord)
	return found && s.doubts(g, m)
}

// doubts says that the group's own mark is from before.
func (s *State) doubts(g *group, m mark) bool {
	if s.doubt.since == 0 || m.taken < 0 || !g.exists() || s.isMirrored == nil || !s.isMirrored(g.id) {
		return false
	}
	_, over := s.doubt.over[g.id]
	return !over
}

// Unguard gives doubted groups their marks.
func (s *State) Unguard(now time.Time, ids []string) Effects {
	s.begin(now)
	s.reserveRecords(len(ids))
	for _, id := range ids {
		if s.IsDoubted(id) {
			s.unguard(s.groups[id], time.UnixMilli(s.doubt.since))
		}
	}
	return s.finish()
}

// Undoubt notes that all groups have their marks.
func (s *State) Undoubt(now time.Time) Effects {
	s.begin(now)
	if s.Doubts() {
		s.put(privatePartition, doubtKey(), nil)
	}
	return s.finish()
}
