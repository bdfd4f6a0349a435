package replicate

import (
	"net"

	"golang.org/x/sys/unix"
)

// setSocketOptions sets what net does not. If a peer does not take sent data within unackedTimeout, its connection is closed; keep-alive
// does not help while data is unacknowledged. Within this host the kernel must not pace: where BBR is the default, it would
// pace loopback by its estimate of a path that has none, with a timer per segment.
func setSocketOptions(conn net.Conn) {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return
	}
	local := isLoopback(tcp.RemoteAddr())
	// The connection also works without any of it. Reno is in every kernel, and free to use.
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unackedTimeout.Milliseconds()))
		if local {
			_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno")
		}
	})
}
