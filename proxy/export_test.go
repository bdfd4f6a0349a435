package proxy

import "time"

// SimulateSuspension makes the proxy believe that it has not run for d.
func (p *Proxy) SimulateSuspension(d time.Duration) {
	p.gaps.mu.Lock()
	defer p.gaps.mu.Unlock()
	p.gaps.observedAt = time.Now().Add(-d)
}

// StartEndlessProduce makes a producer on loopback appear to have a Produce request in flight until end is called.
// delaysAnother reports whether a later request waits for it.
func (p *Proxy) StartEndlessProduce(clientID, transactionalID string) (delaysAnother func() bool, end func()) {
	turns, sender := &p.txnTurns, txnSender{clientKey{clientID, "/127.0.0.1"}, transactionalID}
	turns.limit = time.Hour
	turn, _ := turns.add(sender, keyProduce)
	return func() bool {
		turns.mu.Lock()
		defer turns.mu.Unlock()
		return len(turns.open[sender]) > 1
	}, turn.end
}

// AllClientsHungUp reports whether every client has closed or half-closed its connection.
func (p *Proxy) AllClientsHungUp() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c := range p.conns {
		if !hungUp(c.client) {
			return false
		}
	}
	return true
}
