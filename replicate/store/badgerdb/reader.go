package badgerdb

import "encoding/binary"

// reader takes fields off a byte slice. After the first missing one it is Bad, and returns zeroes.
type reader struct {
	Rest []byte // not read yet
	Bad  bool
}

func (r *reader) fail() {
	r.Rest, r.Bad = nil, true
}

// Byte reads one.
func (r *reader) Byte() byte {
	if len(r.Rest) < 1 {
		r.fail()
		return 0
	}
	v := r.Rest[0]
	r.Rest = r.Rest[1:]
	return v
}

// Uvarint reads a number as [binary.AppendUvarint] writes it.
func (r *reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Bytes reads n of them, without copying.
func (r *reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.fail()
		return nil
	}
	v := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return v
}
