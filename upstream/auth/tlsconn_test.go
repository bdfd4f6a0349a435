package auth

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// countingConn counts the calls that would be system calls.
type countingConn struct {
	net.Conn
	reads, writes int
}

func (c *countingConn) Read(p []byte) (int, error)  { c.reads++; return c.Conn.Read(p) }
func (c *countingConn) Write(p []byte) (int, error) { c.writes++; return c.Conn.Write(p) }

// withTLSPair runs f on a fake clock with both ends of a connection, for TLS 1.2 and 1.3.
func withTLSPair(t *testing.T, f func(t *testing.T, client, server *TLSConn)) {
	public, key, _ := ed25519.GenerateKey(nil)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, key)
	if err != nil {
		t.Fatal(err)
	}
	for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
		synctest.Test(t, func(t *testing.T) {
			config := &tls.Config{MaxVersion: version, InsecureSkipVerify: true, DynamicRecordSizingDisabled: true,
				Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}
			near, far := net.Pipe()
			defer func() { _, _ = near.Close(), far.Close() }()
			client, server := TLSClient(&countingConn{Conn: near}, config), TLSServer(&countingConn{Conn: far}, config)
			go func() { _ = server.Handshake() }()
			if err := client.Handshake(); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			*client.NetConn().(*countingConn) = countingConn{Conn: near}
			*server.NetConn().(*countingConn) = countingConn{Conn: far}
			f(t, client, server)
		})
	}
}

// transfer sends size random bytes in one write, and reads them in pieces.
func transfer(t *testing.T, from, to *TLSConn, size, piece int) {
	t.Helper()
	sent, buf := make([]byte, size), make([]byte, piece)
	_, _ = rand.Read(sent)
	go func() {
		if n, err := from.Write(sent); n != size || err != nil {
			t.Errorf("wrote %d of %d bytes: %v", n, size, err)
		}
	}()
	for left := sent; len(left) > 0; {
		n, err := to.Read(buf)
		if err != nil || !bytes.HasPrefix(left, buf[:n]) {
			t.Fatalf("wrong bytes %d before the end of %d, read in pieces of %d: %v", len(left), size, piece, err)
		}
		left = left[n:]
	}
	synctest.Wait()
}

func TestTLSConnMovesManyRecordsPerCall(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, server *TLSConn) {
		transfer(t, client, server, 64*recordBytes, 256<<10)
		writes, reads := client.NetConn().(*countingConn).writes, server.NetConn().(*countingConn).reads
		if writes != 4 || reads > 8 {
			t.Errorf("64 records took %d writes and %d reads", writes, reads)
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
			if c.socket.in != nil || c.socket.out != nil {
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
		client.socket.batching.Store(1)
		_, _ = client.Conn.Write([]byte("last words"))
		client.socket.batching.Store(0)
		go func() { _ = client.CloseWrite() }()
		buf := make([]byte, 64<<10)
		if n, err := server.Read(buf); err != nil || string(buf[:n]) != "last words" {
			t.Fatalf("got %q, %v", buf[:n], err)
		}
		if _, err := server.Read(buf[:1]); err != io.EOF {
			t.Fatalf("got %v, want EOF", err)
		}
	})
}

func TestTLSConnFailsForGoodAfterAPartialWrite(t *testing.T) {
	withTLSPair(t, func(t *testing.T, client, _ *TLSConn) {
		_ = client.SetWriteDeadline(time.Now().Add(time.Second))
		if _, err := client.Write(make([]byte, 64<<10)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("got %v, want a timeout", err)
		}
		_ = client.SetWriteDeadline(time.Time{})
		if _, err := client.Write([]byte{1}); err == nil || client.socket.out != nil {
			t.Fatalf("got %v, want an error and no buffer", err)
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
