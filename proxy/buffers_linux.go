package proxy

import (
	"math"
	"net"

	"golang.org/x/sys/unix"
)

// capBuffers limits each of a socket's buffers to size bytes of payload, and reports whether it could. The socket must
// be connected: before the handshake, a small buffer would also fix a small window scale.
func capBuffers(conn net.Conn, size int) bool {
	tcp, ok := socketOf(conn)
	if !ok || tcp.SetReadBuffer(size) != nil {
		return false
	}
	limitUnsent(conn, size)
	return true
}

// limitUnsent makes writes block while size bytes wait to be sent. Unlike SO_SNDBUF, it does not limit the bytes in
// flight, so a long link keeps its throughput.
func limitUnsent(conn net.Conn, size int) {
	_ = control(conn, func(fd int) { _ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, size) })
}

// growReceiveBuffer raises a socket's receive buffer to size bytes of payload, or to the kernel's limit. It returns how
// much memory the buffer can then take. No read may be in progress. A failure only costs throughput.
//
// SO_RCVBUF stops at net.core.rmem_max, usually 208 KiB, which is 7 MB/s at 30 ms. An unlocked buffer instead grows to
// fit SO_RCVLOWAT, up to the limit of autotuning, net.ipv4.tcp_rmem.
func growReceiveBuffer(conn net.Conn, size int) (memory int) {
	size = min(size, math.MaxInt32/receiveOverhead)
	_ = control(conn, func(fd int) {
		set := func(option, value int) { _ = unix.SetsockoptInt(fd, unix.SOL_SOCKET, option, value) }
		get := func(option int) int {
			value, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, option)
			return value
		}

		locks, err := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_BUF_LOCK)
		if err != nil {
			// Linux before 5.15 cannot unlock a buffer.
			set(unix.SO_RCVBUF, size)
			_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP, size)
			memory = get(unix.SO_RCVBUF)
			return
		}

		set(unix.SO_BUF_LOCK, locks&^unix.SOCK_RCVBUF_LOCK)
		set(unix.SO_RCVLOWAT, size)
		accepted := get(unix.SO_RCVLOWAT)
		set(unix.SO_RCVLOWAT, 1)

		// The kernel accepts half of its own limit. If that limit is the lower one, the buffer needs no lock.
		if accepted < size {
			memory = max(get(unix.SO_RCVBUF), 2*accepted)
			return
		}
		set(unix.SO_BUF_LOCK, locks|unix.SOCK_RCVBUF_LOCK)
		memory = get(unix.SO_RCVBUF)
	})
	return memory
}
