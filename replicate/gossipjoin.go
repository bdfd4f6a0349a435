package replicate

import (
	"context"
	"log"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// joinLoop keeps trying to join peers: frequently while there are none, and occasionally afterwards so that a
// partitioned cluster heals. DNS names are resolved again on every attempt.
func (g *gossip) joinLoop() {
	delay := g.timing.minJoinRetry
	for {
		g.joinOnce()
		g.saveAddresses()
		wait := g.timing.rejoin
		switch alone, lost := g.connectivity(); {
		case alone && g.hasSeeds():
			wait, delay = delay, min(2*delay, g.timing.maxJoinRetry)
		case lost:
			wait, delay = g.timing.rejoinAfterFailure, g.timing.minJoinRetry
		default:
			delay = g.timing.minJoinRetry
		}
		changed := g.changed()
		timer := time.NewTimer(wait)
	waiting:
		for {
			select {
			case <-timer.C:
				break waiting
			case <-changed: // retry soon if we are suddenly alone
				changed = g.changed()
				if alone, _ := g.connectivity(); alone && g.hasSeeds() && wait > g.timing.maxJoinRetry {
					wait = delay
					timer.Reset(wait)
				}
			case <-g.stop:
				timer.Stop()
				return
			}
		}
	}
}

func (g *gossip) hasSeeds() bool { return len(g.cluster.Join) > 0 || g.hooks.loadAddresses != nil }

// connectivity reports whether no other sidecar is alive, and whether any has failed.
func (g *gossip) connectivity() (alone, lost bool) {
	alone = true
	for _, m := range g.members() {
		if m.ID != g.node && m.alive() {
			alone = false
		}
		lost = lost || m.State == gossipFailed
	}
	return alone, lost
}

// liveAddresses returns the gossip addresses of the live members, including this node.
func (g *gossip) liveAddresses() map[string]bool {
	known := map[string]bool{}
	for _, m := range g.members() {
		if m.alive() {
			known[m.GossipAddr] = true
		}
	}
	return known
}

// joinOnce tries every seed address that is not already a member. The first success discovers most other members.
func (g *gossip) joinOnce() {
	ctx, cancel := context.WithTimeout(g.transport.ctx, 2*streamTimeout)
	defer cancel()
	addresses, problems := g.seeds(ctx)
	if alone, _ := g.connectivity(); alone && g.hooks.loadAddresses != nil {
		addresses = append(addresses, g.hooks.loadAddresses()...)
	}
	var mu sync.Mutex
	var joiners sync.WaitGroup
	slots := make(chan struct{}, maxConcurrentJoins)
	for _, address := range shuffleAddresses(addresses) {
		slots <- struct{}{}
		if ctx.Err() != nil {
			break
		}
		joiners.Go(func() {
			defer func() { <-slots }()
			if g.isMember(address) {
				return
			}
			if _, err := g.serf.Memberlist().Join([]string{address}); err != nil {
				mu.Lock()
				problems = append(problems, address+": "+lastLine(err))
				mu.Unlock()
			}
		})
	}
	joiners.Wait()
	slices.Sort(problems)
	text := strings.Join(problems, "; ")
	g.joinError.Store(&text)
}

// isMember reports whether a live member has the address. It asks serf directly, because views lag slightly behind.
func (g *gossip) isMember(address string) bool {
	for _, m := range g.serf.Members() {
		if member, ok := g.convertMember(m); ok && member.alive() && member.GossipAddr == address {
			return true
		}
	}
	return false
}

// lastLine returns the last line of err. memberlist returns multi-line error lists.
func lastLine(err error) string {
	lines := strings.Split(strings.TrimSpace(err.Error()), "\n")
	return strings.TrimLeft(lines[len(lines)-1], "\t* ")
}

// seeds resolves the --join addresses, excluding our own.
func (g *gossip) seeds(ctx context.Context) (addresses, problems []string) {
	own := g.addr()
	for _, seed := range g.cluster.Join {
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			host, port = strings.Trim(seed, "[]"), defaultGossipPort
		}
		ips := []string{host}
		if net.ParseIP(host) == nil {
			if ips, err = g.hooks.lookup(ctx, host); err != nil {
				problems = append(problems, err.Error())
			}
		}
		for _, ip := range ips {
			if address := net.JoinHostPort(ip, port); address != own && !slices.Contains(addresses, address) {
				addresses = append(addresses, address)
			}
		}
	}
	return addresses, problems
}

// lastJoinError returns why the last join attempt failed, or "" if it did not.
func (g *gossip) lastJoinError() string {
	if text := g.joinError.Load(); text != nil {
		return *text
	}
	return ""
}

// saveAddresses persists the peers' addresses for the next start, when the --join addresses may be stale.
func (g *gossip) saveAddresses() {
	if g.hooks.saveAddresses == nil {
		return
	}
	own := g.addr()
	var addresses []string
	for address := range g.liveAddresses() {
		if address != own {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return // keep the old ones
	}
	slices.Sort(addresses)
	g.hooks.saveAddresses(addresses[:min(len(addresses), maxSavedAddresses)])
}

// gossipAddressesKey is the local key that holds the peers' gossip addresses, one per line.
const gossipAddressesKey = "gossip-addresses"

// newStoreHooks returns hooks that persist addresses in the store and count rejected peers.
func newStoreHooks(local *store.Local, metrics *tracing.Metrics, logger *slog.Logger) gossipHooks {
	var saved string
	return gossipHooks{
		loadAddresses: func() []string {
			value, err := local.Get(gossipAddressesKey)
			if err != nil {
				logger.Debug("reading the others' addresses", "err", err)
			}
			return strings.Fields(string(value))
		},
		saveAddresses: func(addresses []string) {
			text := strings.Join(addresses, "\n")
			if text == saved {
				return
			}
			if err := local.Put(gossipAddressesKey, []byte(text)); err != nil {
				logger.Debug("noting the others' addresses", "err", err)
				return
			}
			saved = text
		},
		onReject: func() { metrics.PeerRejected(tracing.PeerRejectedGossip) },
	}
}

// gossipTransport wraps memberlist's transport so that Shutdown cancels dials and tests can simulate partitions.
type gossipTransport struct {
	*memberlist.NetTransport
	ctx    context.Context
	cancel context.CancelFunc
	cut    atomic.Pointer[func(addr string) bool] // set by tests; reports whether addr is unreachable
}

func openGossipTransport(ip string, port int, logger *log.Logger) (*gossipTransport, error) {
	var inner *memberlist.NetTransport
	var err error
	// With port 0, memberlist picks a free TCP port, which may be in use for UDP.
	for range 10 {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{ip}, BindPort: port, Logger: logger})
		if err == nil || port != 0 {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	t := &gossipTransport{NetTransport: inner}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t, nil
}

func (t *gossipTransport) unreachable(addr string) bool {
	cut := t.cut.Load()
	return cut != nil && (*cut)(addr)
}

// WriteTo implements memberlist.Transport.
func (t *gossipTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

// WriteToAddress implements memberlist.NodeAwareTransport.
func (t *gossipTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.unreachable(a.Addr) {
		return time.Now(), nil
	}
	return t.NetTransport.WriteToAddress(b, a)
}

// DialTimeout implements memberlist.Transport.
func (t *gossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

// DialAddressTimeout implements memberlist.NodeAwareTransport.
func (t *gossipTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.unreachable(a.Addr) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: context.DeadlineExceeded}
	}
	dialer := net.Dialer{Timeout: timeout}
	return dialer.DialContext(t.ctx, "tcp", a.Addr)
}

// Shutdown implements memberlist.Transport.
func (t *gossipTransport) Shutdown() error {
	t.cancel()
	return t.NetTransport.Shutdown()
}
