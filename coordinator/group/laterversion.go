package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// After a rollback, a record can have a format that only a later version reads. It must not count as empty.

// HasUnreadableControl reports whether a later version has written a group's control record. The record is kept for
// that version until an operator's command replaces it. Meanwhile, the group has only the pauses and the limit in its
// upstream copy, which are not stored, so each activation imports them again.
func (s *State) HasUnreadableControl(id string) bool {
	value := s.Lookup(ControlRecord, id)
	return value != nil && !hasVersion(value, plainJSON, deflatedJSON)
}

// putControl writes or deletes a group's control record, unless that is unreadable.
func (s *State) putControl(id string, value []byte) {
	if !s.HasUnreadableControl(id) {
		Editor{s}.Put(ControlRecord, id, value)
	}
}

// dropUnreadableControl lets an operator's command be stored.
func (s *State) dropUnreadableControl(id string) {
	if s.HasUnreadableControl(id) {
		Editor{s}.Put(ControlRecord, id, nil)
	}
}

// noteUnreadableSpans makes a group's releases incomplete if it has spans of a later version. It runs at the start of an
// activation, before an assignment can replace those spans.
func (s *State) noteUnreadableSpans() {
	for _, id := range slices.Sorted(maps.Keys(s.spans)) {
		for _, value := range s.spans[id] {
			if !hasVersion(value, spansVersion) {
				s.noteUnseenCommits(id)
			}
		}
	}
}

func hasVersion(value []byte, known ...int16) bool {
	r := kbin.Reader{Src: value}
	return slices.Contains(known, r.Int16())
}
