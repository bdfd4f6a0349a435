package proxy

import (
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/upstream"
)

const probeInterval = 500 * time.Millisecond

// health tracks the upstream addresses suspected to be down. A suspect gets no requests that another broker can serve.
// It is probed in the background, so that client requests are not used to detect its recovery. It is safe for
// concurrent use.
type health struct {
	mu       sync.Mutex
	suspects map[string]struct{}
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
			p.health.suspects = map[string]struct{}{}
		}

		p.health.suspects[addr] = struct{}{}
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

	for {
		ctx, cancel := dns.WithTimeout(p.ctx, dialTimeout)
		reached, err := p.connect(ctx, addr, sidecarLogsIn)
		cancel()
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

		// FindCoordinator must agree with Metadata, so the sidecar has to notice soon when the broker drops out.
		p.upstream.RequestRefresh()
		select {
		case <-time.After(probeInterval):
		case <-p.ctx.Done():
			return
		}
	}
}
