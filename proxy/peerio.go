package proxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"net"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// peerReader reads length-prefixed messages from a connection between sidecars.
type peerReader struct {
	buf       *bufio.Reader
	limit     int  // maximum message size
	consumed  int  // buffered bytes that belong to the latest message
	allocated bool // the latest message is not in the buffer
}

func newPeerReader(conn net.Conn, limit int) peerReader {
	return peerReader{buf: bufio.NewReaderSize(conn, peerBuffer), limit: limit}
}

// next returns the next message without its length prefix. The slice is valid until the next call; see retain.
func (r *peerReader) next() ([]byte, error) {
	_, _ = r.buf.Discard(r.consumed)
	r.consumed, r.allocated = 0, false
	head, err := r.buf.Peek(4)
	if err != nil {
		return nil, err
	}
	size := int64(binary.BigEndian.Uint32(head))
	if size < 5 || size > int64(r.limit) {
		return nil, fmt.Errorf("%w: message of %d bytes exceeds the limit of %d", errPeerProtocol, size, r.limit)
	}
	if n := 4 + int(size); n <= peerBuffer {
		message, err := r.buf.Peek(n)
		if err != nil {
			return nil, err
		}
		r.consumed = n
		return message[4:], nil
	}
	_, _ = r.buf.Discard(4)
	r.allocated = true
	return wire.ReadBytes(r.buf, size)
}

// retain returns part of the latest message in memory that stays valid, copying it if necessary.
func (r *peerReader) retain(part []byte) []byte {
	if r.allocated {
		return part
	}
	return bytes.Clone(part)
}
