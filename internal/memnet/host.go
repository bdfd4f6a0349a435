package memnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"syscall"
)

// The ports that a host picks for port 0 and for outgoing streams.
const firstFreePort, freePorts = 32768, 28000

var localhost = netip.MustParseAddr("127.0.0.1")

// Host is a machine or a pod. It implements hostnet.Stack.
type Host struct {
	network *Network
	ip      netip.Addr
	names   []string

	isDown      bool
	portsPicked int
	listeners   map[netip.AddrPort]*listener
	packets     map[netip.AddrPort]*packetConn
}

// IP returns the address at which other hosts reach h.
func (h *Host) IP() string { return h.ip.String() }

// Down closes the host's sockets, as the kernel does for a killed process. Until Up, it cannot open any, and its names
// do not resolve to it.
func (h *Host) Down() {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()

	h.isDown = true
	for _, l := range h.listeners {
		l.close()
	}
	for _, p := range h.packets {
		p.close()
	}
	for c := range h.network.streams {
		if c.out.route.from == h {
			c.close()
		}
	}
	h.network.changed.Broadcast()
}

// Up undoes Down.
func (h *Host) Up() {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.isDown = false
}

// InterfaceAddrs is like [net.InterfaceAddrs].
func (h *Host) InterfaceAddrs() ([]net.Addr, error) {
	mask := net.CIDRMask(8, 32)
	return []net.Addr{&net.IPNet{IP: localhost.AsSlice(), Mask: mask}, &net.IPNet{IP: h.ip.AsSlice(), Mask: mask}}, nil
}

// LookupHost is like [net.Resolver.LookupHost].
func (h *Host) LookupHost(_ context.Context, name string) ([]string, error) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()

	ips, err := h.lookup(name)
	var found []string
	for _, ip := range ips {
		found = append(found, ip.String())
	}
	return found, err
}

func (h *Host) lookup(name string) (ips []netip.Addr, err error) {
	if ip, err := netip.ParseAddr(name); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	if name == "localhost" {
		return []netip.Addr{localhost}, nil
	}

	for _, other := range h.network.hosts {
		if !other.isDown && slices.Contains(other.names, name) {
			ips = append(ips, other.ip)
		}
	}
	if ips == nil {
		return nil, &net.DNSError{Name: name, Err: "no such host", IsNotFound: true}
	}
	return ips, nil
}

// resolve returns the first address of HOST:PORT. An empty host is the wildcard address.
func (h *Host) resolve(addr string) (netip.AddrPort, error) {
	name, service, err := net.SplitHostPort(addr)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return netip.AddrPort{}, &net.AddrError{Err: "invalid port", Addr: service}
	}
	if name == "" {
		return netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(port)), nil
	}

	ips, err := h.lookup(name)
	if err != nil {
		return netip.AddrPort{}, err
	}
	return netip.AddrPortFrom(ips[0], uint16(port)), nil
}

// sourceFor returns the address from which h sends to ip.
func (h *Host) sourceFor(ip netip.Addr) netip.Addr {
	switch {
	case !ip.IsLoopback():
		return h.ip
	case ip.Is4():
		return localhost
	}
	return ip
}

func (h *Host) pickPort() uint16 {
	h.portsPicked++
	return uint16(firstFreePort + h.portsPicked%freePorts)
}

// bind returns the address that a new socket gets for addr, given the host's other sockets of its kind.
func bind[S any](h *Host, sockets map[netip.AddrPort]*S, addr string) (netip.AddrPort, error) {
	local, err := h.resolve(addr)
	ip := local.Addr()
	switch {
	case err != nil:
		return local, err
	case h.isDown:
		return local, os.NewSyscallError("bind", syscall.ENETDOWN)
	case ip != h.ip && !ip.IsLoopback() && !ip.IsUnspecified():
		return local, os.NewSyscallError("bind", syscall.EADDRNOTAVAIL)
	case local.Port() != 0 && isTaken(sockets, local):
		return local, os.NewSyscallError("bind", syscall.EADDRINUSE)
	}

	for local.Port() == 0 || isTaken(sockets, local) {
		local = netip.AddrPortFrom(ip, h.pickPort())
	}
	return local, nil
}

func isTaken[S any](sockets map[netip.AddrPort]*S, addr netip.AddrPort) bool {
	for bound := range sockets {
		overlaps := bound.Addr() == addr.Addr() || bound.Addr().IsUnspecified() || addr.Addr().IsUnspecified()
		if overlaps && bound.Port() == addr.Port() {
			return true
		}
	}
	return false
}

// socketAt returns the socket that receives what is sent to addr, or nil.
func socketAt[S any](sockets map[netip.AddrPort]*S, addr netip.AddrPort) *S {
	for _, ip := range []netip.Addr{addr.Addr(), netip.IPv4Unspecified(), netip.IPv6Unspecified()} {
		if socket := sockets[netip.AddrPortFrom(ip, addr.Port())]; socket != nil {
			return socket
		}
	}
	return nil
}
