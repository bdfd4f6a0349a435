package proxy

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/upstream/auth"
)

// tlsOverLoopback returns a sender that writes one record at a time, as Java does, and the sidecar's end.
func tlsOverLoopback(t *testing.T) (sender *tls.Conn, receiver *auth.TLSConn) {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(err)
	defer func() { _ = listener.Close() }()
	near, err := net.Dial("tcp", listener.Addr().String())
	must(err)
	far, err := listener.Accept()
	must(err)
	t.Cleanup(func() { _, _ = near.Close(), far.Close() })
	config := &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{tlstest.SelfSigned(t, "").TLS()}}
	sender, receiver = tls.Server(far, config), auth.TLSClient(near, config)
	go func() { _ = sender.Handshake() }()
	must(receiver.Handshake())
	return sender, receiver
}

// untimed is a transfer that sets no deadlines.
type untimed struct{}

func (untimed) makeRoom(n int) int           { return n }
func (untimed) begin()                       {}
func (untimed) moved(_ int, err error) error { return err }

// recorder is a connection that keeps what is written to it.
type recorder struct {
	net.Conn
	written bytes.Buffer
}

func (r *recorder) Write(p []byte) (int, error) { return r.written.Write(p) }

// Nothing follows a frame until it has been moved, so waiting for one byte too many would time out.
func TestFramesFromTLSAreMovedWithoutWaitingForMore(t *testing.T) {
	for _, capacity := range []int{0, 1} { // without and with a bulk buffer
		sender, receiver := tlsOverLoopback(t)
		_ = receiver.SetReadDeadline(time.Now().Add(time.Minute))
		mover, in := frameMover{splices: make(chan struct{}, capacity)}, frameReader{conn: receiver}
		for _, size := range []int{spliceThreshold, 9, bulkBuffer + 1, 9, 2 * bulkBuffer, 3 << 20, 9} {
			frame, dst := make([]byte, size), &recorder{}
			_, _ = rand.Read(frame)
			go func() { _, _ = sender.Write(frame) }()
			err := in.fill(8)
			if err == nil {
				err = mover.move(dst, &in, size, untimed{})
			}
			if err != nil || !bytes.Equal(dst.written.Bytes(), frame) {
				t.Fatalf("frame of %d bytes was not moved intact: %v", size, err)
			}
		}
		if len(mover.splices) > 0 || in.pooled != nil {
			t.Error("an idle connection holds a buffer")
		}
	}
}

func TestTLSSenderThatStopsWithinAFrame(t *testing.T) {
	sender, receiver := tlsOverLoopback(t)
	dst := &recorder{}
	move := func(timeout time.Duration) error {
		_ = receiver.SetReadDeadline(time.Now().Add(timeout))
		return new(frameMover).move(dst, &frameReader{conn: receiver}, 1<<20, untimed{})
	}
	_, _ = sender.Write([]byte("slow"))
	wait.For(t, "an incomplete chunk is passed on", func() bool {
		if err := move(10 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("got %v from a silent sender, want a timeout", err)
		}
		return dst.written.String() == "slow"
	})
	go func() { _ = sender.Close() }()
	if err := move(time.Minute); err != io.ErrUnexpectedEOF {
		t.Fatalf("got %v from a closed sender, want an unexpected EOF", err)
	}
}
