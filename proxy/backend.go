package proxy

// Backend is the part of a sidecar that belongs to one cluster.
type Backend struct {
	Node        string // see Config.Node
	Coordinator Coordinator
	Store       Store
	Peers       Peers // nil for a standalone sidecar

	replaced chan struct{}
}

func (p *Proxy) backend() *Backend { return p.current.Load() }

// Replace switches to another Backend after a recovery. The previous one must have stopped. Clients stay connected,
// and their pending group requests get a retriable error.
func (p *Proxy) Replace(next Backend) {
	next.replaced = make(chan struct{})
	p.epoch.Add(1)
	close(p.current.Swap(&next).replaced)
	p.table.saveAll()
}
