package proxy_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/upstream"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fakeBroker is a minimal Kafka server. It responds to ApiVersions and passes all other requests to its handler, in
// order on each connection.
type fakeBroker struct {
	id       int32
	ln       net.Listener
	handle   atomic.Pointer[func(request) []byte]
	versions atomic.Pointer[func(request) []byte] // answers ApiVersions, if set
	deaf     atomic.Bool                          // accepts and never answers, as a stopped process
	dials    atomic.Int32                         // connections that have asked for ApiVersions

	mu    sync.Mutex
	conns map[net.Conn]struct{}
	seen  []request
}

// request is a frame without its size prefix, and its parsed header.
type request struct {
	wire.RequestHeader
	frame []byte
}

// reply returns a size-prefixed response to r with the given body.
func (r request) reply(body []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(4+len(body)))
	b = binary.BigEndian.AppendUint32(b, uint32(r.CorrelationID))
	return append(b, body...)
}

func newBroker(t testing.TB, id int32, handle func(request) []byte) *fakeBroker {
	t.Helper()
	b := &fakeBroker{id: id, conns: map[net.Conn]struct{}{}}
	b.listen(t, loopback.Private())
	b.handle.Store(&handle)
	t.Cleanup(b.kill)
	return b
}

func (b *fakeBroker) listen(t testing.TB, addr string) {
	t.Helper()
	ln, err := memnet.Net(t).Listen("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	b.accept(ln)
}

func (b *fakeBroker) accept(ln net.Listener) {
	b.ln = ln
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			b.mu.Lock()
			b.conns[c] = struct{}{}
			b.mu.Unlock()
			go b.serve(c)
		}
	}()
}

func (b *fakeBroker) addr() string { return b.ln.Addr().String() }

func (b *fakeBroker) broker() upstream.Broker {
	a := b.ln.Addr().(*net.TCPAddr)
	return upstream.Broker{ID: b.id, Host: a.IP.String(), Port: int32(a.Port)}
}

// kill closes the listener and every connection.
func (b *fakeBroker) kill() {
	_ = b.ln.Close()
	b.closeConns()
}

func (b *fakeBroker) closeConns() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for c := range b.conns {
		_ = c.Close()
		delete(b.conns, c)
	}
}

func (b *fakeBroker) requests() []request {
	b.mu.Lock()
	defer b.mu.Unlock()
	return append([]request(nil), b.seen...)
}

func (b *fakeBroker) serve(c net.Conn) {
	defer c.Close()
	for {
		frame, err := readFrame(c)
		if err != nil {
			return
		}
		for b.deaf.Load() {
			time.Sleep(time.Millisecond)
			if b.gone(c) {
				return
			}
		}
		h, err := wire.ParseRequestHeader(frame)
		if err != nil {
			return
		}
		r := request{h, frame}
		if h.APIKey == 18 {
			b.dials.Add(1)
			answer := versionsOf
			if other := b.versions.Load(); other != nil {
				answer = *other
			}
			_, _ = c.Write(answer(r))
			continue
		}
		b.mu.Lock()
		b.seen = append(b.seen, r)
		b.mu.Unlock()
		reply := (*b.handle.Load())(r)
		if reply == nil {
			continue
		}
		if len(reply) == 0 { // close the connection, as Kafka does on unknown requests
			return
		}
		if _, err := c.Write(reply); err != nil {
			return
		}
	}
}

func (b *fakeBroker) gone(c net.Conn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	_, open := b.conns[c]
	return !open
}

func versionsOf(r request) []byte {
	resp := kmsg.NewPtrApiVersionsResponse()
	resp.Version = r.APIVersion
	for key := int16(0); key <= 75; key++ {
		if req := kmsg.RequestForKey(key); req != nil {
			k := kmsg.NewApiVersionsResponseApiKey()
			k.ApiKey, k.MaxVersion = key, req.MaxVersion()
			resp.ApiKeys = append(resp.ApiKeys, k)
		}
	}
	return wire.AppendResponse(nil, r.CorrelationID, resp)
}

func readFrame(c io.Reader) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(c, head[:]); err != nil {
		return nil, err
	}
	frame := make([]byte, binary.BigEndian.Uint32(head[:]))
	_, err := io.ReadFull(c, frame)
	return frame, err
}

// echoBody responds with the request's body.
func echoBody(r request) []byte { return r.reply(r.frame[r.Length:]) }

// decodingHandler returns a handler that decodes each request and responds with the result of f.
func decodingHandler(f func(kmsg.Request) kmsg.Response) func(request) []byte {
	return func(r request) []byte {
		req := kmsg.RequestForKey(r.APIKey)
		req.SetVersion(r.APIVersion)
		if req.ReadFrom(r.frame[r.Length:]) != nil {
			return nil
		}
		return wire.AppendResponse(nil, r.CorrelationID, f(req))
	}
}

// metadataOf returns a handler that lists these brokers in Metadata responses.
func metadataOf(all ...*fakeBroker) func(request) []byte {
	return decodingHandler(func(req kmsg.Request) kmsg.Response {
		resp := req.ResponseKind()
		if m, ok := resp.(*kmsg.MetadataResponse); ok {
			for _, b := range all {
				x := kmsg.NewMetadataResponseBroker()
				x.NodeID, x.Host, x.Port = b.id, b.broker().Host, b.broker().Port
				m.Brokers = append(m.Brokers, x)
			}
		}
		return resp
	})
}

// clientTimeout limits each step of a client. It is no longer than the proxy's request timeouts, so that a response or a
// disconnect which only they cause fails the test.
const clientTimeout = 20 * time.Second

// client sends and receives raw frames.
type client struct {
	net.Conn
	t       testing.TB
	timeout time.Duration // timeout of each step; 0 means none, for synctest
}

func dial(t testing.TB, addr string) *client {
	t.Helper()
	c, err := memnet.Net(t).Connect(context.Background(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	cl := &client{c, t, clientTimeout}
	cl.resetDeadline()
	return cl
}

// send sends a request.
func (c *client) send(correlation int32, req kmsg.Request) {
	c.t.Helper()
	c.sendBytes(kmsg.NewRequestFormatter(kmsg.FormatterClientID("raw")).AppendRequest(nil, req, correlation))
}

func (c *client) sendBytes(b []byte) {
	c.t.Helper()
	if _, err := c.Write(b); err != nil {
		c.t.Fatal(err)
	}
}

// resetDeadline sets the deadline for the next step.
func (c *client) resetDeadline() {
	if c.timeout > 0 {
		_ = c.SetDeadline(time.Now().Add(c.timeout))
	}
}

// receive reads a response and returns its correlation id and the remaining bytes.
func (c *client) receive() (int32, []byte) {
	c.t.Helper()
	c.resetDeadline()
	frame, err := readFrame(c)
	if err != nil {
		c.t.Fatalf("read response: %v", err)
	}
	return int32(binary.BigEndian.Uint32(frame)), frame[4:]
}

// call sends a request and reads its response.
func (c *client) call(req kmsg.Request) kmsg.Response {
	c.t.Helper()
	c.send(77, req)
	id, body := c.receive()
	if id != 77 {
		c.t.Fatalf("correlation id %d", id)
	}
	resp := req.ResponseKind()
	if resp.IsFlexible() && resp.Key() != 18 {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		c.t.Fatal(err)
	}
	return resp
}

// closed waits until the proxy closes the connection.
func (c *client) closed() {
	c.t.Helper()
	c.resetDeadline()
	if n, err := c.Read(make([]byte, 1)); n > 0 || err == nil || isTimeout(err) {
		c.t.Fatalf("want a closed connection, read %d bytes, %v", n, err)
	}
}

func isTimeout(err error) bool {
	e, ok := err.(net.Error)
	return ok && e.Timeout()
}

// frame builds a request of any key: header version 1 with client id "raw".
func frame(key, version int16, correlation int32, body []byte) []byte {
	b := binary.BigEndian.AppendUint32(nil, uint32(13+len(body)))
	b = binary.BigEndian.AppendUint16(b, uint16(key))
	b = binary.BigEndian.AppendUint16(b, uint16(version))
	b = binary.BigEndian.AppendUint32(b, uint32(correlation))
	b = append(b, 0, 3, 'r', 'a', 'w')
	return append(b, body...)
}

func crc(b []byte) uint32 { return crc32.ChecksumIEEE(b) }

func versioned[R kmsg.Request](req R, version int16) R {
	req.SetVersion(version)
	return req
}

func heartbeat(member string) *kmsg.HeartbeatRequest {
	req := versioned(kmsg.NewPtrHeartbeatRequest(), 4)
	req.Group, req.MemberID = "g", member
	return req
}

// metadata returns a request for brokers only.
func metadata() *kmsg.MetadataRequest {
	req := versioned(kmsg.NewPtrMetadataRequest(), 9)
	req.Topics = []kmsg.MetadataRequestTopic{}
	return req
}

type netConn = net.Conn

func itoa(n int) string { return strconv.Itoa(n) }

func portOf(addr string) (port int) {
	_, text, _ := net.SplitHostPort(addr)
	_, _ = fmt.Sscan(text, &port)
	return port
}

const (
	splicedBytes        = tracing.SplicedBytes
	copiedBytes         = tracing.CopiedBytes
	connectionsRefused  = tracing.ConnectionsRefused
	upstreamConnections = tracing.UpstreamConnections
)
