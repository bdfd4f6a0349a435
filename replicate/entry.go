package replicate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/klauspost/compress/s2"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

// The first byte of every entry is its format version. A replica stops at an unknown version, because skipping the
// entry would make the replicas diverge.
const (
	entryPlain      = 1
	entryCompressed = 2 // followed by the S2-compressed body of a plain entry

	// minCompressSize is the smallest entry worth compressing. The keys in a commit, and in successive commits of a
	// group, differ by only a few bytes, and every byte is written three times and sent to each replica.
	minCompressSize = 512
	// maxDecompressedSize limits the size that a compressed entry may declare.
	maxDecompressedSize = 2 << 20
)

var (
	// ErrEntryTooLarge is the error of a Failed event for an entry that exceeds the size limits.
	ErrEntryTooLarge = errors.New("entry is too large")

	errMalformedEntry = errors.New("entry is malformed")
)

// check enforces the limits that let the store flush an entry in one transaction.
func (e *Entry) check() error {
	if len(e.Records) > MaxRecords {
		return fmt.Errorf("%w: %d records, over the limit of %d", ErrEntryTooLarge, len(e.Records), MaxRecords)
	}
	total := 0
	for i := range e.Records {
		r := &e.Records[i]
		if len(r.Key) > MaxKeyBytes {
			return fmt.Errorf("%w: a key of %d bytes, over the limit of %d", ErrEntryTooLarge, len(r.Key), MaxKeyBytes)
		}
		total += len(r.Key) + len(r.Value)
	}
	// The coordinator counts only keys and values. Allow an extra eighth for overhead.
	limit := EntryBytes + EntryBytes/8
	if len(e.Records) == 1 {
		limit = MaxRecordBytes
	}
	if total > limit {
		return fmt.Errorf("%w: %d bytes in %d records, over the limit of %d",
			ErrEntryTooLarge, total, len(e.Records), limit)
	}
	return nil
}

// encode returns the entry in the format described in docs/internals/formats.md.
func (e *Entry) encode() []byte {
	return new(entryEncoder).encode(e)
}

// entryEncoder encodes entries using reusable buffers. It returns exact-size copies, because raft retains them.
type entryEncoder struct{ plain, compressed []byte }

func (c *entryEncoder) encode(e *Entry) []byte {
	c.plain = e.appendPlain(c.plain[:0])
	if len(c.plain) >= minCompressSize {
		if n := s2.MaxEncodedLen(len(c.plain)); cap(c.compressed) < n {
			c.compressed = make([]byte, n)
		}
		//lint:ignore SA1019 S2 is part of the stored format
		packed := s2.Encode(c.compressed[:cap(c.compressed)], c.plain[1:])
		if len(packed) < len(c.plain)-len(c.plain)/8 {
			return append(append(make([]byte, 0, 1+len(packed)), entryCompressed), packed...)
		}
	}
	b := bytes.Clone(c.plain)
	if cap(c.plain) > 2*EntryBytes {
		*c = entryEncoder{} // do not keep buffers grown by a single large record
	}
	return b
}

func (e *Entry) appendPlain(b []byte) []byte {
	b = append(b, entryPlain)
	b = binary.AppendUvarint(b, e.Term)
	b = binary.AppendUvarint(b, e.Sequence)
	b = binary.AppendUvarint(b, uint64(len(e.Records)))
	for i := range e.Records {
		r := &e.Records[i]
		b = binary.AppendVarint(b, int64(r.Partition))
		b = binary.AppendUvarint(b, uint64(len(r.Key)))
		b = append(b, r.Key...)
		if r.Value == nil {
			b = append(b, 0)
			continue
		}
		b = binary.AppendUvarint(b, uint64(len(r.Value))+1)
		b = append(b, r.Value...)
	}
	return b
}

// decodeEntry is the inverse of encode. Keys and values alias b or its decompressed form.
func decodeEntry(b []byte) (Entry, error) {
	if len(b) == 0 {
		return Entry{}, errMalformedEntry
	}
	version, body := b[0], b[1:]
	switch version {
	case entryPlain:
	case entryCompressed:
		if n, err := s2.DecodedLen(body); err != nil || n > maxDecompressedSize {
			return Entry{}, errMalformedEntry
		}
		plain, err := s2.Decode(nil, body)
		if err != nil {
			return Entry{}, errMalformedEntry
		}
		body = plain
	default:
		return Entry{}, fmt.Errorf("entry has format version %d, but this sidecar supports up to %d; "+
			"run the version that wrote it", version, entryCompressed)
	}
	d := decode.Reader{Rest: body}
	e := Entry{Term: d.Uvarint(), Sequence: d.Uvarint()}
	count := d.Uvarint()
	if count > store.MaxEntryRecords || count > uint64(len(d.Rest)) {
		return Entry{}, errMalformedEntry
	}
	e.Records = make([]Record, 0, count)
	for ; count > 0; count-- {
		partition := d.Varint()
		if partition != int64(int32(partition)) {
			return Entry{}, errMalformedEntry
		}
		r := Record{Partition: int32(partition), Key: d.Bytes(d.Uvarint())}
		if n := d.Uvarint(); n > 0 {
			r.Value = d.Bytes(n - 1)
		}
		e.Records = append(e.Records, r)
	}
	if d.Bad || len(d.Rest) != 0 {
		return Entry{}, errMalformedEntry
	}
	return e, nil
}
