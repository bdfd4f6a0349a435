package tracing

import (
	"context"
	"errors"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/exporters/stdout/stdouttrace"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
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
	exporter, to, err := newExporter(env)
	if err != nil {
		c.Logger.Error("invalid trace export settings, tracing is disabled", "err", err)
		return nil
	}
	if exporter == nil {
		return nil
	}
	t := &Tracer{config: c, exporter: &retryingExporter{SpanExporter: exporter, destination: to, logger: c.Logger}}
	t.exporter.stopped, t.exporter.stop = context.WithCancel(context.Background())
	propagators := env.choices("OTEL_PROPAGATORS",
		"tracecontext", "baggage", "b3", "b3multi", "jaeger", "xray", "ottrace", "none")
	t.noPropagation = len(propagators) > 0 && !slices.Contains(propagators, "tracecontext")
	t.untraced = &Span{tracer: t}
	for key := range t.spanNames {
		t.spanNames[key] = spanName(requestSpan(nameOf(c.APIName, key, apiKeys, "unknown")), trace.SpanKindServer)
	}
	return t
}

// newExporter returns the exporter that the environment selects, or nil, and a description of its destination. Unlike
// the OpenTelemetry default, nothing is exported if no variable is set, because most users have no collector on
// localhost.
func newExporter(env environment) (sdktrace.SpanExporter, string, error) {
	if env.boolean("OTEL_SDK_DISABLED") {
		return nil, "", nil
	}
	kinds := env.choices("OTEL_TRACES_EXPORTER", "otlp", "console", "none")
	if len(kinds) == 0 && getenv("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")+getenv("OTEL_EXPORTER_OTLP_ENDPOINT") != "" {
		kinds = []string{"otlp"}
	}
	var all multiExporter
	var names []string
	if slices.Contains(kinds, "otlp") { // must come first, or retries would print spans to the console twice
		to, err := newCollector(env, "traces")
		if err != nil {
			return nil, "", err
		}
		exporter, err := to.newSpanExporter(context.Background()) // connects lazily
		if err != nil {
			return nil, "", err
		}
		all, names = append(all, exporter), append(names, to.url)
	}
	if slices.Contains(kinds, "console") {
		exporter, err := stdouttrace.New()
		if err != nil {
			return nil, "", err
		}
		all, names = append(all, exporter), append(names, "the console")
	}
	if len(all) == 0 {
		return nil, "", nil
	}
	return all, strings.Join(names, " and "), nil
}

// multiExporter passes spans to each exporter in turn and stops at the first error.
type multiExporter []sdktrace.SpanExporter

func (all multiExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	for _, e := range all {
		if err := e.ExportSpans(ctx, spans); err != nil {
			return err
		}
	}
	return nil
}

func (all multiExporter) Shutdown(ctx context.Context) (err error) {
	for _, e := range all {
		err = errors.Join(err, e.Shutdown(ctx))
	}
	return err
}

// checkBatching replaces the OTEL_BSP_ values with which the SDK would panic or spin.
func (e environment) checkBatching(o *sdktrace.BatchSpanProcessorOptions) {
	positive := func(name string, value, fallback int) int {
		if value > 0 {
			return value
		}
		if getenv(name) != "" { // otherwise the SDK derived the value from another variable
			e.ignore(name, getenv(name), "a positive integer")
		}
		return fallback
	}
	o.MaxQueueSize = positive("OTEL_BSP_MAX_QUEUE_SIZE", o.MaxQueueSize, sdktrace.DefaultMaxQueueSize)
	o.MaxExportBatchSize = positive("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", o.MaxExportBatchSize,
		sdktrace.DefaultMaxExportBatchSize)
	delay := positive("OTEL_BSP_SCHEDULE_DELAY", int(o.BatchTimeout.Milliseconds()), sdktrace.DefaultScheduleDelay)
	o.BatchTimeout = time.Duration(delay) * time.Millisecond
}

// Open enables span creation. node identifies this sidecar in the spans.
func (t *Tracer) Open(node string) {
	if t == nil {
		return
	}
	res, err := newResource(t.config.Version, node)
	if err != nil {
		t.config.Logger.Warn("ignoring invalid entries in OTEL_RESOURCE_ATTRIBUTES", "err", err)
	}
	t.processor = sdktrace.NewBatchSpanProcessor(t.exporter, environment{t.config.Logger}.checkBatching)
	tracer := func(options ...sdktrace.TracerProviderOption) trace.Tracer {
		options = append(options, sdktrace.WithResource(res), sdktrace.WithSpanProcessor(t.processor))
		return sdktrace.NewTracerProvider(options...).Tracer(scope, trace.WithInstrumentationVersion(t.config.Version))
	}
	t.tracers.Store(&tracerPair{sampled: tracer(), always: tracer(sdktrace.WithSampler(sdktrace.AlwaysSample()))})
}

// newResource returns the OpenTelemetry resource that identifies this sidecar.
func newResource(version, node string) (*resource.Resource, error) {
	return resource.New(context.Background(), resource.WithTelemetrySDK(), resource.WithHost(), resource.WithAttributes(
		semconv.ServiceName("offset-sidecar"), semconv.ServiceVersion(version), semconv.ServiceInstanceID(node),
	), resource.WithFromEnv())
}

// Destination describes where spans are sent.
func (t *Tracer) Destination() string { return t.exporter.destination }

// Close flushes the remaining spans, waiting at most flushTimeout.
func (t *Tracer) Close() {
	if t == nil || t.tracers.Swap(nil) == nil {
		return
	}
	timeout := flushTimeout
	if t.exporter.failing.Load() {
		timeout = failingFlushTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_ = t.processor.Shutdown(ctx)
	t.exporter.stop()
}

// retryingExporter retries failed exports. It logs once when exports start to fail and once when they recover.
type retryingExporter struct {
	sdktrace.SpanExporter
	destination string
	logger      *slog.Logger
	failing     atomic.Bool
	stopped     context.Context // canceled by Tracer.Close to abort exports
	stop        context.CancelFunc
}

// exportFailureHint is logged when traces or metrics cannot be exported.
const exportFailureHint = "check the collector; consumer groups and Kafka traffic are not affected"

// ExportSpans exports spans and drops them on failure. It always returns nil.
func (w *retryingExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(w.stopped, cancel)()
	switch err := w.export(ctx, spans); {
	case err == nil && w.failing.Swap(false):
		w.logger.Info("trace export resumed", "to", w.destination)
	case err != nil && w.stopped.Err() == nil && !w.failing.Swap(true):
		w.logger.Warn("trace export failed, dropping spans", "to", w.destination, "err", truncateError(err),
			"hint", exportFailureHint)
	}
	return nil
}

// export retries connection errors for up to maxRetryTime. OpenTelemetry's HTTP exporter retries only if the collector
// responds that it is busy.
func (w *retryingExporter) export(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	for start, wait := time.Now(), initialBackoff; ; wait *= 2 {
		err := w.SpanExporter.ExportSpans(ctx, spans)
		if !errors.As(err, new(*url.Error)) || time.Since(start)+wait > maxRetryTime {
			return err
		}
		select {
		case <-time.After(wait):
		case <-ctx.Done():
			return err
		}
	}
}
