package memnet

import (
	"net/netip"
	"sync"
	"time"
)

// Network connects hosts. Create it inside the bubble that uses it. It is safe for concurrent use.
type Network struct {
	// mu guards the network and all its hosts and sockets. Nothing waits while it holds mu.
	mu      sync.Mutex
	hosts   []*Host
	links   map[route]Link
	streams map[*conn]struct{} // the ends that are open
	changed signal             // a link has changed
}

type route struct{ from, to *Host }

// Link is the faults of one direction between two hosts. The zero value has none.
type Link struct {
	// Cut loses packets. The data of a stream, and its end, arrive once the link is restored. A dial waits for both
	// directions.
	Cut bool
	// Refuse fails new streams with ECONNREFUSED, and loses packets. It leaves the existing streams alone.
	Refuse bool
	// LosePackets leaves streams alone, like a firewall that blocks only UDP.
	LosePackets bool
	// Stall makes writes to streams wait, as if the receiver had stopped reading long ago.
	Stall bool
	// Delay is how long packets and data take to arrive.
	Delay time.Duration
}

// New returns a network without hosts.
func New() *Network {
	n := &Network{links: map[route]Link{}, streams: map[*conn]struct{}{}}
	n.changed.L = &n.mu
	return n
}

// AddHost adds a host with the next free address. A name resolves to all running hosts that have it.
func (n *Network) AddHost(names ...string) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()

	number := len(n.hosts) + 1
	h := &Host{
		network:   n,
		ip:        netip.AddrFrom4([4]byte{10, byte(number >> 16), byte(number >> 8), byte(number)}),
		names:     names,
		listeners: map[netip.AddrPort]*listener{},
		packets:   map[netip.AddrPort]*packetConn{},
	}
	n.hosts = append(n.hosts, h)
	return h
}

// SetLink replaces the faults of the traffic from one host to another. The two may be the same host.
func (n *Network) SetLink(from, to *Host, link Link) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.links[route{from, to}] = link
	n.linksChanged()
}

// Isolate cuts both directions between h and every other host that exists now.
func (n *Network) Isolate(h *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, other := range n.hosts {
		if other != h {
			n.links[route{h, other}] = Link{Cut: true}
			n.links[route{other, h}] = Link{Cut: true}
		}
	}
	n.linksChanged()
}

// Heal removes the faults of all links.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.links)
	n.linksChanged()
}

// Reset breaks the streams between two hosts at both ends, like a firewall that has lost its state.
func (n *Network) Reset(a, b *Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.streams {
		if c.out.route == (route{a, b}) || c.out.route == (route{b, a}) {
			c.reset()
		}
	}
}

func (n *Network) linksChanged() {
	for c := range n.streams {
		c.in.transmit(n.links[c.in.route])
		c.wakeAll()
	}
	n.changed.Broadcast()
}

// hostAt returns the host that from reaches at ip, or nil.
func (n *Network) hostAt(from *Host, ip netip.Addr) *Host {
	if ip.IsLoopback() {
		return from
	}
	for _, h := range n.hosts {
		if h.ip == ip {
			return h
		}
	}
	return nil
}

// signal is a condition variable on Network.mu whose waits can have a deadline.
type signal struct{ sync.Cond }

// waitUntil waits for a broadcast, or for the earliest of the times that are not zero.
func (s *signal) waitUntil(times ...time.Time) {
	var earliest time.Time
	for _, t := range times {
		if !t.IsZero() && (earliest.IsZero() || t.Before(earliest)) {
			earliest = t
		}
	}
	if !earliest.IsZero() {
		timer := time.AfterFunc(time.Until(earliest), s.wake)
		defer timer.Stop()
	}
	s.Wait()
}

// wake is Broadcast for a caller that does not hold the lock.
func (s *signal) wake() {
	s.L.Lock()
	defer s.L.Unlock()
	s.Broadcast()
}

// hasPassed reports whether t is set and has been reached.
func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }
