package upstream

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// NoReply says that the first bytes of an answer announce no frame, or one that is too large.
type NoReply struct{ First [4]byte }

func (e *NoReply) Error() string {
	if name := wire.Sniff(e.First[:]); name != "" {
		return fmt.Sprintf("it answered with %q, which is %s", e.First, name)
	}
	return fmt.Sprintf("it answered with %q, or %d bytes", e.First, binary.BigEndian.Uint32(e.First[:]))
}

var errCorrelationMismatch = errors.New("an answer to another request")

// Exchange sends the frame of a request, its size in front, on a connection without other requests, and gives that of the reply,
// without its size.
func Exchange(conn io.ReadWriter, request []byte, limit int) ([]byte, error) {
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	var head [4]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return nil, err
	}
	size := int64(int32(binary.BigEndian.Uint32(head[:])))
	if size < 4 || size > int64(limit) {
		return nil, &NoReply{head}
	}
	return ReadBytes(conn, size)
}

// ReadBytes reads as many bytes as a length has announced. Their memory grows as they come, so that a false length costs nothing.
func ReadBytes(from io.Reader, size int64) ([]byte, error) {
	var whole bytes.Buffer
	_, err := io.CopyN(&whole, from, size)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return whole.Bytes(), err
}

// Ask exchanges a request of our own. Client id "" is none. A broker that does not know our version of ApiVersions answers in version 0
// (KIP-511).
func Ask(conn io.ReadWriter, clientID string, req kmsg.Request, limit int) (kmsg.Response, error) {
	const correlation = 1
	var opts []kmsg.RequestFormatterOpt
	if clientID != "" {
		opts = append(opts, kmsg.FormatterClientID(clientID))
	}
	frame, err := Exchange(conn, kmsg.NewRequestFormatter(opts...).AppendRequest(nil, req, correlation), limit)
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(frame) != correlation {
		return nil, errCorrelationMismatch
	}
	version := req.GetVersion()
	if _, asksVersions := req.(*kmsg.ApiVersionsRequest); asksVersions && len(frame) >= 6 && int16(binary.BigEndian.Uint16(frame[4:])) == kerr.UnsupportedVersion.Code {
		version = 0
	}
	return wire.DecodeResponse(req.Key(), version, frame)
}
