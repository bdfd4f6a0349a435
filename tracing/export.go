package tracing

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

// How long Close waits for the remaining spans to be exported, with a healthy and with a failing collector.
const (
	flushTimeout        = 2 * time.Second
	failingFlushTimeout = 100 * time.Millisecond
)

// tracerPair holds the OpenTelemetry tracers, which Open creates once the node id is known.
type tracerPair struct {
	sampled trace.Tracer // for root spans; follows OTEL_TRACES_SAMPLER
	always  trace.Tracer // for spans whose sampling is already decided
}

// NewTracer returns a Tracer configured by the standard OTEL_ variables. It returns nil if they do not enable tracing,
// or if the collector settings are invalid, which it logs. The Tracer creates no spans until Open is called.
func NewTracer(c TracerConfig) *Tracer {
	env := environment{c.Logger}
	exporters, err := newExporters(env)
	if err != nil {
		c.Logger.Error("invalid trace export settings, tracing is disabled", "err", err)
		return nil
	}
	if len(exporters) == 0 {
		return nil
	}
	t := &Tracer{config: c, exporters: exporters}
	propagators := env.choices("OTEL_PROPAGATORS",
		"tracecontext", "baggage", "b3", "b3multi", "jaeger", "xray", "ottrace", "none")
	t.noPropagation = len(propagators) > 0 && !slices.Contains(propagators, "tracecontext")
	t.untraced = &Span{tracer: t}
	for key := range t.spanNames {
		t.spanNames[key] = spanName(requestSpan(nameOf(c.APIName, key, apiKeys, "unknown")), trace.SpanKindServer)
	}
	return t
}

// newExporters returns the exporters that the environment selects. Unlike the OpenTelemetry default, there is none if
// no variable is set, because most users have no collector on localhost.
func newExporters(env environment) ([]*retryingExporter, error) {
	if env.boolean("OTEL_SDK_DISABLED") {
		return nil, nil
	}
	kinds := env.choices("OTEL_TRACES_EXPORTER", "otlp", "console", "none")
	if len(kinds) == 0 && getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")+getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" {
		kinds = []string{"otlp"}
	}
	var all []*retryingExporter
	if slices.Contains(kinds, "otlp") {
		to, err := newCollector(env, "traces")
		if err != nil {
			return nil, err
		}
		exporter, err := to.newSpanExporter(context.Background()) // connects lazily
		if err != nil {
			return nil, err
		}
		retrying := newRetryingExporter(exporter, to.url, env.log)
		retrying.failureHint = to.failureHint()
		all = append(all, retrying)
	}
	if slices.Contains(kinds, "console") {
		exporter, err := stdouttrace.New()
		if err != nil {
			return nil, err
		}
		all = append(all, newRetryingExporter(exporter, "the console", env.log))
	}
	return all, nil
}

// checkBatching replaces an OTEL_BSP_SCHEDULE_DELAY with which the SDK would spin.
func (e environment) checkBatching(o *sdktrace.BatchSpanProcessorOptions) {
	if o.BatchTimeout <= 0 {
		e.ignore("OTEL_BSP_SCHEDULE_DELAY", getenv("OTEL_BSP_SCHEDULE_DELAY"), "a positive integer")
		o.BatchTimeout = sdktrace.DefaultScheduleDelay * time.Millisecond
	}
}

// Open enables span creation. node identifies this sidecar in the spans.
func (t *Tracer) Open(node string) {
	if t == nil {
		return
	}
	res, err := newResource(t.config.Version, node, t.config.Namespace, t.config.SharesEnvironment)
	if err != nil {
		t.config.Logger.Warn("ignoring invalid entries in OTEL_RESOURCE_ATTRIBUTES", "err", err)
	}

	// Each exporter has its own queue, so that one that is down does not hold up another.
	common := []sdktrace.TracerProviderOption{sdktrace.WithResource(res)}
	for _, exporter := range t.exporters {
		exporter.queue = sdktrace.NewBatchSpanProcessor(exporter, environment{t.config.Logger}.checkBatching)
		common = append(common, sdktrace.WithSpanProcessor(exporter.queue))
	}
	tracer := func(options ...sdktrace.TracerProviderOption) trace.Tracer {
		options = append(options, common...)
		return sdktrace.NewTracerProvider(options...).Tracer(scope, trace.WithInstrumentationVersion(t.config.Version))
	}
	t.tracers.Store(&tracerPair{sampled: tracer(), always: tracer(sdktrace.WithSampler(sdktrace.AlwaysSample()))})
}

// Destination describes where spans are sent.
func (t *Tracer) Destination() string {
	var names []string
	for _, exporter := range t.exporters {
		names = append(names, exporter.destination)
	}
	return strings.Join(names, " and ")
}

// Close flushes the remaining spans, waiting at most flushTimeout.
func (t *Tracer) Close() {
	if t == nil || t.tracers.Swap(nil) == nil {
		return
	}
	var flushing sync.WaitGroup
	for _, exporter := range t.exporters {
		flushing.Go(exporter.close)
	}
	flushing.Wait()
}
