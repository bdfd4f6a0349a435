package auth

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	recordBytes = 16 << 10 // the most plaintext in one TLS record
	// A batch is the ciphertext of one system call: 64 or 256 KiB of plaintext, and the overhead of its records.
	smallBatch = 65 << 10
	largeBatch = 258 << 10
	// closeTimeout limits how long Close waits to send close_notify to a peer that has stopped reading.
	closeTimeout = 100 * time.Millisecond
)

var (
	smallBatches = sync.Pool{New: func() any { return new(make([]byte, smallBatch)) }}
	largeBatches = sync.Pool{New: func() any { return new(make([]byte, largeBatch)) }}
)

// batches returns the pool for transfers of n bytes. There are two sizes, so that a caller with a small buffer
// ties up less memory when its peer stalls.
func batches(n int) *sync.Pool {
	if n <= smallBatch {
		return &smallBatches
	}
	return &largeBatches
}

// errDrained stops a read of crypto/tls when no ciphertext is buffered. Like any timeout, it leaves the connection
// usable.
var errDrained net.Error = &net.OpError{Op: "read ahead", Err: os.ErrDeadlineExceeded}

// TLSConn is a TLS connection that transfers many records per system call, where a [tls.Conn] makes one call for each.
// Only reads and writes larger than a record are batched, in pooled buffers. Write sends everything before it returns,
// and Read returns what has arrived without waiting for more. A connection that waits in a small Read holds no buffer.
type TLSConn struct {
	*tls.Conn
	socket batchedConn

	readMu  sync.Mutex
	readErr error // occurred after the bytes that Read last returned
	writeMu sync.Mutex
}

// TLSClient is like [tls.Client], but batches records.
func TLSClient(conn net.Conn, config *tls.Config) *TLSConn {
	c := &TLSConn{socket: batchedConn{Conn: conn}}
	c.Conn = tls.Client(&c.socket, config)
	return c
}

// TLSServer is like [tls.Server], but batches records.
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

// Write encrypts p and sends it. The last record flushes the others, so that crypto/tls sees every failure.
func (c *TLSConn) Write(p []byte) (int, error) {
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	if len(p) <= recordBytes {
		return c.Conn.Write(p)
	}
	if err := c.Handshake(); err != nil {
		return 0, err
	}
	last := (len(p) - 1) / recordBytes * recordBytes
	c.socket.batching.Store(int64(len(p)))
	n, err := c.Conn.Write(p[:last])
	c.socket.batching.Store(0)
	if err != nil {
		return n, err
	}
	n, err = c.Conn.Write(p[last:])
	return last + n, err
}

// Close closes the connection within closeTimeout. A [tls.Conn] may block for 5s.
func (c *TLSConn) Close() error {
	timer := time.AfterFunc(closeTimeout, func() { _ = c.socket.Close() })
	defer timer.Stop()
	return c.Conn.Close()
}

// batchedConn buffers the ciphertext below a tls.Conn, which serializes the calls of Read, and those of Write.
type batchedConn struct {
	net.Conn

	readAhead    int  // bytes to ask the socket for; 0 reads without a buffer
	bufferedOnly bool // return errDrained instead of reading the socket
	in           *[]byte
	unread       []byte // part of in

	batching atomic.Int64 // size of the write in progress while more records follow, otherwise 0
	out      *[]byte
	unsent   int // bytes at the start of out
}

func (b *batchedConn) Read(p []byte) (n int, err error) {
	if b.in == nil {
		if b.bufferedOnly {
			return 0, errDrained
		}
		if b.readAhead <= len(p) {
			return b.Conn.Read(p)
		}
		b.in = batches(b.readAhead).Get().(*[]byte)
		n, err = b.Conn.Read((*b.in)[:min(b.readAhead, len(*b.in))])
		if b.unread = (*b.in)[:n]; n > 0 {
			err = nil // the next read returns the error again
		}
	}
	n = copy(p, b.unread)
	if b.unread = b.unread[n:]; len(b.unread) == 0 {
		batches(len(*b.in)).Put(b.in)
		b.in, b.unread = nil, nil
	}
	return n, err
}

func (b *batchedConn) Write(record []byte) (int, error) {
	if b.out != nil && b.unsent+len(record) > len(*b.out) {
		if err := b.flush(); err != nil {
			return 0, err
		}
	}
	size := int(b.batching.Load())
	if b.out == nil {
		if size == 0 {
			return b.Conn.Write(record)
		}
		b.out = batches(size).Get().(*[]byte)
	}
	b.unsent += copy((*b.out)[b.unsent:], record)
	if size > 0 {
		return len(record), nil
	}
	return len(record), b.flush()
}

func (b *batchedConn) flush() error {
	_, err := b.Conn.Write((*b.out)[:b.unsent])
	batches(len(*b.out)).Put(b.out)
	b.out, b.unsent = nil, 0
	return err
}
