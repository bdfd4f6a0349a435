package proxy

import (
	"net"

	"golang.org/x/sys/unix"
)

// control calls f with a TCP connection's file descriptor. It does nothing for other connections, such as a test's
// pipe. An error means that the connection was closed locally.
func control(conn net.Conn, f func(fd int)) error {
	tcp, ok := socketOf(conn)
	if !ok {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(func(fd uintptr) { f(int(fd)) })
}

// idleConnBroken reports whether an idle connection is unusable: a read would return EOF, an error or unsolicited
// bytes. It does not block.
func idleConnBroken(conn net.Conn) bool {
	gone := false
	err := control(conn, func(fd int) {
		var b [1]byte
		_, _, err := unix.Recvfrom(fd, b[:], unix.MSG_PEEK|unix.MSG_DONTWAIT)
		gone = err != unix.EAGAIN && err != unix.EINTR
	})
	return err != nil || gone
}

// hungUp reports whether the remote end has closed or half-closed the connection, even if unread data remains. It does
// not block.
func hungUp(conn net.Conn) bool {
	gone := false
	err := control(conn, func(fd int) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		n, err := unix.Poll(polled, 0)
		gone = err == nil && n > 0
	})
	return err != nil || gone
}

// disablePacing turns off TCP pacing on a loopback connection. Where BBR is the default, it paces loopback traffic with
// a timer per segment, which takes a third of the proxy's time. Other connections keep the system default.
func disablePacing(conn net.Conn) {
	if remote, ok := conn.RemoteAddr().(*net.TCPAddr); !ok || !remote.IP.IsLoopback() {
		return
	}

	// Reno is in every kernel and needs no privileges. A failure only costs performance.
	_ = control(conn, func(fd int) { _ = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, "reno") })
}
