package tracing

import (
	"bytes"
	"context"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// A sidecar traces at most so many requests in a moment, whatever the ratio: a trace costs as much as its commit, and must not
// slow clients down. Whole traces are left out, instead of single spans that do not fit into a queue; those begun elsewhere
// have more room, since the active sidecar has a part in all.
const (
	maxRootSpans    = 50  // 500 a second
	maxRequestSpans = 200 // with those of others
	rateWindow      = 100 * time.Millisecond
)

// maxForcedGroups is how many groups may be traced by [Tracer.Raise] at a time.
const maxForcedGroups = 1000

// Tracer makes spans. A nil *Tracer makes none: while off, tracing costs only a comparison. All methods may be called from
// any goroutine.
type Tracer struct {
	config        TracerConfig
	exporter      *retryingExporter
	processor     sdktrace.SpanProcessor
	batching      []sdktrace.BatchSpanProcessorOption
	noPropagation bool // OTEL_PROPAGATORS keeps our traces from others, and theirs from us
	untraced      *Span
	requests      [apiKeys + 1]SpanName // by api key
	tracers       atomic.Pointer[tracerPair]

	window atomic.Int64 // the current moment's number
	traced atomic.Int64 // requests in it

	forcedMu sync.Mutex
	forced   atomic.Pointer[map[string]time.Time] // groups that are always traced, and until when; nil: none
}

// TracerConfig is what a Tracer needs and this room must not look up.
type TracerConfig struct {
	Version   string
	APIName   func(key int16) string  // "Fetch" for 1, "" for a key without a name
	ErrorName func(code int16) string // "NOT_COORDINATOR" for 16
	// OftenRatio is the traced share of frequent requests: see [Tracer.Request].
	OftenRatio float64
	Logger     *slog.Logger
}

// Attr is an attribute of a span; spans.go has their names.
type Attr = attribute.KeyValue

// Span is a traced piece of work. A nil *Span is an untraced one: all its methods do nothing. All methods may be called from
// any goroutine.
type Span struct {
	tracer    *Tracer
	operation string     // its name without details
	span      trace.Span // nil: it was decided not to trace this, which others are told
}

// untracedParent is how others are told: a W3C traceparent without the flag for sampled. It never changes.
var untracedParent = []byte("00-ffffffffffffffffffffffffffffffff-ffffffffffffffff-00")

// Request starts the span of a client's request. parent is what another sidecar has sent with it ([Span.Parent]), if the
// client is connected to that one: it has decided whether to trace this. Otherwise OTEL_TRACES_SAMPLER does, or the
// OftenRatio for frequent requests, such as heartbeats and fetches. forced: always trace it.
func (t *Tracer) Request(key int16, parent []byte, frequent, forced bool) *Span {
	if t == nil {
		return nil
	}
	from, decided := t.parse(parent)
	limit := int64(maxRequestSpans)
	if !from.IsSampled() {
		from = trace.SpanContext{} // nobody would find it
		forced = forced || frequent && !decided && rand.Float64() < t.config.OftenRatio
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
	span := t.start(t.requests[key], from, time.Time{}, forced)
	if span.Traced() {
		t.traced.Add(1)
	}
	return span
}

// Continue starts a span, now or then, in a trace that began in another process, if parent names one.
func (t *Tracer) Continue(name SpanName, parent []byte, at time.Time) *Span {
	if t == nil {
		return nil
	}
	from, _ := t.parse(parent)
	if !from.IsSampled() {
		return nil
	}
	return t.start(name, from, at, true)
}

// Begin starts a new trace, by OTEL_TRACES_SAMPLER unless it is forced.
func (t *Tracer) Begin(name SpanName, at time.Time, forced bool) *Span {
	if t == nil {
		return nil
	}
	return t.start(name, trace.SpanContext{}, at, forced)
}

// tracedInWindow counts the requests traced in this moment.
func (t *Tracer) tracedInWindow() int64 {
	if now := time.Now().UnixNano() / int64(rateWindow); t.window.Load() != now {
		t.window.Store(now)
		t.traced.Store(0)
	}
	return t.traced.Load()
}

// start starts a span. The trace's first process decided whether it is one.
func (t *Tracer) start(name SpanName, parent trace.SpanContext, at time.Time, forced bool) *Span {
	from := t.tracers.Load()
	if from == nil {
		return nil
	}
	tracer, ctx := from.sampled, context.Background()
	if parent.IsSampled() {
		ctx = trace.ContextWithSpanContext(ctx, parent)
	}
	if forced || parent.IsSampled() {
		tracer = from.always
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

// Traced says whether attributes are worth gathering.
func (s *Span) Traced() bool { return s != nil && s.span != nil }

// Child starts a span within this one, now or then.
func (s *Span) Child(name SpanName, at time.Time) *Span {
	if !s.Traced() {
		return nil
	}
	return s.tracer.start(name, s.span.SpanContext(), at, false)
}

// Set gives the span attributes.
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

// Operation is the span's name without Detail.
func (s *Span) Operation() string { return s.operation }

// Detail adds a word to the span's name.
func (s *Span) Detail(word string) {
	if s.Traced() {
		s.span.SetName(s.operation + " " + sanitizeUTF8(word))
	}
}

// Link points to a related span of another trace.
func (s *Span) Link(to *Span) {
	if s.Traced() && to.Traced() {
		s.span.AddLink(trace.Link{SpanContext: to.span.SpanContext()})
	}
}

// Origin is a span of another program, as a record names it.
type Origin struct {
	trace trace.TraceID
	span  trace.SpanID
}

// ParseOrigin reads a W3C traceparent.
func (t *Tracer) ParseOrigin(parent []byte) (Origin, bool) {
	from, ok := t.parse(parent)
	return Origin{from.TraceID(), from.SpanID()}, ok
}

// LinkTo points to a span of another program.
func (s *Span) LinkTo(o Origin) {
	if s.Traced() {
		s.span.AddLink(trace.Link{SpanContext: trace.NewSpanContext(trace.SpanContextConfig{TraceID: o.trace, SpanID: o.span, Remote: true})})
	}
}

// Event notes that something happened then.
func (s *Span) Event(name string, at time.Time, attributes ...Attr) {
	if s.Traced() {
		s.span.AddEvent(name, trace.WithTimestamp(at), trace.WithAttributes(attributes...))
	}
}

// Fail notes an error by its name.
func (s *Span) Fail(name string) {
	if s.Traced() {
		s.span.SetAttributes(AttrError.String(name))
		s.span.SetStatus(codes.Error, "")
	}
}

// These errors only tell members what to do next: nothing has failed.
const (
	rebalanceInProgress = 27
	memberIDRequired    = 79
)

// Answer notes the Kafka error in a request's answer; 0 is none.
func (s *Span) Answer(code int16) {
	if !s.Traced() || code == 0 {
		return
	}
	name := s.tracer.config.ErrorName(code)
	if code == rebalanceInProgress || code == memberIDRequired {
		s.span.SetAttributes(AttrError.String(name))
		return
	}
	s.Fail(name)
}

// End ends the span; only the first End counts.
func (s *Span) End() {
	if s.Traced() {
		s.span.End()
	}
}

// EndAt ends it as of then.
func (s *Span) EndAt(at time.Time) {
	if s.Traced() {
		s.span.End(trace.WithTimestamp(at))
	}
}

// Parent returns what another process needs to continue this trace, or not to: a W3C traceparent. Nil where tracing is off.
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

// Logger gives a logger whose lines name the span.
func (s *Span) Logger(l *slog.Logger) *slog.Logger {
	if !s.Traced() {
		return l
	}
	c := s.span.SpanContext()
	return l.With("trace_id", c.TraceID().String(), "span_id", c.SpanID().String())
}

// parse reads Parent's result; told is false if there is none.
func (t *Tracer) parse(parent []byte) (from trace.SpanContext, decided bool) {
	if len(parent) == 0 || t.noPropagation {
		return from, false
	}
	if bytes.Equal(parent, untracedParent) { // most are, where traces are few
		return from, true
	}
	h := traceparentCarrier(parent)
	from = trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), &h))
	return from, from.IsValid()
}

// traceparentCarrier is the only header sent between sidecars.
type traceparentCarrier string

var _ propagation.TextMapCarrier = (*traceparentCarrier)(nil)

// Traceparent is the name of the W3C header.
const Traceparent = "traceparent"

// Get gives the header by its name.
func (h *traceparentCarrier) Get(key string) string {
	if key != Traceparent {
		return ""
	}
	return string(*h)
}

// Set sets it; others are left out.
func (h *traceparentCarrier) Set(key, value string) {
	if key == Traceparent {
		*h = traceparentCarrier(value)
	}
}

// Keys names it.
func (h *traceparentCarrier) Keys() []string { return []string{Traceparent} }

// Raise traces all requests of a group for a while, whatever the ratio. For more than maxRaised groups at a time it does
// nothing.
func (t *Tracer) Raise(group string, d time.Duration) {
	if t == nil {
		return
	}
	t.forcedMu.Lock()
	defer t.forcedMu.Unlock()
	all, now := map[string]time.Time{}, time.Now()
	if old := t.forced.Load(); old != nil {
		maps.Copy(all, *old)
	}
	maps.DeleteFunc(all, func(_ string, until time.Time) bool { return !until.After(now) })
	if _, known := all[group]; known || len(all) < maxForcedGroups {
		all[group] = now.Add(d)
	}
	t.forced.Store(&all)
}

// Raised returns these groups, and how long that will last.
func (t *Tracer) Raised() map[string]time.Duration {
	all := map[string]time.Duration{}
	if t.Raises() {
		for group, until := range *t.forced.Load() {
			if left := time.Until(until); left > 0 {
				all[group] = left
			}
		}
	}
	return all
}

// Raises says whether any group is, or was, raised.
func (t *Tracer) Raises() bool { return t != nil && t.forced.Load() != nil }

// IsRaised says whether this one is raised.
func (t *Tracer) IsRaised(group string) bool {
	return t.Raises() && time.Now().Before((*t.forced.Load())[group])
}
