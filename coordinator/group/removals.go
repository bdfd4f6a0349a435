package group

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"
)

// A Removal identifies a member that a sidecar is removing from an upstream group. It is recorded while the LeaveGroup
// request is in flight, so that the next active sidecar knows that the request may still arrive.
type Removal [32]byte

// Removals returns the removals that are recorded.
func (s *State) Removals() []Removal { return slices.Collect(maps.Keys(s.removals)) }

// RecordRemovals records those of the removals that have no record yet.
func (s *State) RecordRemovals(now time.Time, removals []Removal) Effects {
	s.begin(now)
	for _, r := range removals {
		if s.removals[r] == nil {
			s.put(privatePartition, r.key(), binary.BigEndian.AppendUint16(nil, uint16(removalVersion)))
		}
	}
	return s.finish()
}

// DeleteRemovals deletes the records of the removals for which finished returns true.
func (s *State) DeleteRemovals(now time.Time, finished func(Removal) bool) Effects {
	s.begin(now)
	for _, r := range s.Removals() {
		if finished(r) {
			s.put(privatePartition, r.key(), nil)
		}
	}
	return s.finish()
}

func (r Removal) key() []byte {
	return append(binary.BigEndian.AppendUint16(nil, uint16(keyRemoval)), r[:]...)
}
