package proxy

// target is the coordinator that is active in term, either local or behind a link. The zero value means none.
type target struct {
	term uint64
	link *link // nil for the local coordinator
}

// target returns the current destination of group requests. If the local coordinator and the peers disagree, the higher
// term wins.
func (p *Proxy) target() target {
	status := p.backend().Coordinator.Status()
	if p.backend().Peers == nil {
		if status.Active {
			return target{term: status.Term}
		}
		return target{}
	}
	return p.forwarder.target(status)
}
