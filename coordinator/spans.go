package coordinator

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// Several requests share one entry or read barrier. Its span is a child of the first traced request, and the others
// link to it.

// Limits on the spans remembered for rebalances in progress.
const (
	maxJoinLinks  = 64  // requests per group
	maxJoinGroups = 500 // groups; beyond this, all are dropped
)

// traceStep records when a traced request is executed, and remembers its span for the group's rebalance.
func (c *Coordinator) traceStep(r *Request, now time.Time) {
	r.ExecutedAt = now
	if !api.TraitsOf(r.Body).Waits {
		return
	}
	id := api.GroupsOf(r.Body)[0]
	if c.joinSpans == nil || len(c.joinSpans) >= maxJoinGroups {
		c.joinSpans = map[string][]*tracing.Span{}
	}
	if spans := c.joinSpans[id]; len(spans) < maxJoinLinks {
		c.joinSpans[id] = append(spans, r.Span)
	}
}

// traceRecords attaches a request's span to the entry that holds its records.
func (c *Coordinator) traceRecords(span *tracing.Span) {
	if a := c.activation; a != nil {
		last := a.inflight[len(a.inflight)-1]
		last.requestSpans = append(last.requestSpans, span)
	}
}

// traceRebalance emits the span of a finished rebalance as a separate trace, linked to the members' requests.
func (c *Coordinator) traceRebalance(r *group.Rebalance) *tracing.Span {
	span := c.config.Tracer.StartRoot(tracing.SpanRebalance, r.Began, c.config.Tracer.IsForced(r.Group))
	joining := c.joinSpans[r.Group]
	delete(c.joinSpans, r.Group)
	if !span.Traced() {
		return span
	}
	span.Set(tracing.AttrGroup.String(r.Group), tracing.AttrGeneration.Int(int(r.Generation)),
		tracing.AttrMembers.Int(r.Members), tracing.AttrAssignor.String(r.Assignor),
		tracing.AttrOutcome.String(string(r.Outcome)))
	for i, cause := range r.Causes {
		if i == 0 {
			span.Set(tracing.AttrCause.String(string(cause.Why)))
		}
		span.Event(string(cause.Why), cause.At, tracing.AttrCauseText.String(cause.String()))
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

// recordReplacement logs a member that a restarted consumer has replaced, and emits a span for it.
func (c *Coordinator) recordReplacement(now time.Time, r group.Replacement) {
	span := c.config.Tracer.StartRoot(tracing.SpanReplacement, now, c.config.Tracer.IsForced(r.Group))
	span.Set(tracing.AttrGroup.String(r.Group), tracing.AttrMember.String(r.New.ID),
		tracing.AttrReplacedMember.String(r.Old.ID), tracing.AttrClient.String(r.New.Client),
		tracing.AttrClientAddress.String(r.New.Host))
	span.EndAt(now)

	span.Logger(c.logger).Info("member replaced by its restarted consumer",
		"group", r.Group, "client", r.New.String(), "member", r.New.ID, "replaces", r.Old.ID)
}

// startSpan starts the entry's span when it is first offered.
func (e *entry) startSpan() {
	if e.span == nil && len(e.requestSpans) > 0 {
		e.span = e.requestSpans[0].Child(tracing.SpanAppend, time.Time{})
	}
}

// endSpan ends the span of a replicated entry.
func (e *entry) endSpan(event replicate.Event) {
	if e.span == nil {
		return
	}
	e.span.Set(tracing.AttrTerm.Int64(int64(event.Term)), tracing.AttrIndex.Int64(int64(event.Index)),
		tracing.AttrRecords.Int(len(e.records)), tracing.AttrRequests.Int(e.requests))
	for _, other := range e.requestSpans[1:] {
		other.Link(e.span)
	}
	e.span.End()
}

// traceBarrier emits the span of a completed read barrier.
func (c *Coordinator) traceBarrier(waiters []*parkedReply, began time.Time) {
	var span *tracing.Span
	for _, parked := range waiters {
		r := c.calls[parked.reply.Call]
		switch {
		case r == nil || !r.Span.Traced():
		case span == nil:
			span = r.Span.Child(tracing.SpanReadBarrier, began)
		default:
			r.Span.Link(span)
		}
	}
	span.End()
}

// traceInSyncWait adds a span to each request whose reply has waited for the in-sync replicas to store e.
func (c *Coordinator) traceInSyncWait(e *entry, awaited replicate.Awaited) {
	for _, parked := range e.replies {
		r := c.calls[parked.reply.Call]
		if r == nil || !r.Span.Traced() {
			continue
		}

		span := r.Span.Child(tracing.SpanInSyncWait, e.appliedAt)
		if awaited.Node != "" {
			span.Set(tracing.AttrPeer.String(awaited.Node), tracing.AttrOutcome.String(awaited.Outcome))
		}
		if c.config.PodOf != nil {
			if pod := c.config.PodOf(awaited.Node); pod != "" {
				span.Set(tracing.AttrPeerPod.String(pod))
			}
		}
		span.End()
	}
}

// traceWait records on the span how long a member waited for the rest of its group.
func traceWait(r *Request) {
	if api.TraitsOf(r.Body).Waits {
		r.Span.Set(tracing.AttrWait.Int64(time.Since(r.ExecutedAt).Milliseconds()))
	}
}
