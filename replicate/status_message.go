package replicate

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"uuid"

	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// Limits of a status stream.
const (
	maxMessageSize   = 64 << 10 // in bytes, excluding the length
	maxConfigMembers = 64       // servers in a configuration
)

// Kinds of status message, described in docs/internals/formats.md. Unknown kinds are skipped.
const (
	msgActive        = 1
	msgNotActive     = 2
	msgHeartbeat     = 3
	msgInfoRequest   = 4
	msgInfoResponse  = 5
	msgConfiguration = 6
)

// message is a status message. Its kind determines which fields are set.
type message struct {
	kind      uint8
	clusterID [16]byte // the sender's cluster
	node      string   // the sender; set for msgActive
	term      uint64
	index     uint64
	members   []string
	info      *nodeInfo
}

// append appends the encoding of m to b, with own as the sender.
func (m message) append(b []byte, own peer.Identity) []byte {
	at := len(b)
	b = append(b, 0, 0, 0, 0, m.kind)
	switch m.kind {
	case msgActive:
		node := uuid.MustParse(own.Node) // validated by peer.Open
		b = append(b, own.ClusterID[:]...)
		b = binary.BigEndian.AppendUint64(b, m.term)
		b = append(b, node[:]...)
	case msgNotActive:
		b = append(b, own.ClusterID[:]...)
		b = binary.BigEndian.AppendUint64(b, m.term)
	case msgHeartbeat:
		b = binary.BigEndian.AppendUint64(b, m.term)
	case msgInfoResponse:
		info, err := json.Marshal(m.info)
		if err != nil {
			panic(err) // cannot happen: only strings and numbers
		}
		b = append(b, info...)
	case msgConfiguration:
		b = append(b, own.ClusterID[:]...)
		b = binary.BigEndian.AppendUint64(b, m.term)
		b = binary.BigEndian.AppendUint64(b, m.index)
		b = append(b, byte(len(m.members)))
		for _, member := range m.members {
			id := uuid.MustParse(member) // validated by pushConfiguration or decodeMessage
			b = append(b, id[:]...)
		}
	}
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b
}

var errMalformedMessage = errors.New("malformed status message")

// decodeMessage decodes a message without its length prefix. It ignores trailing bytes, which later versions may add.
func decodeMessage(b []byte) (message, error) {
	if len(b) == 0 {
		return message{}, errMalformedMessage
	}
	m := message{kind: b[0]}
	b = b[1:]
	switch m.kind {
	case msgActive, msgNotActive, msgConfiguration:
		if len(b) < 24 {
			return m, errMalformedMessage
		}
		copy(m.clusterID[:], b)
		m.term = binary.BigEndian.Uint64(b[16:])
		b = b[24:]
	case msgHeartbeat:
		if len(b) < 8 {
			return m, errMalformedMessage
		}
		m.term = binary.BigEndian.Uint64(b)
	case msgInfoResponse:
		m.info = new(nodeInfo)
		if err := json.Unmarshal(b, m.info); err != nil {
			return m, fmt.Errorf("%w: %w", errMalformedMessage, err)
		}
	}
	switch m.kind {
	case msgActive:
		if len(b) < 16 {
			return m, errMalformedMessage
		}
		m.node = uuid.UUID(b[:16]).String()
	case msgConfiguration:
		if len(b) < 9 || b[8] > maxConfigMembers || len(b) < 9+16*int(b[8]) {
			return m, errMalformedMessage
		}
		m.index = binary.BigEndian.Uint64(b)
		for i := range int(b[8]) {
			m.members = append(m.members, uuid.UUID(b[9+16*i:][:16]).String())
		}
	}
	return m, nil
}

// messageReader reads a status stream.
type messageReader struct{ r *bufio.Reader }

// newMessageReader uses a small buffer, because there are many streams with few messages each.
func newMessageReader(r io.Reader) messageReader { return messageReader{bufio.NewReaderSize(r, 256)} }

func (r messageReader) next() (message, error) {
	var length [4]byte
	if _, err := io.ReadFull(r.r, length[:]); err != nil {
		return message{}, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n > maxMessageSize {
		return message{}, fmt.Errorf("%w: %d bytes, over the limit of %d", errMalformedMessage, n, maxMessageSize)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r.r, b); err != nil {
		return message{}, err
	}
	return decodeMessage(b)
}
