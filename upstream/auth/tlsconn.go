package auth

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

const (
	recordBytes = 16 << 10 // the most plaintext in one TLS record
	// A batch is the ciphertext of one read: 64 or 256 KiB of plaintext, and the overhead of its records.
	smallBatch = 65 << 10
	largeBatch = 258 << 10
	// closeTimeout limits how long Close waits to send close_notify to a peer that has stopped reading.
	closeTimeout = 100 * time.Millisecond
)

var (
	smallBatches = sync.Pool{New: func() any { return new(make([]byte, smallBatch)) }}
	largeBatches = sync.Pool{New: func() any { return new(make([]byte, largeBatch)) }}
)

// batches returns the pool for reads of n bytes. There are two sizes, so that a caller with a small buffer
// ties up less memory when its peer stalls.
func batches(n int) *sync.Pool {
	if n <= smallBatch {
		return &smallBatches
	}
	return &largeBatches
}

// errNothingBuffered stops a read of crypto/tls when no ciphertext is buffered. Like any timeout, it leaves the connection
// usable.
var errNothingBuffered net.Error = &net.OpError{Op: "read ahead", Err: os.ErrDeadlineExceeded}

// TLSConn is a TLS connection that reads many records per system call, where a [tls.Conn] makes one call for each. Only
// reads larger than a record are batched, in pooled buffers. Read returns what has arrived without waiting for more. A
// connection that waits in a small Read holds no buffer.
//
// Writes are not batched: in benchmarks that saved no CPU and lowered produce throughput.
type TLSConn struct {
	*tls.Conn
	socket batchedConn

	readMu  sync.Mutex
	readErr error // occurred after the bytes that Read last returned
}

// TLSClient is like [tls.Client], but batches reads.
func TLSClient(conn net.Conn, config *tls.Config) *TLSConn {
	c := &TLSConn{socket: batchedConn{Conn: conn}}
	c.Conn = tls.Client(&c.socket, config)
	return c
}

// TLSServer is like [tls.Server], but batches reads.
func TLSServer(conn net.Conn, config *tls.Config) *TLSConn {
	c := &TLSConn{socket: batchedConn{Conn: conn}}
	c.Conn = tls.Server(&c.socket, config)
	return c
}

// NetConn returns the connection that c wraps.
func (c *TLSConn) NetConn() net.Conn { return c.socket.Conn }

// Read waits for one record, and then also decrypts those that arrived with it.
func (c *TLSConn) Read(p []byte) (int, error) {
	if len(p) <= recordBytes {
		return c.readRecord(p)
	}
	if err := c.Handshake(); err != nil {
		return 0, err
	}
	c.readMu.Lock()
	defer c.readMu.Unlock()
	if c.readErr != nil {
		return 0, c.readErr
	}
	c.socket.readAhead = len(p)
	defer func() { c.socket.readAhead, c.socket.bufferedOnly = 0, false }()
	n, err := c.Conn.Read(p)
	if n == 0 {
		return 0, err
	}
	c.socket.bufferedOnly = true
	for err == nil && n < len(p) {
		var more int
		more, err = c.Conn.Read(p[n:])
		n += more
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		c.readErr = err
	}
	return n, nil
}

func (c *TLSConn) readRecord(p []byte) (int, error) {
	c.readMu.Lock()
	defer c.readMu.Unlock()
	if c.readErr != nil {
		return 0, c.readErr
	}
	return c.Conn.Read(p)
}

// Close closes the connection within closeTimeout. A [tls.Conn] may block for 5s.
func (c *TLSConn) Close() error {
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	defer timer.Stop()
	return c.Conn.Close()
}

// batchedConn buffers the ciphertext below a tls.Conn, which serializes the calls of Read.
type batchedConn struct {
	net.Conn

	readAhead    int  // bytes to ask the socket for; 0 reads without a buffer
	bufferedOnly bool // return errNothingBuffered instead of reading the socket
	in           *[]byte
	unread       []byte // part of in
}

func (b *batchedConn) Read(p []byte) (n int, err error) {
	if b.in == nil {
		if b.bufferedOnly {
			return 0, errNothingBuffered
		}
		if b.readAhead <= len(p) {
			return b.Conn.Read(p)
		}

		b.in = batches(b.readAhead).Get().(*[]byte)
		n, err = b.Conn.Read((*b.in)[:min(b.readAhead, len(*b.in))])
		b.unread = (*b.in)[:n]
		if n > 0 {
			err = nil // the next read returns the error again
		}
	}

	n = copy(p, b.unread)
	b.unread = b.unread[n:]
	if len(b.unread) == 0 {
		batches(len(*b.in)).Put(b.in)
		b.in, b.unread = nil, nil
	}
	return n, err
}
