package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	// ErrShort means that the input is truncated. Given a prefix of a frame, the caller should read more; given a whole
	// frame, the frame is invalid.
	ErrShort = errors.New("truncated frame")
	// ErrMalformed means that the input violates Kafka's schema, regardless of what follows.
	ErrMalformed = errors.New("malformed frame")
	// ErrVersion means that this package does not know the API key or version.
	ErrVersion = errors.New("unknown api key or version")
	// ErrUnknownNode means that a response contains a node with no advertised address.
	ErrUnknownNode = errors.New("unknown node id")
)

const keyApiVersions = 18

// AppendResponse appends resp as a frame with a size prefix. The encoding and header follow resp's version. Flexible
// versions have tags after the correlation id, except for ApiVersions, which clients must parse before they know the
// broker's versions (KIP-511).
func AppendResponse(dst []byte, correlationID int32, resp kmsg.Response) []byte {
	start := len(dst)
	dst = AppendResponseFrame(append(dst, 0, 0, 0, 0), correlationID, resp)
	binary.BigEndian.PutUint32(dst[start:], uint32(len(dst)-start-4))
	return dst
}

// AppendResponseFrame is like AppendResponse, but omits the size prefix.
func AppendResponseFrame(dst []byte, correlationID int32, resp kmsg.Response) []byte {
	dst = binary.BigEndian.AppendUint32(dst, uint32(correlationID))
	if resp.IsFlexible() && resp.Key() != keyApiVersions {
		dst = append(dst, 0)
	}
	return appendResponseBody(dst, resp)
}

// DecodeResponse decodes a response frame of the given key and version. It is the inverse of AppendResponseFrame.
func DecodeResponse(key, version int16, frame []byte) (kmsg.Response, error) {
	resp := kmsg.ResponseForKey(key)
	if resp == nil {
		return nil, fmt.Errorf("%w: api key %d", ErrVersion, key)
	}
	resp.SetVersion(version)
	r := reader{b: frame, flexible: resp.IsFlexible() && key != keyApiVersions}
	r.skip(4)
	r.skipTags()
	if r.err != nil {
		return nil, r.err
	}
	if err := resp.ReadFrom(frame[r.pos:]); err != nil {
		return nil, fmt.Errorf("%s version %d: %w", kmsg.NameForKey(key), version, ErrShort)
	}
	return resp, nil
}

// otherProtocols lists the opening bytes of protocols that are often sent to a Kafka port by accident.
var otherProtocols = []struct{ first, name string }{
	{"\x16\x03", "TLS"},       // a handshake record
	{"\x15\x03", "TLS alert"}, // a TLS server's response to a plaintext client
	{"GET ", "HTTP GET"},
	{"HEAD", "HTTP HEAD"},
	{"POST", "HTTP POST"},
	{"PUT ", "HTTP PUT"},
	{"PATC", "HTTP PATCH"},
	{"DELE", "HTTP DELETE"},
	{"OPTI", "HTTP OPTIONS"},
	{"CONN", "HTTP CONNECT"},
	{"TRAC", "HTTP TRACE"},
	{"PRI ", "HTTP/2"},
	{"HTTP", "HTTP response"},
	{"SSH-", "SSH"},
}

// Sniff returns the name of the non-Kafka protocol that a connection's first four bytes indicate, such as "TLS" or
// "HTTP GET", or "" if there is none. Read as a frame size, these bytes mean 336 MB or more, which causes an
// OutOfMemoryError in Kafka (apache/kafka#5940).
func Sniff(first []byte) string {
	for _, p := range otherProtocols {
		if bytes.HasPrefix(first, []byte(p.first)) {
			return p.name
		}
	}
	return ""
}
