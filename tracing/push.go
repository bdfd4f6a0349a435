package tracing

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

const maxPointsPerExport = 5000 // about 1 MB; collectors reject messages over 4 MiB

// finalPushTimeout limits the push at shutdown.
const finalPushTimeout = time.Second

// Push periodically exports all metrics to a collector until ctx is done. It returns at once unless the standard OTEL_
// variables enable the export. node is this sidecar's id.
func (t *Telemetry) Push(ctx context.Context, node string, logger *slog.Logger) {
	env := environment{logger}
	// "prometheus" needs no action, because /metrics is always served.
	if env.boolean("OTEL_SDK_DISABLED") ||
		!slices.Contains(env.choices("OTEL_METRICS_EXPORTER", "otlp", "prometheus", "none"), "otlp") {
		return
	}
	to, err := newCollector(env, "metrics")
	exporter := &metricExporter{logger: logger.With("to", to.url), failureHint: to.failureHint()}
	if err == nil {
		exporter.Exporter, err = to.newMetricExporter(ctx)
	}
	if err != nil {
		logger.Error("invalid metrics export settings, export is disabled", "err", err)
		return
	}
	exporter.groups = sdkmetric.NewManualReader(sdkmetric.WithTemporalitySelector(exporter.Exporter.Temporality))
	groups := t.newMeter(sdkmetric.WithReader(exporter.groups))
	t.addGroups(groups, exporter.Exporter.Temporality(sdkmetric.InstrumentKindObservableCounter))
	// The provider of /metrics cannot be shared, because it is created before the node id is known.
	res, _ := newResource(t.config.Version, node, t.config.Namespace, t.config.SharesEnvironment) // Tracer.Open logs this error
	m := t.sidecarMeter(sdkmetric.WithResource(res), sdkmetric.WithReader(sdkmetric.NewPeriodicReader(exporter,
		sdkmetric.WithMaxExportBatchSize(maxPointsPerExport), sdkmetric.WithProducer(exporter))))
	if err := errors.Join(m.err, groups.err); err != nil {
		logger.Error("some metrics cannot be exported", "err", err)
	}

	<-ctx.Done()
	timeout := finalPushTimeout
	if exporter.lastFailed.Load() {
		timeout = failingFlushTimeout
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	_ = m.provider.Shutdown(ctx)
}

// metricExporter logs once when exports start to fail, and once after the collector has accepted a whole collection.
// A collection can take several messages, and the collector may reject one of them every time.
type metricExporter struct {
	sdkmetric.Exporter
	groups      sdkmetric.Reader
	logger      *slog.Logger
	failureHint string
	lastFailed  atomic.Bool // the latest message failed
	failures    int         // failed messages in the current collection
	warned      bool
	remarks     remarks
	resumeAt    time.Time // the collector has asked for no message before this
}

// Temporality makes the sidecar's own counters deltas under the preference "lowmemory", like synchronous counters.
// The groups' counters have their own reader, and stay cumulative.
func (e *metricExporter) Temporality(kind sdkmetric.InstrumentKind) metricdata.Temporality {
	if kind == sdkmetric.InstrumentKindObservableCounter {
		kind = sdkmetric.InstrumentKindCounter
	}
	return e.Exporter.Temporality(kind)
}

// Produce returns the group metrics. The SDK calls it once per collection, before it exports the messages.
func (e *metricExporter) Produce(ctx context.Context) ([]metricdata.ScopeMetrics, error) {
	if e.warned && e.failures == 0 {
		e.warned = false
		e.logger.Info("metrics export resumed")
	}
	e.failures = 0
	var all metricdata.ResourceMetrics
	err := e.groups.Collect(ctx, &all)
	return all.ScopeMetrics, err
}

// Export sends one message and drops it on failure, or during a delay that the collector has asked for. It always
// returns nil.
func (e *metricExporter) Export(ctx context.Context, metrics *metricdata.ResourceMetrics) error {
	if time.Now().Before(e.resumeAt) {
		e.failures++
		return nil
	}

	err := e.remarks.filter(e.Exporter.Export(ctx, metrics), e.logger)
	e.resumeAt = time.Now().Add(requestedDelay(err))
	e.lastFailed.Store(err != nil)
	if err == nil {
		return nil
	}
	e.failures++
	if !e.warned && !errors.Is(ctx.Err(), context.Canceled) {
		e.warned = true
		e.logger.Warn("metrics export failed", "err", truncateError(err), "hint", e.failureHint)
	}
	return nil
}
