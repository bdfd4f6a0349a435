package auth

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// refusingBroker returns a connection to a broker that fails a login with the given message.
func refusingBroker(message string) net.Conn {
	ours, theirs := net.Pipe()
	go func() {
		defer func() { _ = theirs.Close() }()
		for _, response := range []kmsg.Response{
			&kmsg.SASLHandshakeResponse{Version: 1},
			&kmsg.SASLAuthenticateResponse{Version: 1, ErrorCode: kerr.SaslAuthenticationFailed.Code, ErrorMessage: &message},
		} {
			var size uint32
			_ = binary.Read(theirs, binary.BigEndian, &size)
			frame := make([]byte, size)
			_, _ = io.ReadFull(theirs, frame)
			body := response.AppendTo(frame[4:8])
			_, _ = theirs.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...))
		}
	}()
	return ours
}

func TestThrottlingKeepsCredentialsAndDelaysOnlyThatBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "client.properties")
		const text = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=a\nsasl.password=b"
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := Load(file)
		if err != nil {
			t.Fatal(err)
		}
		creds := c.current()
		for _, step := range []struct {
			broker  string
			seconds int // how long the login waits, rounded down
		}{{"a:9098", 0}, {"b:9098", 0}, {"a:9098", 1}} {
			start := time.Now()
			_, err := c.Authenticate(t.Context(), refusingBroker("[id]: Too many connects"), step.broker)
			if !errors.Is(err, ErrThrottled) || errors.Is(err, kerr.SaslAuthenticationFailed) ||
				int(time.Since(start).Seconds()) != step.seconds {
				t.Errorf("%s: got %v after %v", step.broker, err, time.Since(start))
			}
		}
		if time.Sleep(reloadInterval); c.current() != creds {
			t.Error("throttling discarded the credentials")
		}
		_, _ = c.Authenticate(t.Context(), refusingBroker("[id]: Access denied"), "a:9098")
		if time.Sleep(reloadInterval); c.current() == creds {
			t.Error("a rejection did not discard the credentials")
		}
	})
}
