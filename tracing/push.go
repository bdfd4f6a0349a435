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
	defaultPushInterval = time.Minute // unless OTEL_METRIC_EXPORT_INTERVAL is set; also the limit of a push, unless OTEL_METRIC_EXPORT_TIMEOUT is set
	maxPointsPerExport  = 5000        // of a metric in a message: about 1 MB
)

// finalPushTimeout limits the last push when the sidecar ends; tests have more time.
var finalPushTimeout = time.Second

// Push sends all metrics to a collector repeatedly until ctx is done, if the standard OTEL_ variables ask for it. node is this
// sidecar's id.
func (t *Telemetry) Push(ctx context.Context, node string, logger *slog.Logger) {
	p, err := newPusher(environment{os.Getenv, logger})
	if err == nil && p == nil {
		return
	}
	if err == nil {
		p.exporter, err = p.to.newMetricExporter(ctx)
	}
	if err != nil {
		logger.Error("metrics are not sent", "err", err)
		return
	}
	defer func() { _ = p.exporter.Shutdown(context.WithoutCancel(ctx)) }()
	p.resource, _ = newResource(t.config.Version, node) // the sender of spans has reported any error
	lastOutcome := allSent
	send := func(ctx context.Context) {
		outcome, err := t.push(ctx, p)
		if outcome == lastOutcome || ctx.Err() != nil {
			return
		}
		if lastOutcome = outcome; outcome == allSent {
			logger.Info(allSent, "to", p.to.url)
		} else {
			logger.Warn(outcome, "to", p.to.url, "err", truncateError(err))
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
	allSent  = "metrics are sent again"
	someSent = "the collector does not take all metrics; groups and data are not affected"
	noneSent = "metrics cannot be sent for now; groups and data are not affected"
)

// pusher has the environment's settings for metrics.
type pusher struct {
	to                collector
	interval, timeout time.Duration // within 0: no limit
	exporter          sdkmetric.Exporter
	resource          *resource.Resource
	deltas            deltaState
}

// push sends all metrics once: our own together, those of groups in parts, since collectors refuse messages of more than 4 MiB.
// It continues after a refused one, and returns the first error.
func (t *Telemetry) push(ctx context.Context, p *pusher) (outcome string, err error) {
	if p.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, p.timeout) // without an answer, each part takes its time
		defer cancel()
	}
	all, _ := t.Produce(ctx) // it never fails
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

// partialSuccessPrefix begins the exporters' error when a collector has taken a message except some points, which it never will.
const partialSuccessPrefix = "OTLP partial success"

// newPusher says where to send metrics, how often and in which form; nil: nowhere.
func newPusher(env environment) (p *pusher, err error) {
	// For prometheus there is /metrics in any case.
	if env.boolean("OTEL_SDK_DISABLED") || !slices.Contains(env.choices("OTEL_METRICS_EXPORTER", "otlp", "prometheus", "none"), "otlp") {
		return nil, nil
	}
	millis := func(name string, minimum int) time.Duration {
		return time.Duration(env.number([]string{name}, minimum, int(defaultPushInterval/time.Millisecond))) * time.Millisecond
	}
	p = &pusher{interval: millis("OTEL_METRIC_EXPORT_INTERVAL", 1), timeout: millis("OTEL_METRIC_EXPORT_TIMEOUT", 0)}
	env.choice([]string{"OTEL_EXPORTER_OTLP_METRICS_DEFAULT_HISTOGRAM_AGGREGATION"}, "explicit_bucket_histogram")
	p.deltas = newDeltaState(env.choice([]string{"OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE"}, "cumulative", "delta", "lowmemory"))
	p.to, err = newCollector(env, "metrics")
	return p, err
}

// groupMetrics returns the metrics of consumer groups, without those named for other tools, in parts small enough for a
// message. Those that the collector's Kafka receiver also has go by its names.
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
		groups.visitRows(s.level, t.config.Cluster, func(of *row) {
			value := s.value(of)
			if math.IsNaN(value) {
				return
			}
			labels := make([]attribute.KeyValue, len(s.labels))
			for i, l := range s.labels {
				if l.text != nil {
					labels[i] = attribute.String(l.name, sanitizeUTF8(l.text(of)))
				} else {
					labels[i] = attribute.Int64(l.name, l.number(of))
				}
			}
			points = append(points, point{attribute.NewSet(labels...), value})
		})
		name := s.name
		if rest, theirs := strings.CutPrefix(name, "kafka_consumer_group_"); theirs {
			name = "kafka.consumer_group." + rest
		}
		for part := range slices.Chunk(points, maxPointsPerExport) {
			r.add(kindOf(s.name), name, s.help, part...)
		}
	}
	return r.metrics
}
