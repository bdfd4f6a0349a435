package replicate

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// pipeline decorates raft's pipeline to one replica. Besides raft's own requests it sends entries ahead: those that our own
// log has just begun to write, so that all disks write at the same time (Ongaro's thesis, §10.2.1; raft itself sends an
// entry when its own write is done). When raft then asks for the same entries, they are not sent again: the answer to the
// early request counts. The leader still counts its own copy only when it is on disk, as raft does, and so does the in-sync
// set.
type pipeline struct {
	raft.AppendPipeline
	t          *transport
	id         raft.ServerID
	ready      chan raft.AppendFuture
	aheadQueue chan *raft.AppendEntriesRequest // to be sent ahead; at most one waits
	wakeup     chan struct{}                   // a call may be complete without a further answer
	stop       chan struct{}

	// The sender has put a value in: requests go out in the order of sent. (Not a sync.Mutex: a test's faults and pipes hold
	// it for as long as they delay, and synctest's clock stands still while a goroutine waits for a mutex.)
	sendLock chan struct{}
	term     uint64 // of what was sent: a pipeline lives within one
	lastSent uint64 // what raft has not requested before, up to here, went ahead

	mu       sync.Mutex
	sent     []sentRequest               // not yet answered, in order
	calls    []*pipelineCall             // raft's, not yet passed on, in order
	match    uint64                      // the replica has accepted everything up to here
	rejected *raft.AppendEntriesResponse // the first answer to a request sent ahead that was not accepted, nil: none
	closed   bool
}

// pipelineCall is a request made by raft. It is complete when its own answer is there, or, if its entries went ahead, when the
// replica has them.
type pipelineCall struct {
	start     time.Time
	args      *raft.AppendEntriesRequest
	resp      *raft.AppendEntriesResponse
	sentAhead bool // its entries went ahead
	err       error
	complete  chan struct{} // closed when it is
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
		AppendPipeline: inner, t: t, id: id, ready: make(chan raft.AppendFuture),
		sendLock:   make(chan struct{}, 1),
		aheadQueue: make(chan *raft.AppendEntriesRequest, 1), wakeup: make(chan struct{}, 1), stop: make(chan struct{}),
	}
}

// AppendEntries sends one request, unless its entries went ahead; it waits while too many are in flight.
func (p *pipeline) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	if p.t.hung() {
		p.t.transferOnHungWrite()
		return nil, errHung
	}
	c := &pipelineCall{start: time.Now(), args: args, resp: resp, complete: make(chan struct{})}
	p.sendLock <- struct{}{}
	defer func() { <-p.sendLock }()
	rest := p.unsent(args)
	c.sentAhead = rest == nil
	times := 1
	if p.t.faults != nil && !c.sentAhead {
		if times = p.t.faults.request(p.id); times == 0 {
			return nil, errDropped
		}
	}
	p.mu.Lock()
	p.calls = append(p.calls, c)
	p.mu.Unlock()
	if c.sentAhead {
		p.wake()
		return c, nil
	}
	err := p.send(rest, resp, c)
	for range times - 1 {
		if err != nil {
			break
		}
		again := *rest // a duplicate is known by its address
		err = p.send(&again, new(raft.AppendEntriesResponse), nil)
	}
	if err != nil {
		p.handleError(args.Term, err)
		return nil, err
	}
	return c, nil
}

// unsent returns what has not yet gone ahead of a request, nil if all has.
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

// send puts a request on the wire. of is the call that its answer completes.
func (p *pipeline) send(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse, of *pipelineCall) error {
	s := p.t.beginRequest(p.id, args)
	s.call = of
	p.mu.Lock()
	p.sent = append(p.sent, s)
	p.mu.Unlock()
	p.term, p.lastSent = args.Term, max(matchIndexOf(args), p.lastSent)
	_, err := p.AppendPipeline.AppendEntries(args, resp)
	return err
}

// queueAhead has a request sent ahead, unless one is already waiting. It does not block: raft's main goroutine calls it.
func (p *pipeline) queueAhead(args *raft.AppendEntriesRequest) {
	select {
	case p.aheadQueue <- args:
	default:
	}
}

// sendAheadLoop sends the offered request, if the one before it was sent here: anything else is left to raft.
func (p *pipeline) sendAheadLoop() {
	for {
		select {
		case args := <-p.aheadQueue:
			p.sendLock <- struct{}{}
			if args.Term == p.term && args.PrevLogEntry == p.lastSent && (p.t.faults == nil || p.t.faults.request(p.id) > 0) {
				if err := p.send(args, new(raft.AppendEntriesResponse), nil); err != nil {
					p.rejectAhead(new(raft.AppendEntriesResponse)) // no answer comes
					p.handleError(args.Term, err)
				}
			}
			<-p.sendLock
		case <-p.stop:
			return
		}
	}
}

// Consumer is where raft takes the answers from.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.ready }

// relay learns from each answer, and passes on the calls that are complete, in their order. It keeps taking answers while
// raft takes none: raft may be waiting in AppendEntries for room on the wire.
func (p *pipeline) relay() {
	for {
		c := p.nextComplete()
		ready := p.ready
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

// handleResponse takes an answer from the wire.
func (p *pipeline) handleResponse(f raft.AppendFuture) {
	s, known := p.takeSent(f.Request())
	if !known {
		return
	}
	err, resp := f.Error(), f.Response() // raft never asks for the error: it takes a response without success as a failure
	switch {
	case err != nil:
		p.handleError(s.args.Term, err)
	case p.t.faults != nil && !p.t.faults.response(p.id):
		*resp = raft.AppendEntriesResponse{} // an answer lost on the way ends a stream
	default:
		p.t.handleResult(p.id, s, resp, nil)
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

// rejectAhead fails the calls whose entries went ahead but were not accepted; the first reason stands.
func (p *pipeline) rejectAhead(resp *raft.AppendEntriesResponse) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.rejected == nil {
		p.rejected = resp
	}
	p.wake()
}

// nextComplete is raft's first call, if it is complete.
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

// takeSent finds what was noted when the request was sent.
func (p *pipeline) takeSent(args *raft.AppendEntriesRequest) (sentRequest, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, s := range p.sent {
		if s.args == args {
			p.sent = append(p.sent[:0], p.sent[i+1:]...) // answers come in order: none before it will come
			return s, true
		}
	}
	return sentRequest{}, false
}

// handleError: the connection has failed, unless we closed it.
func (p *pipeline) handleError(term uint64, err error) {
	p.mu.Lock()
	closed := p.closed
	p.mu.Unlock()
	if !closed {
		p.t.handleError(p.id, term, err)
	}
}

// Close ends the pipeline; what was sent stays unanswered.
func (p *pipeline) Close() error {
	p.mu.Lock()
	first := !p.closed
	p.closed = true
	p.mu.Unlock()
	if first {
		p.t.pipelines.Delete(p)
		close(p.stop)
	}
	return p.AppendPipeline.Close()
}
