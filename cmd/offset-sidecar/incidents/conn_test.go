package incidents

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	requestTimeout = 30 * time.Second
	retryDelay     = time.Second
)

// conn is a client's connection, which it opens again after an error. It carries one request at a time, and only
// flexible versions.
type conn struct {
	ctx      context.Context // of the process, whose end closes the connection
	host     *memnet.Host
	clientID string
	address  func() (string, error)

	socket net.Conn
	keep   func() bool // stops ctx from closing socket
}

// call sends a request, and waits for its response for up to timeout.
func call[R kmsg.Response](c *conn, req kmsg.Request, timeout time.Duration) (resp R, err error) {
	if c.socket == nil {
		err = c.open()
	}
	if err == nil {
		resp = req.ResponseKind().(R)
		err = c.exchange(req, resp, timeout)
	}
	if err != nil {
		c.close()
		pause(c.ctx, retryDelay)
	}
	return resp, err
}

func (c *conn) open() error {
	address, err := c.address()
	if err != nil {
		return err
	}
	socket, err := c.host.DialContext(c.ctx, "tcp", address)
	if err != nil {
		return err
	}
	c.socket = socket
	c.keep = context.AfterFunc(c.ctx, func() { _ = socket.Close() })

	hello := &kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: "simulation", ClientSoftwareVersion: "1"}
	return c.exchange(hello, hello.ResponseKind(), requestTimeout)
}

func (c *conn) close() {
	if c.socket != nil {
		c.keep()
		_ = c.socket.Close()
		c.socket = nil
	}
}

func (c *conn) exchange(req kmsg.Request, resp kmsg.Response, timeout time.Duration) error {
	_ = c.socket.SetDeadline(time.Now().Add(timeout))
	formatter := kmsg.NewRequestFormatter(kmsg.FormatterClientID(c.clientID))
	if _, err := c.socket.Write(formatter.AppendRequest(nil, req, 1)); err != nil {
		return err
	}

	var size int32
	if err := binary.Read(c.socket, binary.BigEndian, &size); err != nil {
		return err
	}
	frame := make([]byte, size)
	if _, err := io.ReadFull(c.socket, frame); err != nil {
		return err
	}
	headerBytes := 5 // the correlation id, and an empty list of tags
	if req.Key() == int16(kmsg.ApiVersions) {
		headerBytes = 4
	}
	return resp.ReadFrom(frame[headerBytes:])
}

// pause sleeps, and reports false if ctx has ended.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// turn is a lock that may be kept while time passes, which a mutex in a bubble may not.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

func (t turn) take()    { t <- struct{}{} }
func (t turn) release() { <-t }

// signal wakes the goroutine that waits on a channel of capacity 1.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
