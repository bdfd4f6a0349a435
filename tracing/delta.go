package tracing

import (
	"slices"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// deltaState tracks what has been exported to a collector that wants delta temporality
// (OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE).
type deltaState struct {
	sidecar    baseline // for the sidecar's own metrics; nil if cumulative
	groups     baseline // for consumer group metrics; nil if cumulative
	activation int64    // the activation that groups belongs to
}

// newDeltaState returns the state for a temporality preference. With "lowmemory", only metrics that are counted as
// events happen become deltas. Group commit counts are polled, like an asynchronous counter, and stay cumulative.
func newDeltaState(preference string) (d deltaState) {
	if preference == "delta" || preference == "lowmemory" {
		d.sidecar = baseline{}
	}
	if preference == "delta" {
		d.groups = baseline{}
	}
	return d
}

// groupBaseline returns the baseline of the group counters, which restart from zero with each activation.
func (d *deltaState) groupBaseline(activation int64) baseline {
	if d.groups != nil && d.activation != activation {
		d.groups, d.activation = baseline{}, activation
	}
	return d.groups
}

// baseline holds the total of each counter and histogram as of the last export that the collector accepted. The next
// export covers everything since, so nothing is lost while the collector is down. A nil baseline means cumulative
// temporality.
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

// subtractFrom converts cumulative metrics to deltas against the baseline. It does not modify its argument.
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
				p.StartTime = before.deltaStart(p.StartTime)
				if p.Value >= before.value { // otherwise the counter was reset: the group was deleted
					p.Value -= before.value
				}
			}
			all[i].Data = data
		case metricdata.Histogram[float64]:
			data.Temporality, data.DataPoints = metricdata.DeltaTemporality, slices.Clone(data.DataPoints)
			for j := range data.DataPoints {
				p := &data.DataPoints[j]
				before := t[seriesKey{all[i].Name, p.Attributes.Equivalent()}]
				p.StartTime = before.deltaStart(p.StartTime)
				p.Sum -= before.value
				p.Count -= before.count
				p.BucketCounts = slices.Clone(p.BucketCounts)
				for b, n := range before.buckets {
					p.BucketCounts[b] -= n
				}
			}
			all[i].Data = data
		}
	}
	return all
}

// deltaStart returns the start time of the next delta: the time of the last export, or start if there was none.
func (t exportedTotal) deltaStart(start time.Time) time.Time {
	if t.at.IsZero() {
		return start
	}
	return t.at
}

// advance moves the baseline to the given cumulative metrics, after the collector has accepted them.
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
