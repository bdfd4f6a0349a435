package tracing

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// The number of traced requests per rateWindow is capped regardless of the sampling ratio, because tracing a commit
// costs as much as the commit itself and must not slow clients down. The cap drops whole traces, whereas a full queue
// would drop arbitrary spans. Traces started by other sidecars have a higher cap, because the active sidecar takes part
// in all of them.
const (
	maxRootSpans    = 50  // 500 per second
	maxRequestSpans = 200 // including traces started by other sidecars
	rateWindow      = 100 * time.Millisecond
)

// maxForcedGroups is how many groups can have tracing forced at the same time.
const maxForcedGroups = 1000

// Tracer creates spans. A nil *Tracer creates none, so disabled tracing costs only a nil check. It is safe for
// concurrent use.
type Tracer struct {
	config        TracerConfig
	exporters     []*retryingExporter
	noPropagation bool // OTEL_PROPAGATORS disables sending and accepting trace context
	untraced      *Span
	spanNames     [apiKeys + 1]SpanName // by API key
	tracers       atomic.Pointer[tracerPair]

	currentWindow    atomic.Int64 // number of the current rateWindow
	windowTraceCount atomic.Int64 // requests traced in that window

	forcedMu    sync.Mutex
	forcedUntil atomic.Pointer[map[string]time.Time] // expiry time for each group with forced tracing; may be nil
}

// TracerConfig configures a [Tracer]. The name functions are injected so that this package need not import the Kafka
// protocol.
type TracerConfig struct {
	Version   string
	Namespace string                  // in Kubernetes, or ""
	APIName   func(key int16) string  // "Fetch" for 1, "" for a key without a name
	ErrorName func(code int16) string // "NOT_COORDINATOR" for 16
	// FrequentRatio is the sampling ratio for frequent requests. See [Tracer.Request].
	FrequentRatio float64
	// SharesEnvironment is set if the OTEL_ variables are also meant for an application that this process starts.
	SharesEnvironment bool
	Logger            *slog.Logger
}

// Attr is a span attribute. The keys are defined in spans.go.
type Attr = attribute.KeyValue

// Span is a traced operation. All methods that record something do nothing on a nil *Span. It is safe for concurrent
// use.
type Span struct {
	tracer    *Tracer
	operation string     // the name without the suffix that Detail adds
	span      trace.Span // nil if not sampled; Parent propagates that decision
}

// untracedParent is a W3C traceparent without the sampled flag. It tells other sidecars not to trace a request and must
// not be modified.
var untracedParent = []byte("00-ffffffffffffffffffffffffffffffff-ffffffffffffffff-00")

// Request starts the span for a client request. If another sidecar forwarded the request, parent is its [Span.Parent]
// and carries the sampling decision. Otherwise OTEL_TRACES_SAMPLER decides or, for frequent requests such as heartbeats
// and fetches, the ratio in [TracerConfig]. forced overrides the sampling decision, but not the rate limit.
func (t *Tracer) Request(key int16, parent []byte, frequent, forced bool) *Span {
	if t == nil {
		return nil
	}
	from, decided := t.parseTraceparent(parent)
	limit := int64(maxRequestSpans)
	if !from.IsSampled() {
		from = trace.SpanContext{} // do not refer to a parent that was never exported
		if frequent && !forced && !decided {
			forced = rand.Float64() < t.config.FrequentRatio
		}
		if !forced && (decided || frequent) {
			return t.untraced
		}
		limit = maxRootSpans
	}
	if t.tracedInWindow() >= limit {
		return t.untraced
	}
	if key < 0 || key >= apiKeys {
		key = apiKeys
	}
	span := t.start(t.spanNames[key], from, time.Time{}, forced)
	if span.Traced() {
		t.windowTraceCount.Add(1)
	}
	return span
}

// Continue starts a span in a trace from another process. It returns nil unless parent is a sampled traceparent. A zero
// start time means now.
func (t *Tracer) Continue(name SpanName, parent []byte, at time.Time) *Span {
	if t == nil {
		return nil
	}
	from, _ := t.parseTraceparent(parent)
	if !from.IsSampled() {
		return nil
	}
	return t.start(name, from, at, true)
}

// StartRoot starts a new trace, subject to OTEL_TRACES_SAMPLER unless forced is set.
func (t *Tracer) StartRoot(name SpanName, at time.Time, forced bool) *Span {
	if t == nil {
		return nil
	}
	return t.start(name, trace.SpanContext{}, at, forced)
}

// tracedInWindow returns the number of requests traced in the current rateWindow.
func (t *Tracer) tracedInWindow() int64 {
	if now := time.Now().UnixNano() / int64(rateWindow); t.currentWindow.Load() != now {
		t.currentWindow.Store(now)
		t.windowTraceCount.Store(0)
	}
	return t.windowTraceCount.Load()
}

// start starts a span. The sampler is bypassed if forced is set or the parent is sampled.
func (t *Tracer) start(name SpanName, parent trace.SpanContext, at time.Time, forced bool) *Span {
	tracers := t.tracers.Load()
	if tracers == nil {
		return nil
	}
	tracer, ctx := tracers.sampled, context.Background()
	if parent.IsSampled() {
		ctx = trace.ContextWithSpanContext(ctx, parent)
	}
	if forced || parent.IsSampled() {
		tracer = tracers.always
	}
	options := name.options
	if !at.IsZero() {
		options = []trace.SpanStartOption{options[0], trace.WithTimestamp(at)}
	}
	_, span := tracer.Start(ctx, name.name, options...)
	if !span.SpanContext().IsSampled() {
		return t.untraced
	}
	return &Span{t, name.name, span}
}

// Traced reports whether the span is recorded. Use it to avoid computing attributes needlessly.
func (s *Span) Traced() bool { return s != nil && s.span != nil }

// Child starts a child span. A zero start time means now.
func (s *Span) Child(name SpanName, at time.Time) *Span {
	if !s.Traced() {
		return nil
	}
	return s.tracer.start(name, s.span.SpanContext(), at, false)
}

// Set sets attributes on the span.
func (s *Span) Set(attributes ...Attr) {
	if !s.Traced() {
		return
	}
	for i, a := range attributes {
		if a.Value.Type() == attribute.STRING && !utf8.ValidString(a.Value.AsString()) {
			attributes[i].Value = attribute.StringValue(sanitizeUTF8(a.Value.AsString()))
		}
	}
	s.span.SetAttributes(attributes...)
}

// Operation returns the span's name without the suffix that Detail adds.
func (s *Span) Operation() string { return s.operation }

// Detail sets the span's name to its operation followed by word.
func (s *Span) Detail(word string) {
	if s.Traced() {
		s.span.SetName(s.operation + " " + sanitizeUTF8(word))
	}
}

// Link adds a link to a span in another trace.
func (s *Span) Link(to *Span) {
	if s.Traced() && to.Traced() {
		s.span.AddLink(trace.Link{SpanContext: to.span.SpanContext()})
	}
}

// Origin identifies a span of another program, taken from a record header.
type Origin struct {
	trace trace.TraceID
	span  trace.SpanID
}

// ParseOrigin parses a W3C traceparent and reports whether it is valid.
func (t *Tracer) ParseOrigin(parent []byte) (Origin, bool) {
	from, ok := t.parseTraceparent(parent)
	return Origin{from.TraceID(), from.SpanID()}, ok
}

// RecordLink is a record, and the span that has produced it.
type RecordLink struct {
	Origin    Origin
	Topic     string
	Partition int32
	Offset    int64
}

// LinkTo adds a link to the span that has produced a record.
func (s *Span) LinkTo(record RecordLink) {
	if !s.Traced() {
		return
	}
	origin := trace.SpanContextConfig{TraceID: record.Origin.trace, SpanID: record.Origin.span, Remote: true}
	s.span.AddLink(trace.Link{SpanContext: trace.NewSpanContext(origin), Attributes: []Attr{
		AttrTopic.String(sanitizeUTF8(record.Topic)),
		AttrPartition.String(strconv.Itoa(int(record.Partition))),
		AttrOffset.Int64(record.Offset),
	}})
}

// Event adds an event with the given timestamp.
func (s *Span) Event(name string, at time.Time, attributes ...Attr) {
	if s.Traced() {
		s.span.AddEvent(name, trace.WithTimestamp(at), trace.WithAttributes(attributes...))
	}
}

// Fail marks the span as failed and records the error name.
func (s *Span) Fail(name string) {
	if s.Traced() {
		s.span.SetAttributes(AttrError.String(name))
		s.span.SetStatus(codes.Error, "")
	}
}

// These error codes are part of the normal group protocol. They are events, because tools count error.type as a failure.
const (
	rebalanceInProgress = 27
	memberIDRequired    = 79
)

// SetErrorCode records the Kafka error code of the response. It ignores code 0.
func (s *Span) SetErrorCode(code int16) {
	if !s.Traced() || code == 0 {
		return
	}
	name := s.tracer.config.ErrorName(code)
	if code == rebalanceInProgress || code == memberIDRequired {
		s.span.AddEvent(name)
		return
	}
	s.Fail(name)
}

// End ends the span. Later calls have no effect.
func (s *Span) End() {
	if s.Traced() {
		s.span.End()
	}
}

// EndAt ends the span with the given timestamp.
func (s *Span) EndAt(at time.Time) {
	if s.Traced() {
		s.span.End(trace.WithTimestamp(at))
	}
}

// Parent returns the W3C traceparent that passes the trace, or the decision not to sample it, to another process. It
// returns nil if tracing or propagation is off.
func (s *Span) Parent() []byte {
	switch {
	case s == nil || s.tracer.noPropagation:
		return nil
	case s.span == nil:
		return untracedParent
	}
	var h traceparentCarrier
	propagation.TraceContext{}.Inject(trace.ContextWithSpanContext(context.Background(), s.span.SpanContext()), &h)
	return []byte(h)
}

// Logger returns l with the trace and span ids added, if the span is recorded.
func (s *Span) Logger(l *slog.Logger) *slog.Logger {
	if !s.Traced() {
		return l
	}
	c := s.span.SpanContext()
	return l.With("trace_id", c.TraceID().String(), "span_id", c.SpanID().String())
}

// parseTraceparent parses a traceparent. decided reports whether it carries a sampling decision.
func (t *Tracer) parseTraceparent(parent []byte) (from trace.SpanContext, decided bool) {
	if len(parent) == 0 || t.noPropagation {
		return from, false
	}
	if bytes.Equal(parent, untracedParent) { // the common case at low sampling ratios
		return from, true
	}
	h := traceparentCarrier(parent)
	from = trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), &h))
	return from, from.IsValid()
}

// traceparentCarrier is a propagation.TextMapCarrier for traceparent, the only header that sidecars exchange.
type traceparentCarrier string

var _ propagation.TextMapCarrier = (*traceparentCarrier)(nil)

// Traceparent is the name of the W3C header.
const Traceparent = "traceparent"

// Get implements propagation.TextMapCarrier.
func (h *traceparentCarrier) Get(key string) string {
	if key != Traceparent {
		return ""
	}
	return string(*h)
}

// Set implements propagation.TextMapCarrier. It ignores other headers.
func (h *traceparentCarrier) Set(key, value string) {
	if key == Traceparent {
		*h = traceparentCarrier(value)
	}
}

// Keys implements propagation.TextMapCarrier.
func (h *traceparentCarrier) Keys() []string { return []string{Traceparent} }

// ForceTracing forces tracing of a group's requests for the duration d, regardless of the sampling ratio. It ignores a
// new group if maxForcedGroups are already forced.
func (t *Tracer) ForceTracing(group string, d time.Duration) {
	if t == nil {
		return
	}
	t.forcedMu.Lock()
	defer t.forcedMu.Unlock()
	all, now := map[string]time.Time{}, time.Now()
	if old := t.forcedUntil.Load(); old != nil {
		maps.Copy(all, *old)
	}
	maps.DeleteFunc(all, func(_ string, until time.Time) bool { return !until.After(now) })
	if _, known := all[group]; known || len(all) < maxForcedGroups {
		all[group] = now.Add(d)
	}
	t.forcedUntil.Store(&all)
}

// ForcedGroups returns the groups with forced tracing and the time left for each.
func (t *Tracer) ForcedGroups() map[string]time.Duration {
	all := map[string]time.Duration{}
	if t.HasForcedGroups() {
		for group, until := range *t.forcedUntil.Load() {
			if left := time.Until(until); left > 0 {
				all[group] = left
			}
		}
	}
	return all
}

// HasForcedGroups reports whether tracing has ever been forced for a group.
func (t *Tracer) HasForcedGroups() bool { return t != nil && t.forcedUntil.Load() != nil }

// IsForced reports whether tracing is currently forced for group.
func (t *Tracer) IsForced(group string) bool {
	return t.HasForcedGroups() && time.Now().Before((*t.forcedUntil.Load())[group])
}
