package tracing

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/resource"
)

const (
	defaultPushInterval = time.Minute // default of both OTEL_METRIC_EXPORT_INTERVAL and OTEL_METRIC_EXPORT_TIMEOUT
	maxPointsPerExport  = 5000        // about 1 MB
)

// finalPushTimeout limits the push at shutdown. Tests raise it.
var finalPushTimeout = time.Second

// Push periodically exports all metrics to a collector until ctx is done. It returns at once unless the standard OTEL_
// variables enable the export. node is this sidecar's id.
func (t *Telemetry) Push(ctx context.Context, node string, logger *slog.Logger) {
	p, err := newPusher(environment{os.Getenv, logger})
	if err == nil && p == nil {
		return
	}
	if err == nil {
		p.exporter, err = p.collector.newMetricExporter(ctx)
	}
	if err != nil {
		logger.Error("invalid metrics export settings, export is disabled", "err", err)
		return
	}
	defer func() { _ = p.exporter.Shutdown(context.WithoutCancel(ctx)) }()
	p.resource, _ = newResource(t.config.Version, node) // Tracer.Open logs this error
	lastOutcome := allSent
	send := func(ctx context.Context) {
		outcome, err := t.push(ctx, p)
		if outcome == lastOutcome || ctx.Err() != nil {
			return
		}
		if lastOutcome = outcome; outcome == allSent {
			logger.Info(allSent, "to", p.collector.url)
		} else {
			logger.Warn(outcome, "to", p.collector.url, "err", truncateError(err), "hint", exportFailureHint)
		}
	}
	tick := time.NewTicker(p.interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			send(ctx)
			continue
		case <-ctx.Done():
		}
		if lastOutcome != noneSent {
			last, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalPushTimeout)
			defer cancel()
			send(last)
		}
		return
	}
}

// The outcomes of a push, as logged.
const (
	allSent  = "metrics export resumed"
	someSent = "metrics export partly failed"
	noneSent = "metrics export failed"
)

// pusher holds the settings and state of the metrics export.
type pusher struct {
	collector         collector
	interval, timeout time.Duration // a timeout of 0 means no limit
	exporter          sdkmetric.Exporter
	resource          *resource.Resource
	deltas            deltaState
}

// push exports all metrics once. The sidecar's own metrics go in one message. Group metrics are split, because
// collectors reject messages over 4 MiB. push continues after a rejected message and returns the first error.
func (t *Telemetry) push(ctx context.Context, p *pusher) (outcome string, err error) {
	if p.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.timeout) // otherwise a hung collector costs one timeout per message
		defer cancel()
	}
	all, _ := t.Produce(ctx) // never fails
	outcome = noneSent
	send := func(part []metricdata.Metrics, before baseline) {
		all[0].Metrics = before.subtractFrom(part)
		exportErr := p.exporter.Export(ctx, &metricdata.ResourceMetrics{Resource: p.resource, ScopeMetrics: all})
		if err = cmp.Or(err, exportErr); exportErr == nil {
			outcome = someSent
		}
		if exportErr == nil || strings.Contains(exportErr.Error(), partialSuccessPrefix) {
			before.advance(part)
		}
	}
	activation := t.metrics.Value(Activations)
	send(all[0].Metrics, p.deltas.sidecar)
	for part := range slices.Chunk(t.groupMetrics(), 1) {
		send(part, p.deltas.groupBaseline(activation))
	}
	if err == nil {
		outcome = allSent
	}
	return outcome, err
}

// partialSuccessPrefix marks an exporter error for a message that was accepted except for some points. Resending those
// would not help.
const partialSuccessPrefix = "OTLP partial success"

// newPusher reads the metrics export settings. It returns nil if the export is disabled.
func newPusher(env environment) (p *pusher, err error) {
	// "prometheus" needs no action, because /metrics is always served.
	if env.boolean("OTEL_SDK_DISABLED") ||
		!slices.Contains(env.choices("OTEL_METRICS_EXPORTER", "otlp", "prometheus", "none"), "otlp") {
		return nil, nil
	}
	millis := func(name string, minimum int) time.Duration {
		fallback := int(defaultPushInterval / time.Millisecond)
		return time.Duration(env.number([]string{name}, minimum, fallback)) * time.Millisecond
	}
	p = &pusher{interval: millis("OTEL_METRIC_EXPORT_INTERVAL", 1), timeout: millis("OTEL_METRIC_EXPORT_TIMEOUT", 0)}
	env.choice([]string{"OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION"}, "explicit_bucket_histogram")
	preference := env.choice([]string{"OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"},
		"cumulative", "delta", "lowmemory")
	p.deltas = newDeltaState(preference)
	p.collector, err = newCollector(env, "metrics")
	return p, err
}

// groupMetrics returns the consumer group metrics, without the emulated families, split so that each element fits in
// one message. Metrics that the OpenTelemetry Collector's Kafka receiver also has use its names.
func (t *Telemetry) groupMetrics() (metrics []metricdata.Metrics) {
	groups := t.metrics.Groups()
	if groups == nil || t.metrics.Value(Active) == 0 {
		return nil
	}
	r := metricSet{start: t.start, now: time.Now()}
	for i := range groupSeries {
		s := &groupSeries[i]
		if s.family != "" {
			continue
		}
		var points []point
		groups.visitRows(s.level, t.config.Cluster, func(sample *row) {
			value := s.value(sample)
			if math.IsNaN(value) {
				return
			}
			labels := make([]attribute.KeyValue, len(s.labels))
			for i, l := range s.labels {
				if l.text != nil {
					labels[i] = attribute.String(l.name, sanitizeUTF8(l.text(sample)))
				} else {
					labels[i] = attribute.Int64(l.name, l.number(sample))
				}
			}
			points = append(points, point{attribute.NewSet(labels...), value})
		})
		name := s.name
		if rest, ok := strings.CutPrefix(name, "kafka_consumer_group_"); ok {
			name = "kafka.consumer_group." + rest
		}
		for part := range slices.Chunk(points, maxPointsPerExport) {
			r.add(kindOf(s.name), name, s.help, part...)
		}
	}
	return r.metrics
}
