package auth

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
)

// socketConn counts the reads that would be system calls. While corked is set it collects writes, as the buffer of
// a socket would; a net.Pipe has none.
type socketConn struct {
	net.Conn
	reads  int
	corked *bytes.Buffer
}

func (c *socketConn) Read(p []byte) (int, error) { c.reads++; return c.Conn.Read(p) }

func (c *socketConn) Write(p []byte) (int, error) {
	if c.corked != nil {
		return c.corked.Write(p)
	}
	return c.Conn.Write(p)
}

// sendTogether delivers all records that write produces on c at once.
func sendTogether(c *TLSConn, write func()) {
	socket, records := c.NetConn().(*socketConn), new(bytes.Buffer)
	socket.corked = records
	write()
	socket.corked = nil
	go func() { _, _ = records.WriteTo(socket.Conn) }()
}

// withTLSPair runs f on a fake clock with both ends of a connection, for TLS 1.2 and 1.3.
func withTLSPair(t *testing.T, f func(t *testing.T, client, server *TLSConn)) {
	cert := tlstest.SelfSigned(t, "")
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		synctest.Test(t, func(t *testing.T) {
			config := &tls.Config{MaxVersion: version, InsecureSkipVerify: true, DynamicRecordSizingDisabled: true,
				Certificates: []tls.Certificate{cert.TLS()}}
			near, far := net.Pipe()
			defer func() { _, _ = near.Close(), far.Close() }()
			client, server := TLSClient(&socketConn{Conn: near}, config), TLSServer(&socketConn{Conn: far}, config)
			go func() { _ = server.Handshake() }()
			if err := client.Handshake(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			*client.NetConn().(*socketConn) = socketConn{Conn: near}
			*server.NetConn().(*socketConn) = socketConn{Conn: far}
			f(t, client, server)
		})
	}
}

// transfer sends size random bytes in one write, and reads them in pieces.
func transfer(t *testing.T, from, to *TLSConn, size, piece int) {
	t.Helper()
	sent, buf := make([]byte, size), make([]byte, piece)
	_, _ = rand.Read(sent)
	sendTogether(from, func() {
		if n, err := from.Write(sent); n != size || err != nil {
			t.Errorf("wrote %d of %d bytes: %v", n, size, err)
		}
	})
	for left := sent; len(left) > 0; {
		n, err := to.Read(buf)
		if err != nil || !bytes.HasPrefix(left, buf[:n]) {
			t.Fatalf("wrong bytes %d before the end of %d, read in pieces of %d: %v", len(left), size, piece, err)
		}
		left = left[n:]
	}
	synctest.Wait()
}

func TestTLSConnReadsManyRecordsPerCall(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, server *TLSConn) {
		transfer(t, client, server, 64*recordBytes, 256<<10)
		if reads := server.NetConn().(*socketConn).reads; reads > 8 {
			t.Errorf("64 records took %d reads", reads)
		}
	})
}

// The clock only advances if something waits for it, and a read that waited for more bytes would deadlock.
func TestTLSConnDelaysNothingAndIdlesWithoutBuffers(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, server *TLSConn) {
		start := time.Now()
		for _, size := range []int{1, recordBytes, recordBytes + 1, smallBatch, 256 << 10, largeBatch + 1, 1 << 20} {
			for _, piece := range []int{4 << 10, recordBytes + 1, 64 << 10, 2 << 20} {
				transfer(t, client, server, size, piece)
				transfer(t, server, client, size, piece)
			}
		}
		if waited := time.Since(start); waited > 0 {
			t.Errorf("waited for %v", waited)
		}
		for _, c := range []*TLSConn{client, server} {
			go func() { _, _ = c.Read(make([]byte, 4<<10)) }()
			synctest.Wait()
			if c.socket.in != nil {
				t.Error("an idle connection holds a buffer")
			}
		}
	})
}

func TestTLSConnReadsOnAfterATimeout(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, server *TLSConn) {
		_ = server.SetReadDeadline(time.Now().Add(time.Second))
		_, err := server.Read(make([]byte, 64<<10))
		if !errors.Is(err, os.ErrDeadlineExceeded) || server.socket.in != nil {
			t.Fatalf("got %v, want a timeout and no buffer", err)
		}
		_ = server.SetReadDeadline(time.Time{})
		transfer(t, client, server, 1<<20, 64<<10)
	})
}

func TestTLSConnReturnsDataBeforeAnErrorInTheSameBatch(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, server *TLSConn) {
		sendTogether(client, func() {
			_, _ = client.Write([]byte("last words"))
			_ = client.CloseWrite()
			_ = client.SetWriteDeadline(time.Time{}) // CloseWrite sets one
		})
		buf := make([]byte, 64<<10)
		if n, err := server.Read(buf); err != nil || string(buf[:n]) != "last words" {
			t.Fatalf("got %q, %v", buf[:n], err)
		}
		if _, err := server.Read(buf[:1]); err != io.EOF {
			t.Fatalf("got %v, want EOF", err)
		}
	})
}

func TestTLSConnClosesSoonIfThePeerDoesNotRead(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, _ *TLSConn) {
		start := time.Now()
		if _ = client.Close(); time.Since(start) > closeTimeout {
			t.Errorf("Close took %v", time.Since(start))
		}
	})
}
