package proxy

import (
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/topic"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/offset-sidecar/offset-sidecar/wire"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var attributePool = sync.Pool{New: func() any { return new([16]tracing.Attr) }}

// trace starts the span of a request served by a sidecar. parent is the trace context from the forwarding sidecar, if
// any.
func (p *Proxy) trace(h wire.RequestHeader, req kmsg.Request, host string, parent []byte) *tracing.Span {
	if p.config.Tracer == nil {
		return nil
	}

	forced := p.config.Tracer.HasForcedGroups() && slices.ContainsFunc(api.GroupsOf(req), p.config.Tracer.IsForced)
	frequent := api.TraitsOf(req).Heartbeat || topic.ReadsLog(h.APIKey)
	span := p.config.Tracer.Request(h.APIKey, parent, frequent, forced)

	// A commit is recorded even if it is not sampled, so that the next one links only to its own records.
	if p.recordTraces != nil && parent == nil {
		for _, record := range p.recordTraces.commit(p.offsetsOf(req)) {
			span.LinkTo(record)
		}
	}
	if !span.Traced() {
		return span
	}

	// The span copies the attributes, so their array can be reused.
	scratch := attributePool.Get().(*[16]tracing.Attr)
	defer attributePool.Put(scratch)

	attributes := append(scratch[:0],
		tracing.AttrSystem.String("kafka"),
		tracing.AttrOperation.String(span.Operation()),
		tracing.AttrClientAddress.String(host[min(1, len(host)):]), // without Kafka's leading slash
		tracing.AttrAPIVersion.Int(int(h.APIVersion)),
		tracing.AttrCorrelation.Int(int(h.CorrelationID)))
	if h.ClientID != nil {
		attributes = append(attributes, tracing.AttrClient.String(*h.ClientID))
	}

	if groups := api.GroupsOf(req); len(groups) == 1 {
		attributes = append(attributes, tracing.AttrGroup.String(groups[0]))
	}

	span.Set(p.describeBody(span, attributes, req)...)
	return span
}

// describeBody appends the attributes of the member that has sent a request, and of the offsets that it commits.
func (p *Proxy) describeBody(span *tracing.Span, attributes []tracing.Attr, req kmsg.Request) []tracing.Attr {
	member := func(id string, generation int32) {
		if id != "" {
			attributes = append(attributes, tracing.AttrMember.String(id), tracing.AttrGeneration.Int(int(generation)))
		}
	}

	switch r := req.(type) {
	case *kmsg.OffsetCommitRequest:
		member(r.MemberID, r.Generation)
		attributes = p.describeCommit(span, attributes, r)
	case *kmsg.TxnOffsetCommitRequest:
		member(r.MemberID, r.Generation)
		attributes = p.describeCommit(span, attributes, r)
	case *kmsg.SyncGroupRequest:
		member(r.MemberID, r.Generation)
	case *kmsg.HeartbeatRequest:
		member(r.MemberID, r.Generation)
	case *kmsg.ConsumerGroupHeartbeatRequest:
		member(r.MemberID, r.MemberEpoch)
	case *kmsg.JoinGroupRequest:
		if r.MemberID != "" {
			attributes = append(attributes, tracing.AttrMember.String(r.MemberID))
		}
	}
	return attributes
}

// operationTypes are OpenTelemetry's names for the data requests.
var operationTypes = map[int16]string{
	keyProduce: "send", keyFetch: "receive", keyShareFetch: "receive", keyShareAcknowledge: "settle",
}

// traceData starts the span of a request relayed upstream. body is the part of its body that has been read.
func (p *Proxy) traceData(h wire.RequestHeader, body []byte) *tracing.Span {
	const (
		frequent = true
		forced   = false
	)
	span := p.config.Tracer.Request(h.APIKey, nil, frequent, forced)
	if !span.Traced() {
		return span
	}

	span.Set(tracing.AttrSystem.String("kafka"), tracing.AttrOperation.String(span.Operation()),
		tracing.AttrAPIVersion.Int(int(h.APIVersion)), tracing.AttrCorrelation.Int(int(h.CorrelationID)))
	if h.ClientID != nil {
		span.Set(tracing.AttrClient.String(*h.ClientID))
	}
	if kind := operationTypes[h.APIKey]; kind != "" {
		span.Set(tracing.AttrOperationType.String(kind))
		if name := p.nameOfTopic(wire.SoleTopic(h.APIKey, h.APIVersion, body)); name != "" {
			span.Set(tracing.AttrTopic.String(name))
		}
	}
	return span
}

// nameOfTopic returns the name of a topic that a request identifies either way, or "" if it is unknown.
func (p *Proxy) nameOfTopic(name string, id [16]byte) string {
	if name == "" {
		name, _ = p.upstream.TopicName(id)
	}
	return name
}

type committedOffset struct {
	topicPartition
	offset int64
}

// offsetsOf returns the group and offsets of a plain or transactional commit, and nothing for other requests.
func (p *Proxy) offsetsOf(req kmsg.Request) (group string, offsets []committedOffset) {
	switch r := req.(type) {
	case *kmsg.OffsetCommitRequest:
		group = r.Group
		for _, t := range r.Topics {
			name := p.nameOfTopic(t.Topic, t.TopicID)
			for _, o := range t.Partitions {
				offsets = append(offsets, committedOffset{topicPartition{name, o.Partition}, o.Offset})
			}
		}
	case *kmsg.TxnOffsetCommitRequest:
		group = r.Group
		for _, t := range r.Topics {
			name := p.nameOfTopic(t.Topic, t.TopicID)
			for _, o := range t.Partitions {
				offsets = append(offsets, committedOffset{topicPartition{name, o.Partition}, o.Offset})
			}
		}
	}
	return group, offsets
}

// describeCommit appends a commit's attributes. The topic, partition and offset are included only if there is just one.
func (p *Proxy) describeCommit(span *tracing.Span, attributes []tracing.Attr, req kmsg.Request) []tracing.Attr {
	_, offsets := p.offsetsOf(req)
	attributes = append(attributes,
		tracing.AttrOperationType.String("settle"), tracing.AttrPartitions.Int(len(offsets)))
	inOtherTopic := func(o committedOffset) bool { return o.topic != offsets[0].topic }
	if len(offsets) == 0 || slices.ContainsFunc(offsets, inOtherTopic) {
		return attributes
	}
	if req.Key() == int16(kmsg.OffsetCommit) {
		span.Detail(offsets[0].topic)
	}

	attributes = append(attributes, tracing.AttrTopic.String(offsets[0].topic))
	if len(offsets) > 1 {
		return attributes
	}

	only := offsets[0]
	attributes = append(attributes,
		tracing.AttrPartition.String(strconv.Itoa(int(only.id))), tracing.AttrCommitted.Int64(only.offset))

	// A commit names the next record to read, but the semantic conventions mean the one that is settled.
	if only.offset > 0 {
		attributes = append(attributes, tracing.AttrOffset.Int64(only.offset-1))
	}
	return attributes
}

// traceHop records a call's destination on its span. If that is another sidecar, it returns a new child span.
func traceHop(span *tracing.Span, to target) *tracing.Span {
	if !span.Traced() {
		return nil
	}
	if to.link == nil {
		span.Set(tracing.AttrRole.String(tracing.RoleActive))
		return nil
	}

	span.Set(tracing.AttrRole.String(tracing.RoleForwarder))
	forward := span.Child(tracing.SpanForward, time.Time{})
	forward.Set(tracing.AttrPeer.String(to.link.peer.node), tracing.AttrTerm.Int64(int64(to.term)))
	return forward
}

// parent returns the trace context to send with a forwarded call.
func (c *call) parent() []byte {
	if c.forwardSpan != nil {
		return c.forwardSpan.Parent()
	}
	return c.span.Parent()
}

// TraceGroup traces every request of a group for d, regardless of the sampling ratio, on this sidecar and on all that
// are connected to the active one. It returns the active sidecar's node id, or "" if that is this sidecar or unknown.
func (p *Proxy) TraceGroup(group string, d time.Duration) (active string) {
	p.config.Tracer.ForceTracing(group, d)
	message := traceMessage(group, d)
	if l := p.forwarder.active.Load().link; l != nil {
		l.post(wire.PeerTrace, message)
		return l.peer.node
	}
	p.peerConns.broadcast(message)
	return ""
}

func traceMessage(group string, d time.Duration) []byte {
	millis := uint32(min(d.Milliseconds(), math.MaxUint32))
	return wire.AppendPeer(nil, &wire.PeerMessage{Kind: wire.PeerTrace, Group: group, Deadline: millis})
}

// traceOutcome records a response's error code on the slot's span.
func (p *Proxy) traceOutcome(s *slot, result outcome) {
	if !s.span.Traced() {
		return
	}
	if result.response == nil {
		// An undecodable response counts as no error.
		result.response, _ = wire.DecodeResponse(s.apiKey, s.version, result.frame)
	}
	s.span.SetErrorCode(api.FirstError(result.response))
}
