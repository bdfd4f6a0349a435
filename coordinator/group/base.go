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

// BaseReader reads a group's bases. It is on the path of every commit, so it does not allocate, and decodes each base only
// once if the partitions are in order. The State must not change while it is used.
type BaseReader struct {
	records map[Partition][]byte
	next    Partition // the one that rest begins with
	rest    kbin.Reader
}

// ReadBases returns a reader of a group's bases.
func (s *State) ReadBases(id string) BaseReader { return BaseReader{records: s.bases[id]} }

// Base returns one partition's base.
func (r *BaseReader) Base(p Partition) Base {
	first := firstInRecord(p)
	isAhead := p.Topic == r.next.Topic && first.Index < r.next.Index && r.next.Index <= p.Index
	if !isAhead {
		r.next = first
		r.rest = kbin.Reader{Src: r.records[first]}
		if len(r.rest.Src) == 0 || r.rest.Int16() != baseVersion {
			r.rest.Src = nil
		}
	}

	for len(r.rest.Src) > 0 {
		stored := r.rest.Varlong()
		sent := stored + r.rest.Varlong()
		r.next.Index++
		if r.next.Index > p.Index {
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
