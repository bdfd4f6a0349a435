package proxy

import (
	"io"
	"net"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

const (
	smallBuffer     = 4 << 10   // per connection; holds the bytes that arrive with a large frame's header
	largeBuffer     = 64 << 10  // pooled, for larger frames
	bulkBuffer      = 256 << 10 // pooled, for frames that would be spliced but for TLS
	spliceThreshold = 64 << 10  // below this frame size, splice costs more than copying
	spliceChunk     = 1 << 20   // capacity of Go's splice pipes; each chunk has its own deadline
	maxSplices      = 32        // concurrent bulk buffers and 1 MiB pipes; past pipe-user-pages-soft, pipes shrink
)

var (
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
	bulkBuffers  = sync.Pool{New: func() any { return new([bulkBuffer]byte) }}
)

// wrappedConn is a connection on top of another, such as TLS.
type wrappedConn interface{ NetConn() net.Conn }

// socketOf returns the TCP connection below any wrappers. It is for socket options: bytes must go through conn.
func socketOf(conn net.Conn) (*net.TCPConn, bool) {
	if wrapper, ok := conn.(wrappedConn); ok {
		return socketOf(wrapper.NetConn())
	}
	tcp, ok := conn.(*net.TCPConn)
	return tcp, ok
}

// frameReader is a buffered reader for frames. buf[start:end] holds the bytes read but not yet consumed.
type frameReader struct {
	conn       net.Conn
	socket     *socketBuffers // of conn; set along with it, and then safe for any goroutine
	buf        []byte
	start, end int
	smallBuf   []byte
	pooled     *[largeBuffer]byte
	beforeRead func() error // if set, called before a read that may block
}

func (f *frameReader) buffered() []byte { return f.buf[f.start:f.end] }

// take consumes n buffered bytes. They stay valid until the next call to fill.
func (f *frameReader) take(n int) { f.start += n }

// fill reads until at least n bytes are buffered. An n above largeBuffer allocates. It returns io.EOF only if the
// buffer is empty.
func (f *frameReader) fill(n int) error {
	if f.end-f.start >= n {
		return nil
	}
	f.ensureCapacity(n)
	for f.end-f.start < n {
		if f.beforeRead != nil {
			if err := f.beforeRead(); err != nil {
				return err
			}
		}
		got, err := f.conn.Read(f.buf[f.end:])
		f.end += got
		if got > 0 {
			continue
		}
		if err == io.EOF && f.end > f.start {
			return io.ErrUnexpectedEOF
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// ensureCapacity moves the buffered bytes to the start of a buffer that can hold n. It switches back to the small
// buffer when possible, so that idle connections use little memory.
func (f *frameReader) ensureCapacity(n int) {
	rest := f.buffered()
	switch {
	case n <= smallBuffer && len(rest) <= smallBuffer:
		if f.smallBuf == nil {
			f.smallBuf = make([]byte, smallBuffer)
		}
		if f.pooled != nil || len(f.buf) != smallBuffer {
			f.end = copy(f.smallBuf, rest)
			f.free()
			f.buf = f.smallBuf
		} else {
			f.end = copy(f.buf, rest)
		}
	case n <= len(f.buf):
		f.end = copy(f.buf, rest)
	case n <= largeBuffer:
		large := largeBuffers.Get().(*[largeBuffer]byte)
		f.end = copy(large[:], rest)
		f.pooled = large
		f.buf = large[:]
	default:
		buf := make([]byte, n)
		f.end = copy(buf, rest)
		f.free()
		f.buf = buf
	}
	f.start = 0
}

// free returns a pooled buffer; its bytes may not be used afterwards.
func (f *frameReader) free() {
	if f.pooled != nil {
		largeBuffers.Put(f.pooled)
		f.pooled = nil
	}
	f.buf = nil
}

// readWhole reads n bytes into a new slice. The slice grows as data arrives, so a bogus length cannot force a large
// allocation.
func (f *frameReader) readWhole(n int) ([]byte, error) {
	f.socket.growReceive(n)
	have := min(n, f.end-f.start)
	whole := make([]byte, have, min(n, max(have, largeBuffer)))
	copy(whole, f.buf[f.start:])
	f.take(have)
	for len(whole) < n {
		if len(whole) == cap(whole) {
			grown := make([]byte, len(whole), min(n, 2*cap(whole)))
			copy(grown, whole)
			whole = grown
		}
		if f.beforeRead != nil {
			if err := f.beforeRead(); err != nil {
				return nil, err
			}
		}
		got, err := f.conn.Read(whole[len(whole):cap(whole)])
		whole = whole[:len(whole)+got]
		if got == 0 && err != nil {
			if err == io.EOF {
				err = io.ErrUnexpectedEOF
			}
			return nil, err
		}
	}
	return whole, nil
}

// frameMover streams large frames from one connection to another.
type frameMover struct {
	splices chan struct{} // semaphore of capacity maxSplices
	metrics *tracing.Metrics
}

// transfer manages the deadlines and buffers of a move, which proceeds in chunks.
type transfer interface {
	begin()                          // sets the deadlines for the next chunk
	moved(n int, err error) error    // reports a chunk's result; a non-nil return aborts the move
	makeRoom(n int) (sendBuffer int) // grows both sockets' buffers for a frame of n bytes
}

// move transfers n bytes from src to dst, starting with those that src has buffered.
func (m *frameMover) move(dst net.Conn, src *frameReader, n int, t transfer) error {
	chunk := min(t.makeRoom(n), spliceChunk)

	if have := min(n, src.end-src.start); have > 0 {
		t.begin()
		if _, err := dst.Write(src.buf[src.start : src.start+have]); err != nil {
			return err
		}
		if err := t.moved(have, nil); err != nil {
			return err
		}
		src.take(have)
		m.metrics.Add(tracing.CopiedBytes, int64(have))
		n -= have
	}
	if n == 0 {
		return nil
	}
	to, toTCP := dst.(*net.TCPConn)
	from, fromTCP := src.conn.(*net.TCPConn)
	select {
	case m.splices <- struct{}{}:
		if !toTCP || !fromTCP {
			return m.copyBulk(dst, src.conn, n, t)
		}
		var err error
		if n, err = m.splice(to, from, n, chunk, t); err != nil || n == 0 {
			return err
		}
	default: // too many splices in progress
	}
	buf := largeBuffers.Get().(*[largeBuffer]byte)
	defer largeBuffers.Put(buf)
	return m.copy(dst, src.conn, buf[:], n, t)
}

// splice transfers up to n bytes and returns how many are left. It stops early if a chunk moves nothing, so that a
// stalled sender does not occupy a pipe. A stalled receiver leaves at most chunk bytes in it.
func (m *frameMover) splice(dst, src *net.TCPConn, n, chunk int, t transfer) (left int, err error) {
	defer func() { <-m.splices }()
	m.metrics.Add(tracing.Splices, 1)
	piece := io.LimitedReader{R: src}
	for n > 0 {
		t.begin()
		piece.N = int64(min(n, chunk))
		moved, err := dst.ReadFrom(&piece)
		n -= int(moved)
		m.metrics.Add(tracing.SplicedBytes, moved)
		if err == nil && moved == 0 {
			err = io.ErrUnexpectedEOF
		}
		if err = t.moved(int(moved), err); err != nil || moved == 0 {
			return n, err
		}
	}
	return 0, nil
}

// copyBulk takes the place of splice if either side uses TLS.
func (m *frameMover) copyBulk(dst, src net.Conn, n int, t transfer) error {
	defer func() { <-m.splices }()
	buf := bulkBuffers.Get().(*[bulkBuffer]byte)
	defer bulkBuffers.Put(buf)
	return m.copy(dst, src, buf[:], n, t)
}

func (m *frameMover) copy(dst, src net.Conn, buf []byte, n int, t transfer) error {
	_, secured := src.(wrappedConn)
	for n > 0 {
		t.begin()
		var got int
		var err error
		if chunk := buf[:min(n, len(buf))]; secured {
			got, err = io.ReadFull(src, chunk) // one read may return only one TLS record
		} else {
			got, err = src.Read(chunk)
		}
		if got > 0 {
			if _, err := dst.Write(buf[:got]); err != nil {
				return err
			}
			err = nil // the next read returns the error again
		} else if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		n -= got
		m.metrics.Add(tracing.CopiedBytes, int64(got))
		if err = t.moved(got, err); err != nil {
			return err
		}
	}
	return nil
}
