package proxy

import (
	"context"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

const (
	probeInterval = 500 * time.Millisecond // between the probes of one address
	probeSpacing  = 100 * time.Millisecond // between repeated probes of any addresses

	slowTimeout = 15 * time.Second // for a broker that may be only slow: to complete a connection, or to respond
	slowFor     = time.Minute      // how long the cluster counts as slow after the last sign of it
)

// health tracks the upstream addresses suspected to be down. A suspect gets no requests that another broker can serve.
// It is probed in the background, so that client requests are not used to detect its recovery. It is safe for
// concurrent use.
//
// The cluster counts as slow if a late response was still the first. Asking further brokers would then only add to
// their load, so requests and dials wait up to slowTimeout for the one that they have.
type health struct {
	mu          sync.Mutex
	suspects    map[string]suspicion
	slowUntil   time.Time
	nextProbeAt time.Time
}

// suspicion is what is known of a suspect.
type suspicion uint8

const (
	unresponsive suspicion = iota // it may be only slow
	down                          // a dial has failed, or a large response has stopped arriving
)

func (h *health) isDown(addr string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.suspects[addr] == down
}

// markDown records that a suspect is not just slow.
func (h *health) markDown(addr string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.suspects[addr]; ok {
		h.suspects[addr] = down
	}
}

func (h *health) isSlow() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return time.Now().Before(h.slowUntil)
}

func (h *health) noteSlow() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.slowUntil = time.Now().Add(slowFor)
}

// reserveProbe returns how long to wait before repeating a probe.
func (h *health) reserveProbe() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	wait := max(probeInterval, time.Until(h.nextProbeAt))
	h.nextProbeAt = time.Now().Add(wait + probeSpacing)
	return wait
}

func (h *health) suspected(addr string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, ok := h.suspects[addr]
	return ok
}

func (h *health) clear(addr string) {
	h.mu.Lock()
	delete(h.suspects, addr)
	h.mu.Unlock()
}

// suspect marks an address that refused, reset or timed out, and starts probing it.
func (p *Proxy) suspect(addr string, cause error) {
	if addr == "" || p.ctx.Err() != nil {
		return
	}

	p.health.mu.Lock()
	_, known := p.health.suspects[addr]
	if !known {
		if p.health.suspects == nil {
			p.health.suspects = map[string]suspicion{}
		}

		p.health.suspects[addr] = unresponsive
		p.running.Add(1)
	}
	p.health.mu.Unlock()

	if known {
		return
	}

	p.logSuspect(addr, cause)
	p.upstream.RequestRefresh()
	go p.probe(addr)
}

// suspectUnlessSlow suspects an address that is late, unless the whole cluster is.
func (p *Proxy) suspectUnlessSlow(addr string, cause error) {
	if !p.health.isSlow() {
		p.suspect(addr, cause)
	}
}

func (p *Proxy) logSuspect(addr string, cause error) {
	if !upstream.IsLoginFailure(cause) {
		p.logger.Warn("upstream broker is unreachable", "upstream", addr, "err", cause,
			"hint", "check the broker; until it recovers, requests that any broker can serve go to the others")
		return
	}

	// If the sidecar's own client cannot log in either, it has logged that once for all brokers.
	if client, ok := p.upstream.(*upstream.Client); ok && upstream.IsLoginFailure(client.Err()) {
		return
	}
	p.logger.Warn("cannot log in to upstream broker", "upstream", addr, "err", cause, "hint", upstream.Hint(cause))
}

// probe sends ApiVersions to addr until it responds or leaves the cluster.
func (p *Proxy) probe(addr string) {
	defer p.running.Done()
	defer p.closeCachedListClients()
	defer p.health.clear(addr)

	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	p.running.Go(func() { p.followBrokers(ctx) })

	for {
		reached, err := p.connect(p.ctx, addr, sidecarLogsIn, slowTimeout)
		if err == nil {
			_ = reached.conn.Close()
			p.table.learnVersions(addr, reached.versions)
			p.logger.Info("upstream broker is reachable again", "upstream", addr)
			p.upstream.RequestRefresh()
			return
		}

		if !p.table.isKnownAddr(addr) {
			return
		}

		p.upstream.RequestRefresh()
		if !sleep.For(p.ctx, p.health.reserveProbe()) {
			return
		}
	}
}

// followBrokers refreshes the broker list until ctx is done. FindCoordinator must agree with Metadata, so the sidecar has
// to notice soon when a broker that hangs drops out.
func (p *Proxy) followBrokers(ctx context.Context) {
	for sleep.For(ctx, dialTimeout) {
		p.upstream.RequestRefresh()
	}
}
