package peer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"uuid"
)

// Every peer connection starts with a hello and its response. See docs/internals/formats.md#handshake.
const (
	helloMagic   = "OSP1"
	helloVersion = 1
	maxHelloSize = 1024 // in bytes, excluding magic and length; also applies to the response
)

// Kind is the purpose of a peer connection.
type Kind uint8

// Kinds of connection. The values are sent in the hello.
const (
	KindRaft    Kind = 1
	KindForward Kind = 2
	KindStatus  Kind = 3
	// kindProbe only identifies the node at an address. The connection closes after the response.
	kindProbe Kind = 4
)

func (k Kind) String() string {
	switch k {
	case KindRaft:
		return "raft"
	case KindForward:
		return "forwarded requests"
	case KindStatus:
		return "status"
	case kindProbe:
		return "probe"
	}
	return fmt.Sprintf("kind %d", uint8(k))
}

// Identity identifies a sidecar. ClusterID is zero until it is known.
type Identity struct {
	Cluster   string // cluster name
	ClusterID [16]byte
	Node      string // node ID, a UUID
}

// helloCode is the result code of a helloResponse.
type helloCode uint8

const (
	codeAccepted       helloCode = 0
	codeOtherCluster   helloCode = 1
	codeOtherClusterID helloCode = 2
	codeVersion        helloCode = 3
	codeNoHandler      helloCode = 4
	codeOtherNode      helloCode = 5
)

// rejectedError is returned to the dialer when the peer rejects its hello.
type rejectedError struct {
	code    helloCode
	message string
}

func (r *rejectedError) Error() string { return "rejected by peer: " + r.message }

// hello is the first message from the dialer.
type hello struct {
	kind    Kind
	version uint8
	from    Identity
	to      uuid.UUID // the node that the dialer expects to reach
}

// helloResponse is the response to a hello. The IDs are sent only to a peer that knows the cluster name.
type helloResponse struct {
	version   uint8
	code      helloCode
	message   string
	clusterID [16]byte
	node      uuid.UUID
}

var errMalformedHello = errors.New("malformed hello")

func (h hello) encode() ([]byte, error) {
	node, err := uuid.Parse(h.from.Node)
	if err != nil {
		return nil, fmt.Errorf("invalid node ID %q: %w", h.from.Node, err)
	}
	b := append([]byte(helloMagic), 0, 0, h.version, byte(h.kind))
	b = appendString(b, h.from.Cluster)
	b = append(b, h.from.ClusterID[:]...)
	b = append(b, node[:]...)
	b = append(b, h.to[:]...)
	return putLength(b, len(helloMagic))
}

// decodeHello decodes the body of a hello of any version. Later versions may only append fields.
func decodeHello(b []byte) (hello, error) {
	if len(b) < 2 {
		return hello{}, errMalformedHello
	}
	h := hello{version: b[0], kind: Kind(b[1])}
	var ok bool
	var node uuid.UUID
	if h.from.Cluster, b, ok = cutString(b[2:]); !ok || len(b) < 48 {
		return hello{}, errMalformedHello
	}
	copy(h.from.ClusterID[:], b)
	copy(node[:], b[16:])
	copy(h.to[:], b[32:])
	h.from.Node = node.String()
	return h, nil
}

func (a helloResponse) encode() ([]byte, error) {
	b := append([]byte{0, 0, a.version, byte(a.code)}, a.clusterID[:]...)
	b = append(b, a.node[:]...)
	return putLength(appendString(b, a.message), 0)
}

func decodeHelloResponse(b []byte) (helloResponse, error) {
	if len(b) < 34 {
		return helloResponse{}, errMalformedHello
	}
	a := helloResponse{version: b[0], code: helloCode(b[1])}
	copy(a.clusterID[:], b[2:])
	copy(a.node[:], b[18:])
	var ok bool
	if a.message, _, ok = cutString(b[34:]); !ok {
		return helloResponse{}, errMalformedHello
	}
	return a, nil
}

func appendString(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

func cutString(b []byte) (s string, rest []byte, ok bool) {
	if len(b) < 2 {
		return "", nil, false
	}
	n := int(binary.BigEndian.Uint16(b))
	if b = b[2:]; n > len(b) {
		return "", nil, false
	}
	return string(b[:n]), b[n:], true
}

// putLength writes, at b[at:], the number of bytes that follow the two-byte length field.
func putLength(b []byte, at int) ([]byte, error) {
	n := len(b) - at - 2
	if n > maxHelloSize {
		return nil, fmt.Errorf("hello has %d bytes, over the limit of %d", n, maxHelloSize)
	}
	binary.BigEndian.PutUint16(b[at:], uint16(n))
	return b, nil
}

// readFrame reads a two-byte length and exactly that many bytes. The result includes the length.
func readFrame(r io.Reader) (whole []byte, err error) {
	length := make([]byte, 2, 256)
	if _, err := io.ReadFull(r, length); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(length))
	if n > maxHelloSize {
		return nil, errMalformedHello
	}
	whole = append(length, make([]byte, n)...)
	if _, err := io.ReadFull(r, whole[2:]); err != nil {
		return nil, err
	}
	return whole, nil
}

// check validates a hello against our own identity, and returns a result code and a message for the dialer. The cluster
// name is checked first, so that a peer without it learns nothing else. The message never includes the name.
func (h hello) check(own Identity) (helloCode, string) {
	switch {
	case h.from.Cluster != own.Cluster:
		return codeOtherCluster, "cluster names differ; compare --cluster and --join on both sidecars"
	case h.version < helloVersion:
		return codeVersion,
			fmt.Sprintf("peer protocol version %d is not supported (need %d); upgrade the older sidecar",
				h.version, helloVersion)
	case h.from.ClusterID != own.ClusterID && h.from.ClusterID != [16]byte{} && own.ClusterID != [16]byte{}:
		return codeOtherClusterID, "two clusters with the same name were bootstrapped separately; " +
			"stop the sidecars of one, empty their data directories and let them join the other"
	case h.to != uuid.Nil() && h.to.String() != own.Node:
		return codeOtherNode, "a different node now has this address"
	}
	return codeAccepted, ""
}
