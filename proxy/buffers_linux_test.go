package proxy

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"
)

// QueuedBytes returns how many bytes wait in the sockets to clients and brokers.
func (p *Proxy) QueuedBytes() (total int) {
	count := func(conn net.Conn) {
		_ = control(conn, func(fd int) {
			unread, _ := unix.IoctlGetInt(fd, unix.SIOCINQ)
			unsent, _ := unix.IoctlGetInt(fd, unix.SIOCOUTQNSD)
			total += unread + unsent
		})
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		count(c.client)
		c.mu.Lock()
		for _, up := range c.upstreams {
			if up.dialSucceeded.Load() {
				count(up.conn)
			}
		}
		c.mu.Unlock()
	}
	return total
}

// SocketMemoryUsed returns how much of Config.SocketMemory is taken.
func (p *Proxy) SocketMemoryUsed() int {
	p.buffers.mu.Lock()
	defer p.buffers.mu.Unlock()
	return p.buffers.used
}

func socketOption(conn net.Conn, level, option int) (value int, err error) {
	_ = control(conn, func(fd int) { value, err = unix.GetsockoptInt(fd, level, option) })
	return value, err
}

// A frame that does not fit the window takes a second round trip.
func TestReceiveWindowGrowsToFitAFrame(t *testing.T) {
	const frame = 1 << 20
	conn, _ := socketPair(t)
	if _, err := socketOption(conn, unix.SOL_SOCKET, unix.SO_BUF_LOCK); err != nil {
		t.Skip("this needs Linux 5.15:", err)
	}
	budget := bufferBudget{limit: 16 << 20}
	budget.add(conn).growReceive(frame)

	buffer, _ := socketOption(conn, unix.SOL_SOCKET, unix.SO_RCVBUF)
	window, _ := socketOption(conn, unix.IPPROTO_TCP, unix.TCP_WINDOW_CLAMP)
	if buffer < frame || window < frame {
		t.Errorf("buffer of %d bytes and window of %d, want at least %d", buffer, window, frame)
	}
	if lowWater, _ := socketOption(conn, unix.SOL_SOCKET, unix.SO_RCVLOWAT); lowWater != 1 {
		t.Errorf("a read waits for %d bytes", lowWater)
	}
}

func TestLargeBuffersLeaveRoomForModestOnes(t *testing.T) {
	budget := bufferBudget{limit: 2 << 20}
	for i, wantKiB := range []int{1600, 256, 256, 192, 64} {
		conn, _ := socketPair(t)
		if got := budget.add(conn).growSend(50 << 20); got != wantKiB<<10 {
			t.Errorf("socket %d got %d KiB, want %d", i, got>>10, wantKiB)
		}
	}
}

func TestClosedSocketTakesNoBudget(t *testing.T) {
	budget := bufferBudget{limit: 16 << 20}
	conn, _ := socketPair(t)
	socket := budget.add(conn)
	socket.release()

	socket.growSend(1 << 20)
	socket.growReceive(1 << 20)
	if budget.used != 0 {
		t.Errorf("%d bytes are taken", budget.used)
	}
}
