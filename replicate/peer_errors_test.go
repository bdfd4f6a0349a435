package replicate

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestHandshakeTimeoutIsNotBlamedOnTheJoinToken(t *testing.T) {
	for _, sent := range []int{0, 32} { // the peer hangs before or after its nonce
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			defer ours.Close()
			go io.Copy(io.Discard, theirs)
			go theirs.Write(make([]byte, sent))
			_ = ours.SetDeadline(time.Now().Add(helloTimeout))
			_, err := authenticator{token: []byte("secret")}.sendHello(ours, []byte("hello"))
			if err == nil || !strings.Contains(err.Error(), "timed out") || strings.Contains(err.Error(), "token") {
				t.Errorf("after %d bytes: %v", sent, err)
			}
		})
	}
}

func TestGossipNetworkErrorsAreNotRefusals(t *testing.T) {
	timeout := &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded}
	for line, want := range map[string]string{
		"failed to receive: " + timeout.Error():                                    "gossip connection timed out",
		"failed to receive and remove the stream label header: " + timeout.Error(): "gossip connection timed out",
		"failed to receive: " + io.ErrUnexpectedEOF.Error():                        "gossip connection closed",
		"failed to receive: no installed keys could decrypt the message":           "refused",
	} {
		var log bytes.Buffer
		g := &gossip{log: slog.New(slog.NewTextHandler(&log, nil))}
		_, _ = (&gossipLog{g}).Write([]byte("[ERR] memberlist: " + line + " from=127.0.0.1:1\n"))
		if !strings.Contains(log.String(), want) || (g.rejections.Load() == 1) != (want == "refused") {
			t.Errorf("%s: %d refusals, log: %s", line, g.rejections.Load(), &log)
		}
	}
}
