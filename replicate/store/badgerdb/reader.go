package badgerdb

import "encoding/binary"

// reader decodes fields from a byte slice. Once a read fails, Bad is set and all reads return zero values.
type reader struct {
	Rest []byte // unread bytes
	Bad  bool
}

func (r *reader) fail() {
	r.Rest, r.Bad = nil, true
}

func (r *reader) Byte() byte {
	if len(r.Rest) < 1 {
		r.fail()
		return 0
	}
	v := r.Rest[0]
	r.Rest = r.Rest[1:]
	return v
}

func (r *reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

func (r *reader) Bytes(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.fail()
		return nil
	}
	v := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return v
}
