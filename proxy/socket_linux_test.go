package proxy

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// socketPair returns both ends of a loopback connection.
func socketPair(t *testing.T) (near, far *net.TCPConn) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	dialed, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { dialed.Close() })
	accepted, err := ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { accepted.Close() })
	return dialed.(*net.TCPConn), accepted.(*net.TCPConn)
}

func TestLoopbackConnectionsAreNotPaced(t *testing.T) {
	conn, _ := socketPair(t)
	disablePacing(conn)
	var name string
	var err error
	if cerr := control(conn, func(fd int) {
		name, err = unix.GetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION)
	}); cerr != nil || err != nil {
		t.Fatal(cerr, err)
	}
	if name != "reno" {
		t.Fatalf("congestion control %q, want reno", name)
	}
}

func TestCloseIsDetectedWithoutReading(t *testing.T) {
	near, far := socketPair(t)
	if idleConnBroken(near) || hungUp(near) {
		t.Error("a connection that is open and idle counts as broken")
	}
	if _, err := far.Write([]byte("unread bytes")); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "unsolicited data", func() bool { return idleConnBroken(near) })
	if hungUp(near) {
		t.Error("unread bytes count as a disconnect")
	}
	if err := far.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "a disconnect after unread bytes", func() bool { return hungUp(near) })
	if idleConnBroken(far) || hungUp(far) {
		t.Error("the half that is still open counts as broken")
	}
	near.Close()
	if !idleConnBroken(near) || !hungUp(near) {
		t.Error("a connection that we have closed counts as open")
	}
}

func TestNonTCPConnectionsNeverAppearClosed(t *testing.T) {
	near, far := net.Pipe()
	defer near.Close()
	far.Close()
	disablePacing(near)
	if idleConnBroken(near) || hungUp(near) {
		t.Error("a pipe has no descriptor and must count as open")
	}
}
