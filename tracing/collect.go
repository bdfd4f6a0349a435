package tracing

import (
	"context"
	"strconv"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/instrumentation"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// Produce implements the OpenTelemetry SDK's Producer interface and returns all metrics except those of consumer
// groups. The SDK's own instruments would add a lock and an allocation to every request.
func (t *Telemetry) Produce(context.Context) ([]metricdata.ScopeMetrics, error) {
	if t.config.BeforeCollect != nil {
		t.config.BeforeCollect()
	}
	m, r := t.metrics, metricSet{start: t.start, now: time.Now()}
	for s, def := range series {
		r.add(def.kind, def.name, def.help, point{value: m.exportedValue(Series(s))})
	}
	r.add(counter, nameRequests, helpRequests, counterPoints(m.requests[:], labelAPI, t.apiName, false)...)
	r.add(counter, nameErrors, helpErrors, counterPoints(m.errors[:], labelError, t.errorName, false)...)
	r.add(counter, nameProtocolErrors, helpProtocolErrors,
		counterPoints(m.protocolErrors[:], labelProtocolError, labelAt(protocolErrorLabels[:]), true)...)
	r.add(counter, namePeerRejections, helpPeerRejections,
		counterPoints(m.peerRejections[:], labelReason, labelAt(peerRejectionLabels[:]), true)...)
	r.add(counter, nameRefusals, helpRefusals,
		counterPoints(m.refusals[:], labelReason, labelAt(refusalLabels[:]), true)...)
	var points []point
	if t.config.Checks != nil {
		t.config.Checks(func(check string, ok bool) {
			points = append(points, point{label(labelCheck, check), map[bool]float64{true: 1}[ok]})
		})
	}
	r.add(gauge, nameReady, helpReady, points...)
	build := attribute.NewSet(
		attribute.String(labelVersion, t.config.Version),
		attribute.String(labelCluster, t.config.Cluster),
	)
	r.add(gauge, nameBuild, helpBuild, point{build, 1})

	for k, def := range timings {
		r.addHistogram(def.name, def.help, labeledHistogram{histogram: &m.timings[k]})
	}
	var histograms []labeledHistogram
	for key := range m.latencies {
		if m.latencies[key].count() > 0 {
			histograms = append(histograms, labeledHistogram{label(labelAPI, t.apiName(key)), &m.latencies[key]})
		}
	}
	r.addHistogram(nameLatency, helpLatency, histograms...)
	return []metricdata.ScopeMetrics{{
		Scope:   instrumentation.Scope{Name: scope, Version: t.config.Version},
		Metrics: r.metrics,
	}}, nil
}

// labelAt returns a function that looks up a counter's label value in values.
func labelAt(values []string) func(int) string { return func(i int) string { return values[i] } }

// counterPoints returns one point per counter, with the label key set to name(i). Counters at zero are omitted unless
// zeros is set.
func counterPoints(counters []atomic.Int64, key string, name func(int) string, zeros bool) (points []point) {
	for i := range counters {
		if n := counters[i].Load(); n != 0 || zeros {
			points = append(points, point{label(key, name(i)), float64(n)})
		}
	}
	return points
}

// metricSet accumulates the metrics of one collection.
type metricSet struct {
	start, now time.Time
	metrics    []metricdata.Metrics
}

// A point is one value of a metric and a labeledHistogram is one histogram, each with its labels.
type (
	point struct {
		attrs attribute.Set
		value float64
	}
	labeledHistogram struct {
		attrs     attribute.Set
		histogram *histogram
	}
)

// add appends a metric, unless it has no points.
func (r *metricSet) add(k kind, name, help string, points ...point) {
	if len(points) == 0 {
		return
	}
	data := make([]metricdata.DataPoint[float64], len(points))
	for i, p := range points {
		data[i] = metricdata.DataPoint[float64]{Attributes: p.attrs, StartTime: r.start, Time: r.now, Value: p.value}
	}
	metric := metricdata.Metrics{Name: name, Description: help, Data: metricdata.Gauge[float64]{DataPoints: data}}
	if k == counter {
		metric.Data = metricdata.Sum[float64]{
			DataPoints:  data,
			Temporality: metricdata.CumulativeTemporality,
			IsMonotonic: true,
		}
	}
	r.metrics = append(r.metrics, metric)
}

func (r *metricSet) addHistogram(name, help string, histograms ...labeledHistogram) {
	if len(histograms) == 0 {
		return
	}
	data := make([]metricdata.HistogramDataPoint[float64], len(histograms))
	for i, s := range histograms {
		data[i] = s.histogram.read()
		data[i].Attributes, data[i].StartTime, data[i].Time = s.attrs, r.start, r.now
	}
	r.metrics = append(r.metrics, metricdata.Metrics{Name: name, Description: help, Unit: "s",
		Data: metricdata.Histogram[float64]{DataPoints: data, Temporality: metricdata.CumulativeTemporality}})
}

func label(name, value string) attribute.Set { return attribute.NewSet(attribute.String(name, value)) }

func (t *Telemetry) apiName(key int) string { return nameOf(t.config.APIName, key, apiKeys, "unknown") }

func (t *Telemetry) errorName(code int) string {
	return nameOf(t.config.ErrorName, code, errorCodes, "UNKNOWN_SERVER_ERROR")
}

// nameOf returns the label value for an API key or error code: its name, or its number if it has none. For the shared
// counter at index others, it returns other.
func nameOf(name func(int16) string, key, others int, other string) string {
	if key == others {
		return other
	}
	if name != nil {
		if s := name(int16(key)); s != "" {
			return s
		}
	}
	return strconv.Itoa(key)
}
