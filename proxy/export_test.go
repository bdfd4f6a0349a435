package proxy

import "time"

// SimulateSuspension makes the proxy believe that it has not run for d.
func (p *Proxy) SimulateSuspension(d time.Duration) {
	p.suspension.mu.Lock()
	defer p.suspension.mu.Unlock()
	p.suspension.observedAt = time.Now().Add(-d)
}
