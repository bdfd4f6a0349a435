package admin_test

import (
	"bufio"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
)

// pipeListener is a listener with unbuffered in-memory connections: a write blocks until the other side reads.
type pipeListener struct {
	accepted chan net.Conn
	closed   chan struct{}
}

func (p pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.accepted:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p pipeListener) Close() error   { close(p.closed); return nil }
func (p pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// request waits for the server to accept a connection and sends a request on it.
func (p pipeListener) request(t *testing.T, path string, headers ...string) net.Conn {
	t.Helper()
	client, server := net.Pipe()
	p.accepted <- server
	if _, err := io.WriteString(client, "GET "+path+" HTTP/1.1\r\nHost: localhost\r\n"+strings.Join(append(headers, "", ""), "\r\n")); err != nil {
		t.Fatal(err)
	}
	return client
}

// A kubelet probe gets through even if all connections are held by scrapers that never read their responses.
func TestScrapersThatHangAreCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
		s := admin.Serve(l, nil, healthy(), slog.New(slog.DiscardHandler))
		defer s.Close()
		for range admin.MaxConnections {
			defer l.request(t, "/metrics").Close()
		}
		start := time.Now()
		probe := l.request(t, "/livez")
		defer probe.Close()
		resp, err := http.ReadResponse(bufio.NewReader(probe), nil)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if took := time.Since(start); resp.StatusCode != 200 || took > 31*time.Second {
			t.Errorf("status %d after %v", resp.StatusCode, took)
		}
	})
}
