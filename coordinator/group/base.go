package group

import (
	"bytes"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"
)

// Base is what the sidecars know of a partition's upstream offset. -1 stands for no offset. Package ownership keeps it
// up to date, and compares both sides with it.
type Base struct {
	Stored int64 // the offset that was last read there, or whose write was confirmed
	Sent   int64 // a later write, which may or may not have arrived; otherwise equal to Stored
}

// BaseAt returns the base of a partition whose upstream offset is known.
func BaseAt(offset int64) Base { return Base{offset, offset} }

// baseBlock is a decoded base record.
type baseBlock [partitionsPerRecord]Base

func decodeBases(value []byte) *baseBlock {
	var block baseBlock
	r := kbin.Reader{Src: value}
	readable := r.Int16() == baseVersion
	for i := range block {
		block[i] = BaseAt(-1)
		if readable && len(r.Src) > 0 {
			stored := r.Varlong()
			block[i] = Base{stored, stored + r.Varlong()}
		}
	}
	return &block
}

// encode returns the value of the record, or nil if no partition has a base.
func (block *baseBlock) encode() []byte {
	used := block[:]
	for len(used) > 0 && used[len(used)-1] == BaseAt(-1) {
		used = used[:len(used)-1]
	}
	if len(used) == 0 {
		return nil
	}

	value := kbin.AppendInt16(nil, baseVersion)
	for _, b := range used {
		value = binary.AppendVarint(binary.AppendVarint(value, b.Stored), b.Sent-b.Stored)
	}
	return value
}

// Bases returns a group's bases. A partition that is not listed has BaseAt(-1).
func (s *State) Bases(id string) map[Partition]Base {
	bases := map[Partition]Base{}
	for first, value := range s.bases[id] {
		for i, b := range decodeBases(value) {
			if b != BaseAt(-1) {
				bases[Partition{first.Topic, first.Index + int32(i)}] = b
			}
		}
	}
	return bases
}

// Base returns one partition's base. It is on the path of every commit, and does not allocate.
func (s *State) Base(id string, p Partition) Base {
	position := p.Index % partitionsPerRecord
	r := kbin.Reader{Src: s.bases[id][Partition{p.Topic, p.Index - position}]}
	if len(r.Src) == 0 || r.Int16() != baseVersion {
		return BaseAt(-1)
	}

	for i := int32(0); len(r.Src) > 0; i++ {
		stored := r.Varlong()
		sent := stored + r.Varlong()
		if i == position {
			return Base{stored, sent}
		}
	}
	return BaseAt(-1)
}

// RecordSent records that offsets are about to be written upstream.
func (e Editor) RecordSent(id string, offsets []Offset) {
	e.updateBases(id, offsets, func(b *Base, offset int64) { b.Sent = offset })
}

// RecordStored records that the upstream cluster has these offsets.
func (e Editor) RecordStored(id string, offsets []Offset) {
	e.updateBases(id, offsets, func(b *Base, offset int64) { *b = BaseAt(offset) })
}

func (e Editor) updateBases(id string, offsets []Offset, update func(b *Base, offset int64)) {
	blocks := map[Partition]*baseBlock{}
	for _, o := range offsets {
		if !o.isValid() {
			continue
		}
		first := firstInRecord(o.Partition)
		if blocks[first] == nil {
			blocks[first] = decodeBases(e.s.bases[id][first])
		}
		update(&blocks[first][o.Index-first.Index], o.Offset)
	}

	for _, first := range slices.SortedFunc(maps.Keys(blocks), Partition.Compare) {
		e.putBases(id, first, blocks[first].encode())
	}
}

// DeleteBases deletes all bases of a group, its GapRecord and its RewindsRecord.
func (e Editor) DeleteBases(id string) {
	e.Put(GapRecord, id, nil)
	e.Put(RewindsRecord, id, nil)
	for _, first := range slices.SortedFunc(maps.Keys(e.s.bases[id]), Partition.Compare) {
		e.putBases(id, first, nil)
	}
}

func (e Editor) putBases(id string, first Partition, value []byte) {
	if !bytes.Equal(e.s.bases[id][first], value) {
		e.s.put(privatePartition, blockRecordKey(keyBase, id, first), value)
	}
}
