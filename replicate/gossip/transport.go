package gossip

import (
	"context"
	"log"
	"net"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
)

// transport wraps memberlist's transport so that Shutdown cancels dials and tests can simulate partitions.
type transport struct {
	*memberlist.NetTransport
	ctx         context.Context
	cancel      context.CancelFunc
	partitioned atomic.Pointer[func(addr string) bool] // set by tests; reports whether addr is unreachable
}

func openTransport(ip string, port int, logger *log.Logger) (*transport, error) {
	var inner *memberlist.NetTransport
	var err error
	// With port 0, memberlist picks a free TCP port, which may be in use for UDP.
	for range 10 {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{ip}, BindPort: port, Logger: logger,
		})
		if err == nil || port != 0 {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	t := &transport{NetTransport: inner}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

func (t *transport) unreachable(addr string) bool {
	cut := t.partitioned.Load()
	return cut != nil && (*cut)(addr)
}

// WriteTo implements memberlist.Transport.
func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.unreachable(a.Addr) {
		return time.Now(), nil
	}
	return t.NetTransport.WriteToAddress(b, a)
}

// DialTimeout implements memberlist.Transport.
func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.unreachable(a.Addr) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: context.DeadlineExceeded}
	}
	dialer := net.Dialer{Timeout: timeout}
	return dialer.DialContext(t.ctx, "tcp", a.Addr)
}

// Shutdown implements memberlist.Transport.
func (t *transport) Shutdown() error {
	t.cancel()
	return t.NetTransport.Shutdown()
}

// Partition drops all traffic to the addresses for which unreachable returns true. It is for tests.
func (g *Pool) Partition(unreachable func(addr string) bool) {
	g.transport.partitioned.Store(&unreachable)
}
