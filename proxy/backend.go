package proxy

// Backend is the part of a sidecar that belongs to one cluster.
type Backend struct {
	Node        string // see Config.Node
	Coordinator Coordinator
	Store       Store
	Peers       Peers // nil for a standalone sidecar

	replaced chan struct{} // closed by Replace
}

func (p *Proxy) backend() *Backend { return p.current.Load() }

// Replace switches to another Backend after a recovery. The previous one must have stopped. Clients stay connected,
// and their pending group requests get a retriable error.
func (p *Proxy) Replace(next Backend) {
	// This comes first, so that a session that sees the new coordinator also sees that its calls are not meant for it.
	p.clusterChanges.Add(1)

	next.Coordinator.SetWatcher(localWatcher{p})
	next.replaced = make(chan struct{})
	previous := p.current.Swap(&next)
	close(previous.replaced)

	// The new store does not have the broker table and the limits yet.
	p.table.saveAll()
	p.limits.mu.Lock()
	defer p.limits.mu.Unlock()
	p.table.saveLater(LimitsKey, p.limits.lastSaved)
}
