package proxy

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

const (
	peerBuffer        = 16 << 10  // read buffer size; larger messages are allocated separately
	peerFlushBytes    = 64 << 10  // buffered bytes that trigger a write to a peer
	peerMaxIdleBuffer = 128 << 10 // largest write buffer kept for reuse; the active sidecar has one per peer
	peerMaxIdleQueue  = 4096      // largest queue capacity kept for reuse, in messages
	minPeerMessage    = 1 + 4     // bytes of the kind and the stream id
	maxPeerResponse   = 256 << 20 // bytes; a larger response becomes an error
)

// peerReader reads length-prefixed messages from a connection between sidecars. It belongs to one goroutine.
type peerReader struct {
	buf       *bufio.Reader
	limit     int  // maximum message size
	consumed  int  // buffered bytes that belong to the latest message
	allocated bool // the latest message is not in the buffer
}

func newPeerReader(conn net.Conn, limit int) peerReader {
	return peerReader{buf: bufio.NewReaderSize(conn, peerBuffer), limit: limit}
}

// next returns the next message. Its slices are valid until the next call; see retain.
func (r *peerReader) next() (wire.PeerMessage, error) {
	encoded, err := r.nextEncoded()
	if err != nil {
		return wire.PeerMessage{}, err
	}
	return wire.ParsePeer(encoded)
}

// nextEncoded returns the next message without its length prefix.
func (r *peerReader) nextEncoded() ([]byte, error) {
	_, _ = r.buf.Discard(r.consumed)
	r.consumed = 0
	r.allocated = false
	head, err := r.buf.Peek(4)
	if err != nil {
		return nil, err
	}

	size := int64(binary.BigEndian.Uint32(head))
	if size < minPeerMessage || size > int64(r.limit) {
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

// isPeerProtocolError reports whether the peer has sent something invalid, as opposed to a failure of the connection.
func isPeerProtocolError(err error) bool {
	return errors.Is(err, errPeerProtocol) || errors.Is(err, wire.ErrShort) || errors.Is(err, wire.ErrMalformed)
}

// peerWriter combines messages for another sidecar into few writes. It belongs to one goroutine, which appends encoded
// messages to buf.
type peerWriter struct {
	conn    net.Conn
	timeout time.Duration // of each write; optional
	buf     []byte
}

// flushIfFull writes the buffer in the middle of a batch, so that it does not grow with the batch.
func (w *peerWriter) flushIfFull() error {
	if len(w.buf) < peerFlushBytes {
		return nil
	}
	return w.write()
}

// flush writes the buffer at the end of a batch, and frees it if a large message has made it grow.
func (w *peerWriter) flush() error {
	err := w.write()
	if cap(w.buf) > peerMaxIdleBuffer {
		w.buf = nil
	}
	return err
}

func (w *peerWriter) write() error {
	if w.timeout > 0 {
		_ = w.conn.SetWriteDeadline(time.Now().Add(w.timeout))
	}
	_, err := w.conn.Write(w.buf)
	w.buf = w.buf[:0]
	return err
}

// recycleBatch empties a written batch for reuse as a queue. It returns nil if the batch is too large to keep.
func recycleBatch[T any](batch []T) []T {
	if cap(batch) > peerMaxIdleQueue {
		return nil
	}
	clear(batch)
	return batch[:0]
}
