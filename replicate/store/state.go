package store

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

const stateVersion = 1

// State describes how much of the raft log has been applied to the compacted log. It is included in snapshots.
type State struct {
	// Index and Term identify the last applied raft entry.
	Index, Term uint64
	// EntryTerm and NextSequence determine which entry is accepted next. They are the term of the last accepted entry
	// and the sequence number after it. An entry from a newer term is accepted if its sequence number is 1.
	EntryTerm, NextSequence uint64
	// Configuration is the encoded raft configuration as of Index. ConfigurationIndex is the index of its entry, or 0
	// if there is none.
	ConfigurationIndex uint64
	Configuration      []byte
	// Installed is the index of the last restored snapshot. The raft log may start above it.
	Installed uint64
	// Next maps each partition to its next offset.
	Next map[int32]int64
}

func (s State) clone() State {
	s.Next = maps.Clone(s.Next)
	if s.Next == nil {
		s.Next = map[int32]int64{}
	}
	return s
}

func (s *State) encode() []byte {
	b := []byte{stateVersion}
	for _, v := range []uint64{s.Index, s.Term, s.EntryTerm, s.NextSequence, s.ConfigurationIndex, s.Installed} {
		b = binary.AppendUvarint(b, v)
	}
	b = binary.AppendUvarint(b, uint64(len(s.Configuration)))
	b = append(b, s.Configuration...)
	b = binary.AppendUvarint(b, uint64(len(s.Next)))
	for _, p := range slices.Sorted(maps.Keys(s.Next)) {
		b = binary.AppendUvarint(b, uint64(uint32(p)))
		b = binary.AppendUvarint(b, uint64(s.Next[p]))
	}
	return b
}

func decodeState(b []byte) (State, error) {
	r := decode.Reader{Rest: b}
	if v := r.Byte(); v != stateVersion {
		return State{}, errors.New("applied state has an unknown version")
	}
	s := State{Next: map[int32]int64{}}
	for _, f := range []*uint64{&s.Index, &s.Term, &s.EntryTerm, &s.NextSequence, &s.ConfigurationIndex, &s.Installed} {
		*f = r.Uvarint()
	}
	s.Configuration = slices.Clone(r.Bytes(r.Uvarint()))
	for n := r.Uvarint(); n > 0 && !r.Bad; n-- {
		p := int32(uint32(r.Uvarint()))
		s.Next[p] = int64(r.Uvarint())
	}
	if r.Bad || len(r.Rest) != 0 {
		return State{}, errors.New("applied state is malformed")
	}
	return s, nil
}
