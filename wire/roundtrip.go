package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// InvalidFrameError is returned when the first four bytes of a response are not a valid frame size, or exceed the
// limit.
type InvalidFrameError struct{ First [4]byte }

func (e *InvalidFrameError) Error() string {
	if name := Sniff(e.First[:]); name != "" {
		return fmt.Sprintf("response starts with %q (%s)", e.First, name)
	}
	return fmt.Sprintf("response starts with %q, an invalid frame size of %d bytes",
		e.First, binary.BigEndian.Uint32(e.First[:]))
}

var errCorrelationMismatch = errors.New("response has the wrong correlation id")

// RoundTripFrame writes a size-prefixed request frame and returns the response frame without its size prefix. The
// response may be up to limit bytes long. No other request may be in flight on conn.
func RoundTripFrame(conn io.ReadWriter, request []byte, limit int) ([]byte, error) {
	if _, err := conn.Write(request); err != nil {
		return nil, err
	}
	var head [4]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return nil, err
	}
	size := int64(int32(binary.BigEndian.Uint32(head[:])))
	if size < 4 || size > int64(limit) {
		return nil, &InvalidFrameError{head}
	}
	return ReadBytes(conn, size)
}

// ReadBytes reads exactly size bytes. The buffer grows as data arrives, so a bogus size cannot cause a large
// allocation.
func ReadBytes(from io.Reader, size int64) ([]byte, error) {
	var whole bytes.Buffer
	_, err := io.CopyN(&whole, from, size)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return whole.Bytes(), err
}

// RoundTrip sends req on conn and returns the decoded response. An empty clientID is sent as null. A broker that does
// not support the version of an ApiVersions request responds in version 0 (KIP-511), which is handled here.
func RoundTrip(conn io.ReadWriter, clientID string, req kmsg.Request, limit int) (kmsg.Response, error) {
	const correlation = 1
	var opts []kmsg.RequestFormatterOpt
	if clientID != "" {
		opts = append(opts, kmsg.FormatterClientID(clientID))
	}
	frame, err := RoundTripFrame(conn, kmsg.NewRequestFormatter(opts...).AppendRequest(nil, req, correlation), limit)
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(frame) != correlation {
		return nil, errCorrelationMismatch
	}
	version := req.GetVersion()
	_, isAPIVersions := req.(*kmsg.ApiVersionsRequest)
	if isAPIVersions && len(frame) >= 6 && int16(binary.BigEndian.Uint16(frame[4:])) == kerr.UnsupportedVersion.Code {
		version = 0
	}
	return DecodeResponse(req.Key(), version, frame)
}
