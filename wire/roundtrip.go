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

var (
	errCorrelationMismatch = errors.New("response has the wrong correlation id")
	errTooLong             = errors.New("request has a string that is too long for its version")
)

// roundTripCorrelation is the correlation id of the requests that this package encodes.
const roundTripCorrelation = 1

// SendFrame writes a size-prefixed request frame, and reads only the size of the response, which may be up to limit. No
// other request may be in flight on conn.
func SendFrame(conn io.ReadWriter, request []byte, limit int) (size int, err error) {
	if _, err := conn.Write(request); err != nil {
		return 0, err
	}
	var head [4]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return 0, err
	}
	size = int(int32(binary.BigEndian.Uint32(head[:])))
	if size < 4 || size > limit {
		return 0, &InvalidFrameError{head}
	}
	return size, nil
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
	request := formatRequest(clientID, req)
	if request == nil {
		return nil, errTooLong
	}
	size, err := SendFrame(conn, request, limit)
	if err != nil {
		return nil, err
	}
	frame, err := ReadBytes(conn, int64(size))
	if err != nil {
		return nil, err
	}
	if binary.BigEndian.Uint32(frame) != roundTripCorrelation {
		return nil, errCorrelationMismatch
	}
	version := req.GetVersion()
	_, isAPIVersions := req.(*kmsg.ApiVersionsRequest)
	if isAPIVersions && len(frame) >= 6 && int16(binary.BigEndian.Uint16(frame[4:])) == kerr.UnsupportedVersion.Code {
		version = 0
	}
	return DecodeResponse(req.Key(), version, frame)
}

func formatRequest(clientID string, req kmsg.Request) []byte {
	var opts []kmsg.RequestFormatterOpt
	if clientID != "" {
		opts = append(opts, kmsg.FormatterClientID(clientID))
	}
	return kmsg.NewRequestFormatter(opts...).AppendRequest(nil, Unlimited(req), roundTripCorrelation)
}
