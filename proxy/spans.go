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

var attributeRoom = sync.Pool{New: func() any { return new([16]tracing.Attr) }}

// trace starts the span of a request that a sidecar answers, here or elsewhere. parent is the context sent by the sidecar
// that forwarded it.
func (p *Proxy) trace(h wire.RequestHeader, req kmsg.Request, host string, parent []byte) *tracing.Span {
	if p.config.Tracer == nil {
		return nil
	}
	forced := p.config.Tracer.Raises() && slices.ContainsFunc(api.GroupsOf(req), p.config.Tracer.IsRaised)
	span := p.config.Tracer.Request(h.APIKey, parent, api.Is(req).Beat || topic.ReadsLog(h.APIKey), forced)
	if !span.Traced() {
		return span
	}
	room := attributeRoom.Get().(*[16]tracing.Attr) // the span copies them
	defer attributeRoom.Put(room)
	attributes := append(room[:0],
		tracing.AttrSystem.String("kafka"),
		tracing.AttrOperation.String(span.Operation()),
		tracing.AttrClientAddress.String(host[min(1, len(host)):]), // Kafka shows it with a slash
		tracing.AttrAPIVersion.Int(int(h.APIVersion)),
		tracing.AttrCorrelation.Int(int(h.CorrelationID)))
	if h.ClientID != nil {
		attributes = append(attributes, tracing.AttrClient.String(*h.ClientID))
	}
	if groups := api.GroupsOf(req); len(groups) == 1 {
		attributes = append(attributes, tracing.AttrGroup.String(groups[0]))
	}
	member := func(id string, generation int32) {
		if id != "" {
			attributes = append(attributes, tracing.AttrMember.String(id), tracing.AttrGeneration.Int(int(generation)))
		}
	}
	switch r := req.(type) {
	case *kmsg.OffsetCommitRequest:
		member(r.MemberID, r.Generation)
		attributes = p.describeCommit(span, attributes, r)
		if p.records != nil && parent == nil {
			p.records.settle(span, r, p.upstream.TopicName)
		}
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
	span.Set(attributes...)
	return span
}

// traceData starts the span of a request that the upstream answers.
func (p *Proxy) traceData(h wire.RequestHeader) *tracing.Span {
	span := p.config.Tracer.Request(h.APIKey, nil, true, false)
	if span.Traced() {
		span.Set(tracing.AttrSystem.String("kafka"), tracing.AttrOperation.String(span.Operation()),
			tracing.AttrAPIVersion.Int(int(h.APIVersion)), tracing.AttrCorrelation.Int(int(h.CorrelationID)))
		if h.ClientID != nil {
			span.Set(tracing.AttrClient.String(*h.ClientID))
		}
	}
	return span
}

// describeCommit adds what is committed, if it is a single thing.
func (p *Proxy) describeCommit(span *tracing.Span, attributes []tracing.Attr, r *kmsg.OffsetCommitRequest) []tracing.Attr {
	partitions := 0
	for i := range r.Topics {
		partitions += len(r.Topics[i].Partitions)
	}
	attributes = append(attributes, tracing.AttrOperationType.String("settle"), tracing.AttrPartitions.Int(partitions))
	if len(r.Topics) != 1 {
		return attributes
	}
	topic := r.Topics[0].Topic
	if topic == "" { // from version 10 on it has an id
		topic, _ = p.upstream.TopicName(r.Topics[0].TopicID)
	}
	span.Detail(topic)
	attributes = append(attributes, tracing.AttrTopic.String(topic))
	if partitions == 1 {
		one := &r.Topics[0].Partitions[0]
		attributes = append(attributes, tracing.AttrPartition.String(strconv.Itoa(int(one.Partition))), tracing.AttrOffset.Int64(one.Offset))
	}
	return attributes
}

// traceHop notes where a call goes: to our own coordinator, or with its own span to another sidecar's.
func (p *Proxy) traceHop(c *call, to target) {
	if !c.span.Traced() {
		return
	}
	c.hop = nil
	if to.link == nil {
		c.span.Set(tracing.AttrRole.String(tracing.RoleActive))
		return
	}
	c.span.Set(tracing.AttrRole.String(tracing.RoleForwarder))
	c.hop = c.span.Child(tracing.SpanForward, time.Time{})
	c.hop.Set(tracing.AttrPeer.String(to.link.to.node), tracing.AttrTerm.Int64(int64(to.term)))
}

// parent is what the other sidecar needs to continue the call's trace.
func (c *call) parent() []byte {
	if c.hop != nil {
		return c.hop.Parent()
	}
	return c.span.Parent()
}

// TraceGroup makes this sidecar, and all connected to the active one, trace all requests of a group for a while, whatever
// the ratio. It returns the active one's node id, "" if it is this one or unknown.
func (p *Proxy) TraceGroup(group string, d time.Duration) (active string) {
	p.config.Tracer.Raise(group, d)
	message := traceMessage(group, d)
	if l := p.forward.now.Load().link; l != nil {
		l.post(wire.PeerTrace, message)
		return l.to.node
	}
	p.serving.mu.Lock()
	defer p.serving.mu.Unlock()
	for c := range p.serving.all {
		c.answer(peerAnswer{message: message})
	}
	return ""
}

func traceMessage(group string, d time.Duration) []byte {
	return wire.AppendPeer(nil, &wire.PeerMessage{Kind: wire.PeerTrace, Group: group, Deadline: uint32(min(d.Milliseconds(), math.MaxUint32))})
}

// traceAnswer notes the error in a client's answer.
func (p *Proxy) traceAnswer(s *slot, a answer) {
	if !s.span.Traced() {
		return
	}
	if a.response == nil {
		a.response, _ = wire.DecodeResponse(s.key, s.version, a.frame) // an unreadable one has no error
	}
	s.span.Answer(api.FirstError(a.response))
}
