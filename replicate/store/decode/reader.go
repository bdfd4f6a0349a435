package decode

import "encoding/binary"

// Reader decodes fields from a byte slice. Once a read fails, Bad is set and all reads return zero values.
type Reader struct {
	Rest []byte // unread bytes
	Bad  bool
}

func (r *Reader) fail() {
	r.Rest, r.Bad = nil, true
}

// Byte reads one byte.
func (r *Reader) Byte() byte {
	if len(r.Rest) < 1 {
		r.fail()
		return 0
	}
	v := r.Rest[0]
	r.Rest = r.Rest[1:]
	return v
}

// Uvarint reads an integer written by [binary.AppendUvarint].
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Varint reads an integer written by [binary.AppendVarint].
func (r *Reader) Varint() int64 {
	v, n := binary.Varint(r.Rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads n bytes without copying them.
func (r *Reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.fail()
		return nil
	}
	v := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return v
}
