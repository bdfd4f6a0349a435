package group

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"

	"github.com/klauspost/compress/s2"
	"github.com/twmb/franz-go/pkg/kbin"
)

// metadataPool deduplicates the metadata of a group's members. For consumers this is the subscription, which is mostly
// identical across even a thousand members.
type metadataPool struct {
	byChecksum map[uint32]*pooledMetadata // values whose checksum collides are not pooled
	bytes      int                        // total size, including values that are not pooled
}

type pooledMetadata struct {
	data []byte
	refs int
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func crc(data []byte) uint32 { return crc32.Checksum(data, castagnoli) }

// intern returns the pooled copy of the metadata and adds a reference to it.
func (s *metadataPool) intern(data []byte) []byte {
	if len(data) == 0 {
		return data
	}

	sum := crc(data)
	entry := s.byChecksum[sum]
	switch {
	case entry == nil:
		if s.byChecksum == nil {
			s.byChecksum = map[uint32]*pooledMetadata{}
		}
		entry = &pooledMetadata{data: data}
		s.byChecksum[sum] = entry
		s.bytes += len(data)
	case !bytes.Equal(entry.data, data):
		s.bytes += len(data)
		return data
	}

	entry.refs++
	return entry.data
}

// unref drops a reference to a value that intern returned.
func (s *metadataPool) unref(data []byte) {
	if len(data) == 0 {
		return
	}

	sum := crc(data)
	if entry := s.byChecksum[sum]; entry != nil && &entry.data[0] == &data[0] {
		entry.refs--
		if entry.refs > 0 {
			return
		}
		delete(s.byChecksum, sum)
	}
	s.bytes -= len(data)
}

// additionalBytes returns how much the pool would grow if these protocols were interned.
func (s *metadataPool) additionalBytes(protocols []protocol) (n int) {
	for _, p := range protocols {
		if entry := s.byChecksum[crc(p.metadata)]; entry == nil || !bytes.Equal(entry.data, p.metadata) {
			n += len(p.metadata)
		}
	}
	return n
}

// packMetadata returns a compressed encoding of the members' metadata: each distinct value once, followed by a value
// index for each protocol of each member.
func packMetadata(c *classicGroup) []byte {
	numbers := map[*byte]uint64{}
	values := make([]byte, 0, c.metadata.bytes+4*len(c.metadata.byChecksum))
	var indexes []byte
	for _, m := range c.members {
		for _, p := range m.protocols {
			// The number 0 stands for empty metadata.
			number := uint64(0)
			if len(p.metadata) > 0 {
				number = numbers[&p.metadata[0]]
				if number == 0 {
					number = uint64(len(numbers) + 1)
					numbers[&p.metadata[0]] = number
					values = kbin.AppendBytes(values, p.metadata)
				}
			}
			indexes = binary.AppendUvarint(indexes, number)
		}
	}

	plain := kbin.AppendInt32(make([]byte, 0, 4+len(values)+len(indexes)), int32(len(numbers)))
	//lint:ignore SA1019 S2 is part of the stored format
	return s2.Encode(nil, append(append(plain, values...), indexes...))
}

// unpackMetadata restores the members' metadata from the output of packMetadata, skipping whatever it cannot decode.
func unpackMetadata(members []*member, packed []byte) {
	if n, err := s2.DecodedLen(packed); err != nil || n > 2*maxMetadataBytes {
		return
	}

	plain, err := s2.Decode(nil, packed)
	if err != nil {
		return
	}

	r := kbin.Reader{Src: plain}
	values := [][]byte{nil}
	for n := r.Int32(); n > 0 && r.Ok(); n-- {
		values = append(values, bytes.Clone(r.NullableBytes()))
	}

	for _, m := range members {
		for i := range m.protocols {
			if number := int(r.Uvarint()); number < len(values) && r.Ok() {
				m.protocols[i].metadata = values[number]
			}
		}
	}
}
