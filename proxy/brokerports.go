package proxy

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// portPolicy specifies what to do if another process uses a port that clients may remember as a broker's.
type portPolicy uint8

const (
	waitForPort portPolicy = iota // try the same port again later
	moveIfInUse                   // choose another, because a client is about to be given the broker's address
)

// bindBroker opens a broker's listener. A port that belongs to another process is never advertised, so if the port is
// in use, the next free one is tried. For a port that clients may remember, policy decides. The caller holds mu.
func (t *brokerTable) bindBroker(b *broker, policy portPolicy) {
	p := t.proxy
	if p.ctx.Err() != nil {
		return
	}

	var skipped []int
	for {
		if p.basePort != 0 && b.port == 0 {
			b.port = t.freePort(b.id, skipped)
			t.ports[b.port] = b.id
		}

		sockets, port, err := p.bind(b.port)
		if err == nil {
			b.port = port
			t.listen(b, sockets)
			return
		}

		inUse := errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, syscall.EACCES)
		mustKeepPort := b.advertised && policy == waitForPort
		hasNextPort := p.basePort != 0 && len(skipped) < maxPortAttempts
		if !inUse || mustKeepPort || !hasNextPort {
			p.warnings.WarnLimited(fmt.Sprint("bind ", b.port, b.id), 1,
				"cannot bind broker port, retrying every second",
				"port", b.port, "node", b.id, "err", err, "hint", "free the port, or choose other ports with --listen")
			p.scheduleRebind()
			return
		}

		p.warnings.WarnLimited(fmt.Sprint("in use ", b.port, b.id), 1, "broker port is in use, trying the next one",
			"port", b.port, "node", b.id, "hint", "change --listen to move all broker ports")
		skipped = append(skipped, b.port)
		delete(t.ports, b.port)
		b.port = 0
		b.advertised = false
	}
}

// listen starts accepting a broker's clients on sockets that have just been bound. The caller holds mu.
func (t *brokerTable) listen(b *broker, sockets []net.Listener) {
	p := t.proxy
	b.advertised = true
	b.listener = &listener{node: b.id, sockets: sockets}
	b.listener.upstream.Store(new(b.addr))
	t.addLocalAddrs(sockets)
	p.metrics.Add(tracing.BrokerListeners, 1)
	addr := net.JoinHostPort(p.advertiseHost, strconv.Itoa(b.port))
	p.logger.Info("listening for upstream broker", "node", b.id, "addr", addr, "upstream", b.addr)
	p.accept(b.listener)
}

// freePort picks a port for a new broker. It starts at the port derived from the id, and skips other brokers' ports and
// those in skipped.
func (t *brokerTable) freePort(id int32, skipped []int) int {
	first := t.proxy.basePort + 1
	for i := range maxBrokers {
		port := first + (int(id)%portSpread+i)%maxBrokers
		if _, inUse := t.ports[port]; !inUse && port < 1<<16 && !slices.Contains(skipped, port) {
			return port
		}
	}

	// Every port is taken, skipped or above 65535. The bind will report the error.
	return first + int(id)%portSpread
}

// ensureListener retries a failed bind for a broker that is about to be advertised.
func (t *brokerTable) ensureListener(node int32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if b := t.brokers[node]; b != nil && b.listener == nil {
		t.bindBroker(b, moveIfInUse)
		t.saveBrokers()
	}
}

// maintain retries failed binds and frees the ports of expired brokers. It returns the delay until the next call.
func (t *brokerTable) maintain(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()

	next := time.Hour
	changed := false
	for _, id := range t.currentIDs {
		if b := t.brokers[id]; b != nil {
			b.lastSeen = now
		}
	}

	for _, b := range t.brokers {
		switch {
		case now.Sub(b.lastSeen) > brokerRetention:
			t.forget(b)
			changed = true
		case b.listener == nil:
			t.bindBroker(b, waitForPort)
			if b.listener == nil {
				next = time.Second
			} else {
				changed = true
			}
		}
	}

	if changed {
		t.saveBrokers()
	}
	return next
}

// forget removes a broker that has left the cluster, and frees its port. The caller holds mu.
func (t *brokerTable) forget(b *broker) {
	delete(t.brokers, b.id)
	delete(t.ports, b.port)
	delete(t.versions, b.id)
	t.save(versionsKey(b.id), nil)
	if b.listener == nil {
		return
	}

	t.proxy.logger.Info("freed the port of an upstream broker not seen for a day", "node", b.id, "port", b.port)
	t.proxy.metrics.Add(tracing.BrokerListeners, -1)
	b.listener.close()
	t.localAddrs = slices.DeleteFunc(t.localAddrs, func(a *net.TCPAddr) bool { return a.Port == b.port })
}

// closeListeners closes the listeners of all brokers at shutdown.
func (t *brokerTable) closeListeners() {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, b := range t.brokers {
		if b.listener != nil {
			b.listener.close()
		}
	}
}

// addBootstrap records the sockets of the bootstrap listener, for isSelf.
func (t *brokerTable) addBootstrap(sockets []net.Listener) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocalAddrs(sockets)
}

// addLocalAddrs records where the proxy listens, for isSelf. The caller holds mu.
func (t *brokerTable) addLocalAddrs(sockets []net.Listener) {
	for _, socket := range sockets {
		if addr, ok := socket.Addr().(*net.TCPAddr); ok {
			t.localAddrs = append(t.localAddrs, addr)
		}
	}
}

// isSelf reports whether an outgoing connection has reached one of this proxy's own listeners.
func (t *brokerTable) isSelf(remote, local net.Addr) bool {
	to, toTCP := remote.(*net.TCPAddr)
	from, fromTCP := local.(*net.TCPAddr)
	if !toTCP || !fromTCP {
		return false
	}
	isSameHost := to.IP.Equal(from.IP)

	t.mu.RLock()
	defer t.mu.RUnlock()

	return slices.ContainsFunc(t.localAddrs, func(own *net.TCPAddr) bool {
		reachesWildcard := own.IP.IsUnspecified() && isSameHost
		return own.Port == to.Port && (own.IP.Equal(to.IP) || reachesWildcard)
	})
}
