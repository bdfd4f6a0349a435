package peer

import (
	"context"
	"net"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/replicate/peer/peertest"
	"golang.org/x/sys/unix"
)

// Both ends of a loopback connection disable pacing and time out on unacknowledged data.
func TestPeerSocketOptionsAreSet(t *testing.T) {
	d := &peertest.Directory{}
	a, b := openTestPeer(t, d, nil), openTestPeer(t, d, nil)
	conn, _, err := a.Dial(context.Background(), b.id.Node, KindForward)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	dialled := conn.(*countedConn).Conn
	for side, conn := range map[string]net.Conn{"dialled": dialled, "accepted": b.nextConn().conn.(*incomingConn).raw} {
		raw, err := conn.(*net.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		err = raw.Control(func(fd uintptr) {
			if name, err := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION); err != nil || name != "reno" {
				t.Errorf("%s: congestion control %q, %v", side, name, err)
			}
			if ms, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT); err != nil || ms != 30_000 {
				t.Errorf("%s: user timeout %d ms, %v", side, ms, err)
			}
			if on, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NODELAY); err != nil || on == 0 {
				t.Errorf("%s: Nagle is on, %v", side, err)
			}
			if on, err := unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE); err != nil || on == 0 {
				t.Errorf("%s: no keep-alive, %v", side, err)
			}
			for option, want := range map[int]int{unix.TCP_KEEPIDLE: 10, unix.TCP_KEEPINTVL: 5, unix.TCP_KEEPCNT: 4} {
				if got, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, option); err != nil || got != want {
					t.Errorf("%s: keep-alive option %d is %d, want %d; %v", side, option, got, want, err)
				}
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
