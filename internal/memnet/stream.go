package memnet

import (
	"bytes"
	"cmp"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// bufferSize is how many bytes a stream takes in each direction before a write waits for the reader.
const bufferSize = 256 << 10

// pipe is one direction of a stream.
type pipe struct {
	route    route
	readable signal // wakes the reader
	writable signal // wakes the writer
	reverse  *pipe

	segments []segment
	sent     int // the first segments, which are on their way or have arrived; the rest wait for a cut to end
	size     int // bytes in segments
}

// segment is the data of one write, or the end of the stream.
type segment struct {
	data      []byte
	end       ending
	arrivesAt time.Time // zero until it is sent
}

type ending int

const (
	notEnded     ending = iota
	writesEnded         // by CloseWrite
	writerClosed        // by Close, so the writer does not read either
)

func (n *Network) newPipes(from, to *Host) (there, back *pipe) {
	there, back = &pipe{route: route{from, to}}, &pipe{route: route{to, from}}
	there.reverse, back.reverse = back, there
	for _, p := range []*pipe{there, back} {
		p.readable.L = &n.mu
		p.writable.L = &n.mu
	}
	return there, back
}

// transmit sends the segments that wait, unless the link is cut.
func (p *pipe) transmit(link Link) {
	if link.Cut || p.sent == len(p.segments) {
		return
	}
	arrivesAt := time.Now().Add(link.Delay)
	for ; p.sent < len(p.segments); p.sent++ {
		p.segments[p.sent].arrivesAt = arrivesAt
	}
	p.readable.Broadcast()
	p.reverse.writable.Broadcast() // a close also ends the reader's writes
}

// nextArrival returns when the first segment can be read, or zero if none is on its way.
func (p *pipe) nextArrival() time.Time {
	if p.sent == 0 {
		return time.Time{}
	}
	return p.segments[0].arrivesAt
}

// closeArrival returns when the reader learns that the writer has closed, or zero if that is not on its way.
func (p *pipe) closeArrival() time.Time {
	if p.sent == 0 || p.segments[p.sent-1].end != writerClosed {
		return time.Time{}
	}
	return p.segments[p.sent-1].arrivesAt
}

// take moves the data that has arrived into b. It leaves the end of the stream in place.
func (p *pipe) take(b []byte) (n int) {
	for n < len(b) && hasPassed(p.nextArrival()) && p.segments[0].end == notEnded {
		first := &p.segments[0]
		copied := copy(b[n:], first.data)
		n += copied
		first.data = first.data[copied:]
		if len(first.data) == 0 {
			first.data = nil
			p.segments = p.segments[1:]
			p.sent--
		}
	}
	p.size -= n
	p.writable.Broadcast()
	return n
}

// conn is one end of a stream.
type conn struct {
	network       *Network
	local, remote netip.AddrPort
	in, out       *pipe

	readDeadline, writeDeadline time.Time

	isWriting   bool // a Write is in progress, and others wait for it
	cannotWrite bool // after CloseWrite, or after a write to a peer that has closed
	isReset     bool
	isClosed    bool
}

func (n *Network) newConn(local, remote netip.AddrPort, in, out *pipe) *conn {
	c := &conn{network: n, local: local, remote: remote, in: in, out: out}
	n.streams[c] = struct{}{}
	return c
}

func (c *conn) Read(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()

	for {
		if err := c.failure("read", c.readDeadline); err != nil || len(b) == 0 {
			return 0, err
		}
		arrival := c.in.nextArrival()
		switch {
		case !hasPassed(arrival):
			c.in.readable.waitUntil(arrival, c.readDeadline)
		case c.in.segments[0].end != notEnded:
			return 0, io.EOF
		default:
			return c.in.take(b), nil
		}
	}
}

func (c *conn) Write(b []byte) (n int, err error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()

	for c.isWriting {
		c.out.writable.Wait()
	}
	c.isWriting = true
	defer func() {
		c.isWriting = false
		c.out.writable.Broadcast()
	}()

	for {
		if err := c.failure("write", c.writeDeadline); err != nil {
			return n, err
		}
		if c.cannotWrite {
			return n, c.opError("write", os.NewSyscallError("write", syscall.EPIPE))
		}

		fits := min(len(b)-n, bufferSize-c.out.size)
		if c.network.links[c.out.route].Stall {
			fits = 0
		}

		// As in TCP, only the peer's response to a write shows that it no longer reads.
		c.cannotWrite = hasPassed(c.in.closeArrival())
		if fits > 0 {
			c.send(segment{data: bytes.Clone(b[n : n+fits])})
			n += fits
		}
		if n == len(b) {
			return n, nil
		}
		if !c.cannotWrite {
			c.out.writable.waitUntil(c.writeDeadline, c.in.closeArrival())
		}
	}
}

func (c *conn) send(s segment) {
	c.out.segments = append(c.out.segments, s)
	c.out.size += len(s.data)
	c.out.transmit(c.network.links[c.out.route])
}

// failure returns why a read or write with this deadline cannot proceed, or nil.
func (c *conn) failure(op string, deadline time.Time) error {
	switch {
	case c.isClosed:
		return c.opError(op, net.ErrClosed)
	case hasPassed(deadline):
		return c.opError(op, os.ErrDeadlineExceeded)
	case c.isReset:
		return c.opError(op, os.NewSyscallError(op, syscall.ECONNRESET))
	}
	return nil
}

func (c *conn) opError(op string, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: err}
}

// CloseWrite is like [net.TCPConn.CloseWrite].
func (c *conn) CloseWrite() error {
	return c.update("close", &c.out.writable, func() {
		c.cannotWrite = true
		c.send(segment{end: writesEnded})
	})
}

func (c *conn) Close() error { return c.update("close", &c.out.writable, c.close) }

func (c *conn) close() {
	if c.isClosed {
		return
	}
	c.isClosed = true
	delete(c.network.streams, c)
	c.send(segment{end: writerClosed})
	c.wakeAll()
}

func (c *conn) reset() {
	c.isReset = true
	c.wakeAll()
}

func (c *conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.update("set", &c.in.readable, func() { c.readDeadline = t })
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.update("set", &c.out.writable, func() { c.writeDeadline = t })
}

// update changes an open connection, and wakes the calls that the change affects.
func (c *conn) update(op string, affected *signal, change func()) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	if c.isClosed {
		return c.opError(op, net.ErrClosed)
	}
	change()
	affected.Broadcast()
	return nil
}

func (c *conn) wakeAll() {
	c.in.readable.Broadcast()
	c.out.writable.Broadcast()
}

func (c *conn) LocalAddr() net.Addr  { return tcpAddr(c.local) }
func (c *conn) RemoteAddr() net.Addr { return tcpAddr(c.remote) }
