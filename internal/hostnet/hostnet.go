// Package hostnet is the value from which the program takes its listening, dialing and lookups. Tests replace it with a
// host of internal/memnet.
//
// Token endpoints, Kerberos servers, telemetry exporters, Unix sockets and the demo's clients always use this machine's
// network.
package hostnet

import (
	"context"
	"net"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
)

// Stack is the network as one host sees it. Its methods are like those of package net.
type Stack interface {
	Listen(network, addr string) (net.Listener, error)
	ListenPacket(network, addr string) (net.PacketConn, error)
	DialContext(ctx context.Context, network, addr string) (net.Conn, error)
	LookupHost(ctx context.Context, host string) ([]string, error)
	InterfaceAddrs() ([]net.Addr, error)
}

// Host is a host's access to the network. The zero value is this machine, whose listeners and connections are those of
// package net, without a wrapper: splice and socket options need that.
type Host struct {
	stack    Stack
	resolver *dns.Resolver
}

// On returns a Host that uses stack in place of this machine's network.
func On(stack Stack) Host {
	return Host{stack, &dns.Resolver{Lookup: stack.LookupHost, Connect: stack.DialContext}}
}

// Stack returns the stack that h uses. A library that opens its own sockets needs a replacement from a fake one.
func (h Host) Stack() Stack {
	if h.stack == nil {
		return &thisMachine
	}
	return h.stack
}

// WithKeepAlive returns a Host whose Listen and Connect make connections with these keep-alive settings. Its listeners
// do not use Multipath TCP, whose sockets lack some TCP options. A replaced stack has no such settings.
func (h Host) WithKeepAlive(keepAlive net.KeepAliveConfig) Host {
	if h.stack != nil {
		return h
	}

	m := &machine{}
	m.dialer.KeepAliveConfig = keepAlive
	m.listener.KeepAliveConfig = keepAlive
	m.listener.SetMultipathTCP(false)
	return Host{stack: m}
}

// Listen is like [net.Listen].
func (h Host) Listen(network, addr string) (net.Listener, error) {
	return h.Stack().Listen(network, addr)
}

// ListenPacket is like [net.ListenPacket].
func (h Host) ListenPacket(network, addr string) (net.PacketConn, error) {
	return h.Stack().ListenPacket(network, addr)
}

// Connect is like [net.Dialer.DialContext].
func (h Host) Connect(ctx context.Context, network, addr string) (net.Conn, error) {
	return h.Stack().DialContext(ctx, network, addr)
}

// Dial is like Connect, but tolerates a slow name server. See package dns.
func (h Host) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return h.resolverOrDefault().Dial(ctx, network, addr)
}

// LookupHost is like [net.Resolver.LookupHost].
func (h Host) LookupHost(ctx context.Context, host string) ([]string, error) {
	return h.Stack().LookupHost(ctx, host)
}

// LookupAll is [dns.Resolver.LookupAll] for the resolver that Dial uses.
func (h Host) LookupAll(ctx context.Context, addrs []string) []string {
	return h.resolverOrDefault().LookupAll(ctx, addrs)
}

// InterfaceAddrs is like [net.InterfaceAddrs].
func (h Host) InterfaceAddrs() ([]net.Addr, error) { return h.Stack().InterfaceAddrs() }

func (h Host) resolverOrDefault() *dns.Resolver {
	if h.resolver == nil {
		return &dns.System
	}
	return h.resolver
}

// machine is the Stack of the operating system.
type machine struct {
	dialer   net.Dialer
	listener net.ListenConfig
}

var thisMachine machine

func (m *machine) Listen(network, addr string) (net.Listener, error) {
	return m.listener.Listen(context.Background(), network, addr)
}

func (m *machine) ListenPacket(network, addr string) (net.PacketConn, error) {
	return m.listener.ListenPacket(context.Background(), network, addr)
}

func (m *machine) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	return m.dialer.DialContext(ctx, network, addr)
}

func (*machine) LookupHost(ctx context.Context, host string) ([]string, error) {
	return net.DefaultResolver.LookupHost(ctx, host)
}

func (*machine) InterfaceAddrs() ([]net.Addr, error) { return net.InterfaceAddrs() }
