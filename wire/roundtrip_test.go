package wire

import (
	"bytes"
	"errors"
	"io"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// cannedConn discards writes and returns a fixed response.
type cannedConn struct{ io.Reader }

func (cannedConn) Write(b []byte) (int, error) { return len(b), nil }

func TestUnexpectedResponses(t *testing.T) {
	versions := kmsg.NewPtrApiVersionsRequest()
	versions.Version = 4
	old := kmsg.NewPtrApiVersionsResponse() // from a broker without version 4
	old.ErrorCode = kerr.UnsupportedVersion.Code
	long := kmsg.NewPtrApiVersionsResponse()
	long.Version = 4
	for key := range int16(30_000) {
		long.ApiKeys = append(long.ApiKeys, kmsg.ApiVersionsResponseApiKey{ApiKey: key})
	}
	for name, response := range map[string][]byte{"an old broker": AppendResponse(nil, 1, old), "a long response": AppendResponse(nil, 1, long)} {
		resp, err := RoundTrip(cannedConn{bytes.NewReader(response)}, "", versions, 1<<20)
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if got := resp.(*kmsg.ApiVersionsResponse); got.ErrorCode == 0 && len(got.ApiKeys) != len(long.ApiKeys) {
			t.Errorf("%s: %d api keys", name, len(got.ApiKeys))
		}
	}
	other := (*InvalidFrameError)(nil)
	for text, want := range map[string]func(error) bool{
		"HTTP/1.1 400 Bad Request":          func(err error) bool { return errors.As(err, &other) },
		"\xff\xff\xff\xff":                  func(err error) bool { return errors.As(err, &other) },
		"\x00\x00\x00\x10half":              func(err error) bool { return errors.Is(err, io.ErrUnexpectedEOF) },
		"":                                  func(err error) bool { return errors.Is(err, io.EOF) },
		string(AppendResponse(nil, 2, old)): func(err error) bool { return errors.Is(err, errCorrelationMismatch) },
	} {
		if _, err := RoundTrip(cannedConn{bytes.NewReader([]byte(text))}, "", versions, 1<<20); !want(err) {
			t.Errorf("%.30q: %v", text, err)
		}
	}
	if _, err := RoundTrip(cannedConn{bytes.NewReader(AppendResponse(nil, 1, long))}, "", versions, 1000); !errors.As(err, &other) {
		t.Errorf("response over the limit: %v", err)
	}
}
