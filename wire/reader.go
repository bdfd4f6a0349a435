package wire

import "encoding/binary"

// reader scans a message without decoding it. Errors are sticky: after the first, which is kept in err, the position
// stays fixed and all methods return zero.
type reader struct {
	b           []byte
	pos         int
	flexible    bool
	unknownTags int                // unknown tags seen so far
	elements    int                // array elements that checkStruct has seen
	tagSchemas  map[uint32][]field // schemas of the tags that hold a struct
	err         error
}

// maxTags limits the unknown tags in a message, because each becomes a map entry when decoded. Unlike Kafka: a broker
// limits only the frame size.
const maxTags = 1024

// maxElements limits the strings and structs in a group request's arrays, which take far more memory decoded than on
// the wire. An 8 MiB commit stays below it. Unlike Kafka: a broker limits only the frame size.
const maxElements = 1 << 19

// maxString is the longest string that Kafka's generated readers accept, compact ones included.
const maxString = 0x7fff

func (r *reader) fail(err error) {
	if r.err == nil {
		r.err = err
	}
}

func (r *reader) remaining() int { return len(r.b) - r.pos }

func (r *reader) skip(n int) {
	if r.err != nil {
		return
	}
	if n > r.remaining() {
		r.fail(ErrShort)
		return
	}
	r.pos += n
}

// bytes returns the next n bytes.
func (r *reader) bytes(n int) []byte {
	r.skip(n)
	if r.err != nil {
		return nil
	}
	return r.b[r.pos-n : r.pos]
}

func (r *reader) int8() int8 {
	r.skip(1)
	if r.err != nil {
		return 0
	}
	return int8(r.b[r.pos-1])
}

func (r *reader) int16() int16 {
	r.skip(2)
	if r.err != nil {
		return 0
	}
	return int16(binary.BigEndian.Uint16(r.b[r.pos-2:]))
}

func (r *reader) int32() int32 {
	r.skip(4)
	if r.err != nil {
		return 0
	}
	return int32(binary.BigEndian.Uint32(r.b[r.pos-4:]))
}

func (r *reader) uint64() uint64 {
	b := r.bytes(8)
	if b == nil {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// uvarint reads an unsigned varint of at most five bytes (ByteUtils.readUnsignedVarint).
func (r *reader) uvarint() uint32 {
	if r.err != nil {
		return 0
	}
	var v uint32
	for i := range 5 {
		if r.remaining() <= i {
			r.fail(ErrShort)
			return 0
		}
		c := r.b[r.pos+i]
		if i == 4 && c > 0x0f {
			break
		}
		v |= uint32(c&0x7f) << (7 * i)
		if c < 0x80 {
			r.pos += i + 1
			return v
		}
	}
	r.fail(ErrMalformed)
	return 0
}

// stringLen reads the length of a string, which is -1 for null.
func (r *reader) stringLen() int {
	if !r.flexible {
		return max(int(r.int16()), -1)
	}
	n := int(r.uvarint()) - 1
	if n > maxString {
		r.fail(ErrMalformed)
		return 0
	}
	return n
}

// length reads the length of a bytes field or an array, which is -1 for null.
func (r *reader) length() int {
	if !r.flexible {
		return max(int(r.int32()), -1)
	}
	return int(r.uvarint()) - 1
}

// skipLen skips n bytes. A negative n means null, which is an error unless nullable is set.
func (r *reader) skipLen(n int, nullable bool) {
	if r.err != nil {
		return
	}
	if n < 0 {
		if !nullable {
			r.fail(ErrMalformed)
		}
		return
	}
	r.skip(n)
}

func (r *reader) skipString(nullable bool) { r.skipLen(r.stringLen(), nullable) }

func (r *reader) skipBytes(nullable bool) { r.skipLen(r.length(), nullable) }

// string returns the bytes of a string. Null is an error unless nullable is set.
func (r *reader) string(nullable bool) []byte {
	n := r.stringLen()
	r.skipLen(n, nullable)
	if r.err != nil || n < 0 {
		return nil
	}
	return r.b[r.pos-n : r.pos]
}

// arrayLen reads the length of an array. Null yields 0, and is an error unless nullable is set. Like Kafka, it rejects
// a length above the remaining bytes before anything is allocated, since each element takes at least one byte.
func (r *reader) arrayLen(nullable bool) int {
	n := r.length()
	switch {
	case r.err != nil:
		return 0
	case n < 0:
		if !nullable {
			r.fail(ErrMalformed)
		}
		return 0
	case n > r.remaining():
		r.fail(ErrShort)
		return 0
	}
	return n
}

// partialArrayLen reads the length of a non-null array that may extend beyond the available bytes.
func (r *reader) partialArrayLen() int {
	n := r.length()
	if r.err == nil && n < 0 {
		r.fail(ErrMalformed)
	}
	if r.err != nil {
		return 0
	}
	return n
}

// countElements adds n to the element total, fails if that exceeds maxElements, and returns n.
func (r *reader) countElements(n int) int {
	r.elements += n
	if r.elements > maxElements {
		r.fail(ErrMalformed)
	}
	return n
}

// skipTags skips the tagged fields that end each struct of a flexible version.
func (r *reader) skipTags() {
	if !r.flexible {
		return
	}
	for n := r.uvarint(); n > 0 && r.err == nil; n-- {
		r.unknownTags++
		if r.unknownTags > maxTags {
			r.fail(ErrMalformed)
			return
		}
		layout := r.tagSchemas[r.uvarint()]
		content := reader{b: r.bytes(int(r.uvarint())), flexible: true}
		if layout != nil && len(content.b) > 8 { // a shorter value is a number: Fetch partitions reuse the tag
			content.checkStruct(layout, 0)
			r.fail(content.err)
		}
	}
}
