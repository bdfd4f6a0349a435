package proxy

import "sync"

// parkedSessions is the set of sessions that wait for an active coordinator.
type parkedSessions struct {
	mu       sync.Mutex
	sessions map[*session]struct{}
	wake     chan struct{} // capacity 1
}

func (h *parkedSessions) add(s *session) {
	h.mu.Lock()
	if h.sessions == nil {
		h.sessions = map[*session]struct{}{}
	}
	h.sessions[s] = struct{}{}
	h.mu.Unlock()
	h.notify()
}

// notify wakes resumeSessions.
func (h *parkedSessions) notify() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

func (h *parkedSessions) remove(s *session) {
	h.mu.Lock()
	delete(h.sessions, s)
	h.mu.Unlock()
}

func (h *parkedSessions) takeAll() map[*session]struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := h.sessions
	h.sessions = nil
	return all
}

// resumeSessions resumes the parked sessions whenever a coordinator is active, until the proxy stops.
func (p *Proxy) resumeSessions() {
	defer p.running.Done()
	for {
		b := p.backend()
		status := b.Coordinator.Status()
		if p.target() != (target{}) {
			for s := range p.parked.takeAll() {
				s.resume()
			}
		}
		select {
		case <-status.Changed:
		case <-b.replaced:
		case <-p.parked.wake:
		case <-p.ctx.Done():
			return
		}
	}
}
