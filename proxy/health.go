package proxy

import (
	"context"
	"sync"
	"time"
)

const probeInterval = 500 * time.Millisecond

// health remembers upstream addresses suspected to be down. A suspect gets no requests that others can answer; it is probed
// until it answers again, so that clients do not have to find out.
type health struct {
	mu       sync.Mutex
	suspects map[string]struct{}
}

func (h *health) suspected(addr string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, yes := h.suspects[addr]
	return yes
}

func (h *health) clear(addr string) {
	h.mu.Lock()
	delete(h.suspects, addr)
	h.mu.Unlock()
}

// suspect notes that an address refused, reset or did not answer, and begins to probe it.
func (p *Proxy) suspect(addr string, why error) {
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
	p.logger.Warn("upstream broker does not answer; requests that any can answer go to others", "upstream", addr, "err", why)
	p.upstream.Nudge()
	go p.probe(addr)
}

// probe asks a suspect for its versions until it answers, or is no longer needed.
func (p *Proxy) probe(addr string) {
	defer p.running.Done()
	defer p.closeMisinformed()
	defer p.health.clear(addr)
	for {
		ctx, cancel := context.WithTimeout(p.ctx, dialTimeout)
		r, err := p.connect(ctx, addr, true)
		cancel()
		if err == nil {
			_ = r.conn.Close()
			p.table.learnVersions(addr, r.versions)
			p.logger.Info("upstream broker answers again", "upstream", addr)
			p.upstream.Nudge()
			return
		}
		if !p.table.wanted(addr) {
			return
		}
		p.upstream.Nudge() // until its answer omits the broker: FindCoordinator must agree with Metadata
		select {
		case <-time.After(probeInterval):
		case <-p.ctx.Done():
			return
		}
	}
}
