package tracing

import (
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// deltaState are of the metrics that a collector gets as changes since it last took them, not as totals:
// OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE.
type deltaState struct {
	sidecar    baseline // nil: totals
	groups     baseline // the same
	activation int64    // that groups is of
}

// newDeltaState takes the preference. With lowmemory, metrics counted as events happen are deltas too; the groups' commits are read
// at each look at the groups, like an asynchronous counter, and stay totals.
func newDeltaState(preference string) (d deltaState) {
	if preference == "delta" || preference == "lowmemory" {
		d.sidecar = baseline{}
	}
	if preference == "delta" {
		d.groups = baseline{}
	}
	return d
}

// groupBaseline returns what was taken of the groups' counters, which restart with each activation.
func (d *deltaState) groupBaseline(activation int64) baseline {
	if d.groups != nil && d.activation != activation {
		d.groups, d.activation = baseline{}, activation
	}
	return d.groups
}

// baseline is what a collector has taken of each counter and histogram. The rest comes with the next message, so nothing is lost
// while it is away. A nil one is for a collector that wants totals.
type baseline map[seriesKey]exportedTotal

type (
	seriesKey struct {
		name  string
		attrs attribute.Distinct
	}
	exportedTotal struct {
		at      time.Time
		value   float64
		count   uint64
		buckets []uint64
	}
)

// subtractFrom returns the new part of metrics.
func (t baseline) subtractFrom(all []metricdata.Metrics) []metricdata.Metrics {
	if t == nil {
		return all
	}
	all = slices.Clone(all)
	for i := range all {
		switch data := all[i].Data.(type) {
		case metricdata.Sum[float64]:
			data.Temporality, data.DataPoints = metricdata.DeltaTemporality, slices.Clone(data.DataPoints)
			for j := range data.DataPoints {
				p := &data.DataPoints[j]
				before := t[seriesKey{all[i].Name, p.Attributes.Equivalent()}]
				if p.StartTime = before.deltaStart(p.StartTime); p.Value >= before.value { // else it has restarted: the group was deleted
					p.Value -= before.value
				}
			}
			all[i].Data = data
		case metricdata.Histogram[float64]:
			data.Temporality, data.DataPoints = metricdata.DeltaTemporality, slices.Clone(data.DataPoints)
			for j := range data.DataPoints {
				p := &data.DataPoints[j]
				before := t[seriesKey{all[i].Name, p.Attributes.Equivalent()}]
				p.StartTime, p.Sum, p.Count, p.BucketCounts = before.deltaStart(p.StartTime), p.Sum-before.value, p.Count-before.count, slices.Clone(p.BucketCounts)
				for b, n := range before.buckets {
					p.BucketCounts[b] -= n
				}
			}
			all[i].Data = data
		}
	}
	return all
}

// deltaStart is when the rest began.
func (t exportedTotal) deltaStart(began time.Time) time.Time {
	if t.at.IsZero() {
		return began
	}
	return t.at
}

// advance notes that a collector has taken these metrics, as they were before rest.
func (t baseline) advance(all []metricdata.Metrics) {
	if t == nil {
		return
	}
	for _, m := range all {
		switch data := m.Data.(type) {
		case metricdata.Sum[float64]:
			for _, p := range data.DataPoints {
				t[seriesKey{m.Name, p.Attributes.Equivalent()}] = exportedTotal{at: p.Time, value: p.Value}
			}
		case metricdata.Histogram[float64]:
			for _, p := range data.DataPoints {
				t[seriesKey{m.Name, p.Attributes.Equivalent()}] = exportedTotal{p.Time, p.Sum, p.Count, p.BucketCounts}
			}
		}
	}
}
