package peer

import (
	"net"

	"golang.org/x/sys/unix"
)

// setSocketOptions sets the TCP options that package net does not expose. TCP_USER_TIMEOUT closes the connection if
// sent data stays unacknowledged for unackedTimeout, a case that keep-alive does not cover. Loopback connections use
// Reno, because where BBR is the default it would pace them needlessly, with a timer per segment.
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
	// Best effort: the connection works without these. Reno is in every kernel and needs no privileges.
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(unackedTimeout.Milliseconds()))
		if local {
			_ = unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno")
		}
	})
}
