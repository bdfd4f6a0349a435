package proxy

import "sync"

// parkedSessions is the set of sessions that wait for an active coordinator. It is safe for concurrent use.
type parkedSessions struct {
	mu       sync.Mutex
	sessions map[*session]struct{}
	wake     chan struct{} // capacity 1
}

func (p *parkedSessions) add(s *session) {
	p.mu.Lock()
	if p.sessions == nil {
		p.sessions = map[*session]struct{}{}
	}
	p.sessions[s] = struct{}{}
	p.mu.Unlock()
	p.notify()
}

// notify wakes resumeSessions.
func (p *parkedSessions) notify() { signal(p.wake) }

func (p *parkedSessions) remove(s *session) {
	p.mu.Lock()
	delete(p.sessions, s)
	p.mu.Unlock()
}

func (p *parkedSessions) takeAll() map[*session]struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.sessions
	p.sessions = nil
	return all
}

// resumeSessions resumes the parked sessions whenever a coordinator is active, until the proxy stops.
func (p *Proxy) resumeSessions() {
	defer p.running.Done()

	for {
		backend := p.backend()
		status := backend.Coordinator.Status()
		if p.target().exists() {
			for s := range p.parked.takeAll() {
				s.resume()
			}
		}

		select {
		case <-status.Changed:
		case <-backend.replaced:
		case <-p.parked.wake:
		case <-p.ctx.Done():
			return
		}
	}
}
