package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// listener accepts client connections for one broker, or for bootstrapping if node is anyNode.
type listener struct {
	node         int32
	sockets      []net.Listener
	dialFailures atomic.Int32 // consecutive failed dials
	mapped       *mappedPort  // nil unless this is a mapped port

	upstream atomic.Pointer[string] // the broker's address, readable without a lock; nil for the bootstrap listener
}

func (l *listener) close() {
	for _, socket := range l.sockets {
		_ = socket.Close()
	}
}

// hasMovedFrom reports whether the listener's broker is known to have an address other than addr.
func (l *listener) hasMovedFrom(addr string) bool {
	current := l.upstream.Load()
	return current != nil && *current != "" && *current != addr
}

// failureDelay returns how long to wait before disconnecting a client whose broker is unreachable. Clients reset their
// backoff whenever a connection opens, so without the delay they would reconnect in a tight loop.
func (l *listener) failureDelay() time.Duration {
	// The delay doubles with each failure after the first. Limiting the shift prevents an overflow.
	doublings := min(max(l.dialFailures.Load()-1, 0), 8)
	return min(failureDelayMin<<doublings, failureDelayMax)
}

// recordDial counts the consecutive failures to reach the listener's broker, which lengthen failureDelay.
func (l *listener) recordDial(err error) {
	if err == nil {
		l.dialFailures.Store(0)
	} else {
		l.dialFailures.Add(1)
	}
}

// ParseListen parses --listen and --advertise-clients, and returns the address to bind and the host to advertise.
//
// An empty host, localhost and ::1 all become 127.0.0.1, which stands for both loopback addresses. Any other host is
// returned unchanged. A loopback address is advertised as it is by default; any other requires advertise.
func ParseListen(listen, advertise string) (host string, port int, advertised string, err error) {
	host, portText, err := net.SplitHostPort(listen)
	if err != nil {
		return "", 0, "", fmt.Errorf("--listen %s: %w", listen, err)
	}
	if port, err = strconv.Atoi(portText); err != nil || port < 0 || port > 1<<16-1 {
		return "", 0, "", fmt.Errorf("--listen %s: invalid port %q", listen, portText)
	}

	if ip := net.ParseIP(host); host == "" || strings.EqualFold(host, "localhost") || ip.Equal(net.IPv6loopback) {
		host = loopback
	}

	switch {
	case net.ParseIP(host).IsLoopback():
		return host, port, cmp.Or(advertise, host), nil
	case advertise == "":
		return "", 0, "", fmt.Errorf("--listen %s accepts remote clients without encryption or authentication: "+
			"listen on 127.0.0.1, or set --advertise-clients HOST to the name that they should connect to", listen)
	}
	return host, port, advertise, nil
}

// checkSelfLoop returns an error if --upstream points at the bootstrap listener. Loops through broker listeners are
// detected when dialing.
func (p *Proxy) checkSelfLoop() error {
	for _, seed := range p.config.Upstream {
		host, port, err := net.SplitHostPort(seed)
		if err != nil || p.basePort == 0 || port != strconv.Itoa(p.basePort) {
			continue
		}
		ctx, cancel := context.WithTimeout(p.ctx, time.Second)
		ips, err := p.config.Net.LookupHost(ctx, host)
		cancel()
		if err != nil {
			continue
		}

		if slices.ContainsFunc(ips, p.listensOn) {
			return fmt.Errorf("--upstream %s is this sidecar's own --listen %s: "+
				"set --upstream to the Kafka brokers", seed, p.config.Listen)
		}
	}
	return nil
}

// listensOn reports whether the proxy's listeners accept connections to an IP address.
func (p *Proxy) listensOn(addr string) bool {
	ip, listenIP := net.ParseIP(addr), net.ParseIP(p.listenHost)
	switch {
	case ip == nil: // it has a zone
		return false
	case listenIP.Equal(ip):
		return true
	case p.listenHost == loopback:
		return ip.Equal(net.IPv6loopback)
	}
	return listenIP.IsUnspecified() && ip.IsLoopback()
}

// bind listens on a port of the configured host, or on any port if port is 0. For the loopback host it listens on both
// 127.0.0.1 and ::1.
func (p *Proxy) bind(port int) ([]net.Listener, int, error) {
	first, err := p.config.Listener("tcp", net.JoinHostPort(p.listenHost, strconv.Itoa(port)))
	if err != nil {
		return nil, 0, err
	}
	if addr, ok := first.Addr().(*net.TCPAddr); ok {
		port = addr.Port
	}

	sockets := []net.Listener{first}
	if p.listenHost != loopback {
		return sockets, port, nil
	}

	second, err := p.config.Listener("tcp", net.JoinHostPort("::1", strconv.Itoa(port)))
	switch {
	case err == nil:
		sockets = append(sockets, second)
	case errors.Is(err, syscall.EADDRINUSE):
		p.warnings.WarnLimited(fmt.Sprint("ipv6 ", port), 1, "port is in use on ::1", "port", port,
			"hint", "configure clients with 127.0.0.1 instead of localhost")
	default:
		// IPv6 is unavailable, which is common in containers.
	}
	return sockets, port, nil
}

// accept starts accepting on all addresses of a listener.
func (p *Proxy) accept(l *listener) {
	for _, socket := range l.sockets {
		p.running.Add(1)
		go p.acceptFrom(l, socket)
	}
}

// acceptFrom serves the clients that connect to one socket of a listener, until that is closed.
func (p *Proxy) acceptFrom(l *listener, socket net.Listener) {
	defer p.running.Done()

	backoff := acceptBackoffMin
	for {
		client, err := socket.Accept()
		switch {
		case err == nil:
			backoff = acceptBackoffMin
			disablePacing(client)
			p.serve(l, client)
		case errors.Is(err, net.ErrClosed) || p.ctx.Err() != nil || !isNetworkError(err):
			return
		default:
			// The process is out of file descriptors, or the client has already disconnected.
			p.warnings.WarnLimited("accept "+socket.Addr().String(), 1, "cannot accept client connection, retrying",
				"addr", socket.Addr(), "err", err)
			select {
			case <-time.After(backoff):
			case <-p.ctx.Done():
			}
			backoff = min(2*backoff, acceptBackoffMax)
		}
	}
}

// isNetworkError reports whether err is a network error, which may be temporary, as opposed to the end of a listener.
func isNetworkError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op)
}

// maintainListeners retries failed binds and frees the ports of expired brokers until the proxy stops.
func (p *Proxy) maintainListeners() {
	defer p.running.Done()

	delay := time.Second
	for {
		timer := time.NewTimer(delay)
		select {
		case <-timer.C:
		case <-p.rebind:
			timer.Stop()
			delay = time.Second
			continue
		case <-p.ctx.Done():
			timer.Stop()
			return
		}
		delay = p.table.maintain(time.Now())
	}
}

func (p *Proxy) scheduleRebind() { signal(p.rebind) }
