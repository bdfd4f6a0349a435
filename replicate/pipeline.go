package replicate

import (
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// pipeline wraps raft's AppendEntries pipeline to one replica, so that the transport sees its requests and responses.
type pipeline struct {
	raft.AppendPipeline
	transport *transport
	id        raft.ServerID
	completed chan raft.AppendFuture
	stop      chan struct{}
	stopOnce  sync.Once

	mu   sync.Mutex
	sent []sentRequest // requests awaiting a response, in order
}

func newPipeline(inner raft.AppendPipeline, t *transport, id raft.ServerID) *pipeline {
	p := &pipeline{
		AppendPipeline: inner, transport: t, id: id, completed: make(chan raft.AppendFuture), stop: make(chan struct{}),
	}
	go p.responseLoop()
	return p
}

// AppendEntries sends a request. It blocks while too many requests are in flight.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if p.transport.writeHung() {
		p.transport.transferOnHungWrite()
		return nil, errHung
	}
	if err := p.transport.checkDemotion(p.id, args); err != nil {
		return nil, err
	}
	s := p.transport.beginRequest(p.id, args)
	p.mu.Lock()
	p.sent = append(p.sent, s)
	p.mu.Unlock()
	future, err := p.AppendPipeline.AppendEntries(args, resp)
	if err != nil {
		p.handleError(args.Term, err)
	}
	return future, err
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.completed }

// responseLoop processes responses and passes them on to raft in order. It keeps reading even when raft is not
// consuming, because raft may be blocked in AppendEntries until the pipeline has space.
func (p *pipeline) responseLoop() {
	var queue []raft.AppendFuture // stays short, because raft closes a pipeline from which it no longer consumes
	for {
		var next raft.AppendFuture
		var completed chan raft.AppendFuture
		if len(queue) > 0 {
			next, completed = queue[0], p.completed
		}
		select {
		case completed <- next:
			queue = slices.Delete(queue, 0, 1)
		case f := <-p.AppendPipeline.Consumer():
			s, known := p.takeSent(f.Request())
			if !known {
				continue
			}
			if err := f.Error(); err != nil {
				p.handleError(s.args.Term, err)
			} else {
				p.transport.handleResult(p.id, s, f.Response(), nil)
			}
			queue = append(queue, f)
		case <-p.stop:
			return
		}
	}
}

// takeSent removes and returns the record of a sent request.
func (p *pipeline) takeSent(args *raft.AppendEntriesRequest) (sentRequest, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, s := range p.sent {
		if s.args == args {
			p.sent = append(p.sent[:0], p.sent[i+1:]...) // responses arrive in order, so earlier requests will get none
			return s, true
		}
	}
	return sentRequest{}, false
}

// handleError reports a connection failure to the transport, unless we closed the pipeline.
func (p *pipeline) handleError(term uint64, err error) {
	select {
	case <-p.stop:
	default:
		p.transport.handleError(p.id, term, err)
	}
}

// Close closes the pipeline. Requests in flight never complete.
func (p *pipeline) Close() error {
	p.stopOnce.Do(func() { close(p.stop) })
	return p.AppendPipeline.Close()
}
