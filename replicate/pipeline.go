package replicate

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pipeline wraps raft's AppendEntries pipeline to one replica. In addition to raft's requests it sends entries ahead,
// as soon as the leader starts writing them, so that all disks write in parallel (Ongaro's thesis, §10.2.1).
// hashicorp/raft sends an entry only after the local write.
//
// When raft later sends the same entries, they are not transmitted again, and the response to the early request is
// used. Both raft and the in-sync set still count the leader's own copy only once it is on disk.
type pipeline struct {
	raft.AppendPipeline
	transport  *transport
	id         raft.ServerID
	completed  chan raft.AppendFuture
	aheadQueue chan *raft.AppendEntriesRequest // at most one request waiting to be sent ahead
	wakeup     chan struct{}                   // signaled when a call may have completed without a new response
	stop       chan struct{}

	// sendLock is held while sending, so that requests go out in the order of sent. It is a channel because tests hold
	// it during injected delays, and synctest's clock stops while a goroutine waits for a sync.Mutex.
	sendLock chan struct{}
	term     uint64 // term of the requests sent; a pipeline never spans terms
	lastSent uint64 // highest index sent, by raft or ahead of it

	mu       sync.Mutex
	sent     []sentRequest               // requests awaiting a response, in order
	calls    []*pipelineCall             // raft's requests not yet returned to it, in order
	match    uint64                      // highest index that the replica has accepted
	rejected *raft.AppendEntriesResponse // first rejection of a request sent ahead, or nil
	closed   bool
}

// pipelineCall is a request made by raft. It completes when its response arrives or, if its entries were sent ahead,
// when the replica has accepted them.
type pipelineCall struct {
	start     time.Time
	args      *raft.AppendEntriesRequest
	resp      *raft.AppendEntriesResponse
	sentAhead bool
	err       error
	complete  chan struct{} // closed on completion
}

var _ raft.AppendFuture = (*pipelineCall)(nil)

func (c *pipelineCall) Start() time.Time                      { return c.start }
func (c *pipelineCall) Request() *raft.AppendEntriesRequest   { return c.args }
func (c *pipelineCall) Response() *raft.AppendEntriesResponse { return c.resp }

// Error waits until the call is complete.
func (c *pipelineCall) Error() error {
	<-c.complete
	return c.err
}

func newPipeline(inner raft.AppendPipeline, t *transport, id raft.ServerID) *pipeline {
	return &pipeline{
		AppendPipeline: inner, transport: t, id: id, completed: make(chan raft.AppendFuture),
		sendLock:   make(chan struct{}, 1),
		aheadQueue: make(chan *raft.AppendEntriesRequest, 1), wakeup: make(chan struct{}, 1), stop: make(chan struct{}),
	}
}

// AppendEntries sends the part of a request that was not sent ahead. It blocks while too many requests are in flight.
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
	c := &pipelineCall{start: time.Now(), args: args, resp: resp, complete: make(chan struct{})}
	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()
	rest := p.unsent(args)
	c.sentAhead = rest == nil
	p.mu.Lock()
	p.calls = append(p.calls, c)
	p.mu.Unlock()
	if c.sentAhead {
		p.wake()
		return c, nil
	}
	if err := p.send(rest, resp, c); err != nil {
		p.handleError(args.Term, err)
		return nil, err
	}
	return c, nil
}

// unsent returns the part of args that was not sent ahead, or nil if all of it was.
func (p *pipeline) unsent(args *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	n := len(args.Entries)
	switch {
	case n == 0 || args.Term != p.term || args.Entries[0].Index > p.lastSent:
		return args
	case args.Entries[n-1].Index <= p.lastSent:
		return nil
	}
	ahead := p.lastSent - args.PrevLogEntry
	rest := *args
	rest.PrevLogEntry, rest.PrevLogTerm = p.lastSent, args.Entries[ahead-1].Term
	rest.Entries = args.Entries[ahead:]
	return &rest
}

// send transmits a request. Its response completes call, which may be nil.
func (p *pipeline) send(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, call *pipelineCall) error {
	s := p.transport.beginRequest(p.id, args)
	s.call = call
	p.mu.Lock()
	p.sent = append(p.sent, s)
	p.mu.Unlock()
	p.term, p.lastSent = args.Term, max(matchIndexOf(args), p.lastSent)
	_, err := p.AppendPipeline.AppendEntries(args, resp)
	return err
}

// queueAhead queues a request to be sent ahead, or drops it if one is already queued. It must not block, because it
// runs on raft's main goroutine.
func (p *pipeline) queueAhead(args *raft.AppendEntriesRequest) {
	select {
	case p.aheadQueue <- args:
	default:
	}
}

// sendAheadLoop sends each queued request that directly follows the last one sent. Any others are left to raft.
func (p *pipeline) sendAheadLoop() {
	for {
		select {
		case args := <-p.aheadQueue:
			p.sendLock <- struct{}{}
			if args.Term == p.term && args.PrevLogEntry == p.lastSent {
				if err := p.send(args, new(raft.AppendEntriesResponse), nil); err != nil {
					p.rejectAhead(new(raft.AppendEntriesResponse)) // there will be no response
					p.handleError(args.Term, err)
				}
			}
			<-p.sendLock
		case <-p.stop:
			return
		}
	}
}

// Consumer implements raft.AppendPipeline.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.completed }

// responseLoop processes responses and returns completed calls to raft in order. It keeps reading responses even when
// raft is not consuming, because raft may be blocked in AppendEntries until the pipeline has space.
func (p *pipeline) responseLoop() {
	for {
		c := p.nextComplete()
		ready := p.completed
		if c == nil {
			ready = nil
		}
		select {
		case ready <- c:
			p.mu.Lock()
			p.calls = append(p.calls[:0], p.calls[1:]...)
			p.mu.Unlock()
		case f := <-p.AppendPipeline.Consumer():
			p.handleResponse(f)
		case <-p.wakeup:
		case <-p.stop:
			return
		}
	}
}

func (p *pipeline) wake() {
	select {
	case p.wakeup <- struct{}{}:
	default:
	}
}

// handleResponse processes a response from the inner pipeline.
func (p *pipeline) handleResponse(f raft.AppendFuture) {
	s, known := p.takeSent(f.Request())
	if !known {
		return
	}
	// Raft never checks the error. It treats a response without Success as a failure.
	err, resp := f.Error(), f.Response()
	if err != nil {
		p.handleError(s.args.Term, err)
	} else {
		p.transport.handleResult(p.id, s, resp, nil)
	}
	accepted := err == nil && resp.Success
	if s.call == nil && !accepted {
		p.rejectAhead(resp)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.call != nil {
		s.call.err = err
		close(s.call.complete)
	}
	if accepted {
		p.match = max(p.match, matchIndexOf(s.args))
	}
}

// rejectAhead fails the calls whose entries were sent ahead but not accepted. The first rejection is kept.
func (p *pipeline) rejectAhead(resp *raft.AppendEntriesResponse) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rejected == nil {
		p.rejected = resp
	}
	p.wake()
}

// nextComplete returns the oldest call if it is complete, and nil otherwise.
func (p *pipeline) nextComplete() *pipelineCall {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.calls) == 0 {
		return nil
	}
	c := p.calls[0]
	select {
	case <-c.complete:
		return c
	default:
	}
	switch {
	case !c.sentAhead:
		return nil
	case c.args.Entries[len(c.args.Entries)-1].Index <= p.match:
		*c.resp = raft.AppendEntriesResponse{Term: c.args.Term, Success: true}
	case p.rejected != nil:
		*c.resp = *p.rejected
	default:
		return nil
	}
	close(c.complete)
	return c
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
	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	if !closed {
		p.transport.handleError(p.id, term, err)
	}
}

// Close closes the pipeline. Requests in flight never complete.
func (p *pipeline) Close() error {
	p.mu.Lock()
	first := !p.closed
	p.closed = true
	p.mu.Unlock()
	if first {
		p.transport.pipelines.Delete(p)
		close(p.stop)
	}
	return p.AppendPipeline.Close()
}
