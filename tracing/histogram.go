package tracing

import (
	"errors"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
)

// bucketBounds are the upper bounds of every histogram's buckets, in seconds. Two per power of ten are enough to tell
// memory access, disk writes and stalls apart, and keep scrapes small.
var bucketBounds = []float64{0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1, 3, 10}

var bucketView = sdkmetric.NewView(
	sdkmetric.Instrument{Kind: sdkmetric.InstrumentKindHistogram},
	sdkmetric.Stream{Aggregation: sdkmetric.AggregationExplicitBucketHistogram{Boundaries: bucketBounds, NoMinMax: true}},
)

// histograms holds the synchronous instruments of one provider.
type histograms struct {
	timings [timingCount]metric.Float64Histogram
	latency metric.Float64Histogram
	byAPI   [apiKeys + 1][]metric.RecordOption // built once, so that a request allocates nothing
	next    *histograms                        // those of another provider, or nil
}

func (t *Telemetry) addHistograms(m *meter) {
	create := func(name, help string) metric.Float64Histogram {
		instrument, err := m.Float64Histogram(name, metric.WithDescription(help), metric.WithUnit("s"))
		m.err = errors.Join(m.err, err)
		return instrument
	}
	h := &histograms{latency: create(nameLatency, helpLatency), next: t.metrics.histograms.Load()}
	for i, def := range timings {
		h.timings[i] = create(def.name, def.help)
	}
	for key := range h.byAPI {
		h.byAPI[key] = []metric.RecordOption{metric.WithAttributes(attribute.String(labelAPI, t.apiName(key)))}
	}
	t.metrics.histograms.Store(h)
}

// withEmptyTimings adds the timings that have no observation yet. The SDK omits them, so rate() would miss the first.
func withEmptyTimings(from prometheus.Gatherer) prometheus.GathererFunc {
	empty := prometheus.NewRegistry()
	for _, def := range timings {
		opts := prometheus.HistogramOpts{Name: def.name, Help: def.help, Buckets: bucketBounds}
		empty.MustRegister(prometheus.NewHistogram(opts))
	}
	return func() ([]*dto.MetricFamily, error) {
		all, err := from.Gather()
		defaults, defaultsErr := empty.Gather()
		for _, d := range defaults {
			if !slices.ContainsFunc(all, func(f *dto.MetricFamily) bool { return f.GetName() == d.GetName() }) {
				all = append(all, d)
			}
		}
		return all, errors.Join(err, defaultsErr)
	}
}
