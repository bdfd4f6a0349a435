package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Requests share an entry or a fence. Its span is within that of the first traced request; the others have a link to it.

// Limits for data on a current rebalance.
const (
	joinLinks  = 64  // requests of members, of a group
	joinGroups = 500 // groups; beyond that, all are forgotten
)

// traceStep notes a request that is about to be executed.
func (c *Coordinator) traceStep(r *Request, now time.Time) {
	r.Took = now
	if !api.Is(r.Body).Waits {
		return
	}
	id := api.GroupsOf(r.Body)[0]
	if c.joining == nil || len(c.joining) >= joinGroups {
		c.joining = map[string][]*tracing.Span{}
	}
	if of := c.joining[id]; len(of) < joinLinks {
		c.joining[id] = append(of, r.Span)
	}
}

// traceRecords shows the entry with a request's records in the request's trace.
func (c *Coordinator) traceRecords(span *tracing.Span) {
	if a := c.activation; a != nil {
		last := a.flight[len(a.flight)-1]
		last.traced = append(last.traced, span)
	}
}

// traceRebalance makes the span of a rebalance that has ended: a trace of its own, linked to the requests of its members.
func (c *Coordinator) traceRebalance(r *group.Rebalance) *tracing.Span {
	span := c.config.Tracer.Begin(tracing.SpanRebalance, r.Began, c.config.Tracer.IsRaised(r.Group))
	joining := c.joining[r.Group]
	delete(c.joining, r.Group)
	if !span.Traced() {
		return span
	}
	span.Set(tracing.AttrGroup.String(r.Group), tracing.AttrGeneration.Int(int(r.Generation)), tracing.AttrMembers.Int(r.Members),
		tracing.AttrAssignor.String(r.Assignor), tracing.AttrOutcome.String(string(r.Outcome)))
	for i, cause := range r.Causes {
		if i == 0 {
			span.Set(tracing.AttrCause.String(string(cause.Why)))
		}
		span.Event(string(cause.Why), cause.At, tracing.AttrWords.String(cause.String()))
	}
	if !r.Joined.IsZero() {
		span.Event(tracing.EventAllJoined, r.Joined)
	}
	for _, request := range joining {
		span.Link(request)
	}
	span.EndAt(r.Ended)
	return span
}

// begin begins the entry's span when it is first offered.
func (e *entry) begin() {
	if e.span == nil && len(e.traced) > 0 {
		e.span = e.traced[0].Child(tracing.SpanAppend, time.Time{})
	}
}

// end ends it: the entry is replicated.
func (e *entry) end(event replicate.Event) {
	if e.span == nil {
		return
	}
	e.span.Set(tracing.AttrTerm.Int64(int64(event.Term)), tracing.AttrIndex.Int64(int64(event.Index)),
		tracing.AttrRecords.Int(len(e.records)), tracing.AttrRequests.Int(e.requests))
	for _, other := range e.traced[1:] {
		other.Link(e.span)
	}
	e.span.End()
}

// traceFence makes the span of a completed fence.
func (c *Coordinator) traceFence(fencing []*held, began time.Time) {
	var span *tracing.Span
	for _, h := range fencing {
		r := c.calls[h.reply.Call]
		switch {
		case r == nil || !r.Span.Traced():
		case span == nil:
			span = r.Span.Child(tracing.SpanFence, began)
		default:
			r.Span.Link(span)
		}
	}
	span.End()
}

// traceWait shows how long a member has waited for the others.
func traceWait(r *Request) {
	if api.Is(r.Body).Waits {
		r.Span.Set(tracing.AttrWait.Int64(time.Since(r.Took).Milliseconds()))
	}
}
