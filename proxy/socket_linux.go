package proxy

import (
	"fmt"
	"net"
	"sync"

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

// lowWaterIsSafe reports whether the kernel ends a wait for SO_RCVLOWAT bytes when the receive buffer is full. In
// old kernels, the reader and the sender can wait for each other.
var lowWaterIsSafe = sync.OnceValue(func() bool {
	var name unix.Utsname
	var major, minor int
	_ = unix.Uname(&name)
	_, _ = fmt.Sscanf(unix.ByteSliceToString(name.Release[:]), "%d.%d", &major, &minor)
	return major > 5 || major == 5 && minor >= 10
})

// setLowWater makes a blocked read wait until n bytes have arrived or the connection has closed.
func setLowWater(conn net.Conn, n int) {
	if lowWaterIsSafe() {
		_ = control(conn, func(fd int) { _ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVLOWAT, n) })
	}
}

// hasUnread reports whether the socket has received bytes that have not been read.
func hasUnread(conn net.Conn) bool {
	n := 0
	_ = control(conn, func(fd int) { n, _ = unix.IoctlGetInt(fd, unix.SIOCINQ) })
	return n > 0
}
