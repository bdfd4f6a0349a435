package proxy

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/wire"
)

// A mapped port is one that clients reach at another address, as with 'docker run -p 0:9092'. It serves an upstream
// cluster of one broker, and advertises that address for it.
//
// No Kafka request has the address that its client has dialed, but an HTTP request does. So the port learns its address
// from the first request for /advertise, which Testcontainers can send as its readiness check.

const (
	advertisePath = "/advertise"

	maxHTTPRequest = 16 << 10
	httpTimeout    = 10 * time.Second
)

var errNoMappedAddress = errors.New("the address of the mapped port is not known")

// Address is where clients reach a broker.
type Address struct {
	Host string
	Port int32
}

// ParseAddress parses HOST:PORT.
func ParseAddress(text string) (*Address, error) {
	const maxHostName = 253
	host, portText, _ := net.SplitHostPort(text)
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 || host == "" || len(host) > maxHostName {
		return nil, errors.New("must be HOST:PORT, such as localhost:29092")
	}
	return &Address{host, int32(port)}, nil
}

func (a *Address) String() string { return net.JoinHostPort(a.Host, strconv.Itoa(int(a.Port))) }

// mappedPort is the state of a listener whose clients use another address.
type mappedPort struct {
	address atomic.Pointer[Address] // set once, and before any Kafka request is read
}

// ListenMapped binds a mapped port. If address is nil, a request for /advertise sets it. Call it between Start and
// Shutdown.
func (p *Proxy) ListenMapped(listen string, address *Address) error {
	socket, err := p.config.Listener("tcp", listen)
	if err != nil {
		return err
	}

	l := &listener{node: anyNode, sockets: []net.Listener{socket}, mapped: new(mappedPort)}
	l.mapped.address.Store(address)
	p.running.Go(func() {
		<-p.ctx.Done()
		l.close()
	})
	p.accept(l)
	p.logger.Info("listening on the mapped port", "addr", socket.Addr().String())
	return nil
}

// addressFor returns the address at which this listener's clients reach the broker listener at host and port.
func (l *listener) addressFor(host string, port int32) (string, int32) {
	if l.mapped == nil {
		return host, port
	}
	address := l.mapped.address.Load()
	return address.Host, address.Port
}

// advertise is brokerTable.advertise for this connection's client.
func (c *conn) advertise(node int32) (host string, port int32, ok bool) {
	host, port, ok = c.proxy.table.advertise(node)
	host, port = c.listener.addressFor(host, port)
	return host, port, ok
}

// coordinatorOf is brokerTable.coordinatorOf for this connection's client.
func (c *conn) coordinatorOf(group string) (node int32, host string, port int32, ok bool) {
	node, host, port, ok = c.proxy.table.coordinatorOf(group)
	host, port = c.listener.addressFor(host, port)
	return node, host, port, ok
}

// admitMapped examines a new connection to a mapped port. It returns nil if that is a Kafka client's, and can be served.
func (c *conn) admitMapped() error {
	if err := c.in.fill(4); err != nil {
		return c.truncatedError(err)
	}
	if strings.HasPrefix(wire.Sniff(c.in.buffered()), "HTTP") {
		return c.serveHTTP()
	}
	if c.listener.mapped.address.Load() != nil {
		return nil
	}

	// A guess could send the client to another Kafka cluster.
	c.proxy.warnings.WarnLimited("mapped port", 1, "rejected a client: the address of the mapped port is not known",
		"hint", "run 'curl http://HOST:PORT"+advertisePath+"' with the address that clients use, or set --advertise-mapped")
	c.pause(failureDelayMin)
	return errNoMappedAddress
}

// serveHTTP responds to one request. It always returns an error, which ends the connection.
func (c *conn) serveHTTP() error {
	_ = c.client.SetDeadline(time.Now().Add(httpTimeout))
	received := io.MultiReader(bytes.NewReader(c.in.buffered()), io.LimitReader(c.client, maxHTTPRequest))
	req, err := http.ReadRequest(bufio.NewReader(received))
	if err != nil {
		return fmt.Errorf("read HTTP request: %w", err)
	}

	status, text := c.learnAddress(req)
	resp := http.Response{
		StatusCode: status, ProtoMajor: 1, ProtoMinor: 1, Request: req, Close: true,
		Header: http.Header{"Content-Type": {"text/plain; charset=utf-8"}},
		Body:   io.NopCloser(strings.NewReader(text + "\n")), ContentLength: int64(len(text) + 1),
	}
	_ = resp.Write(c.client)
	return net.ErrClosed
}

// learnAddress sets the mapped port's address to the one that req was sent to, and returns the response. The first
// address stays, so a stray request cannot redirect the clients.
func (c *conn) learnAddress(req *http.Request) (status int, text string) {
	if req.URL.Path != advertisePath {
		return http.StatusNotFound, "this Kafka port serves only " + advertisePath + "; health checks and metrics are at --http"
	}
	requested, err := ParseAddress(req.Host)
	if err != nil {
		return http.StatusBadRequest, "the Host header " + err.Error()
	}

	address := &c.listener.mapped.address
	isFirst := address.CompareAndSwap(nil, requested)
	if isFirst {
		c.proxy.logger.Info("learned the address of the mapped port", "addr", requested.String())
	}

	if known := address.Load(); *known != *requested {
		return http.StatusConflict, fmt.Sprintf("this port already advertises %s; restart it to change that", known)
	}
	return http.StatusOK, requested.String()
}
