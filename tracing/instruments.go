package tracing

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/exemplar"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
)

// meter creates the instruments of one provider.
type meter struct {
	metric.Meter
	provider *sdkmetric.MeterProvider
	err      error // from creating the instruments
}

func (t *Telemetry) newMeter(options ...sdkmetric.Option) *meter {
	provider := sdkmetric.NewMeterProvider(append(options,
		sdkmetric.WithCardinalityLimit(0), // --metrics-max-partitions is the limit
		sdkmetric.WithExemplarFilter(exemplar.AlwaysOffFilter),
		sdkmetric.WithView(bucketView),
	)...)
	return &meter{Meter: provider.Meter(scope, metric.WithInstrumentationVersion(t.config.Version)), provider: provider}
}

// sidecarMeter returns a meter with all metrics except those of consumer groups.
func (t *Telemetry) sidecarMeter(options ...sdkmetric.Option) *meter {
	m := t.newMeter(options...)
	t.addSeries(m)
	t.addHistograms(m)
	m.counters(nameRequests, helpRequests, t.metrics.requests[:], labelAPI, t.apiName, false)
	m.counters(nameErrors, helpErrors, t.metrics.errors[:], labelError, t.errorName, false)
	m.counters(nameProtocolErrors, helpProtocolErrors, t.metrics.protocolErrors[:],
		labelProtocolError, labelAt(protocolErrorLabels[:]), true)
	m.counters(namePeerRejections, helpPeerRejections, t.metrics.peerRejections[:],
		labelReason, labelAt(peerRejectionLabels[:]), true)
	m.counters(nameRefusals, helpRefusals, t.metrics.refusals[:], labelReason, labelAt(refusalLabels[:]), true)
	m.observe(gauge, nameBuild, helpBuild, func(emit emitFunc) {
		emit(1, attribute.String(labelVersion, t.config.Version), attribute.String(labelCluster, t.config.Cluster))
	})
	if t.config.Checks != nil {
		m.observe(gauge, nameReady, helpReady, func(emit emitFunc) {
			t.config.Checks(func(check string, ok bool) {
				emit(map[bool]float64{true: 1}[ok], attribute.String(labelCheck, check))
			})
		})
	}
	return m
}

// addSeries adds the metrics without labels. They share a callback, so that BeforeCollect runs once.
func (t *Telemetry) addSeries(m *meter) {
	var instruments []metric.Observable
	for _, def := range series {
		instruments = append(instruments, m.instrument(def.kind, def.name, def.help))
	}
	m.onCollect(func(o metric.Observer) {
		if t.config.BeforeCollect != nil {
			t.config.BeforeCollect()
		}
		for s, instrument := range instruments {
			o.ObserveFloat64(instrument.(metric.Float64Observable), t.metrics.exportedValue(Series(s)))
		}
	}, instruments...)
}

// addGroups adds the consumer group metrics. Of the emulated families, only the Collector's is ever pushed.
func (t *Telemetry) addGroups(m *meter, counters metricdata.Temporality) {
	for _, s := range groupSeries {
		isPushed := s.family == "" || (s.family == otelCollector && slices.Contains(t.config.Families, otelCollector))
		if !isPushed {
			continue
		}
		read := func(emit emitFunc) {
			groups := t.metrics.latestGroups()
			if groups == nil {
				return
			}
			visitRows(groups, s.level, t.config.Cluster, func(r *row) {
				if value := s.value(r); !math.IsNaN(value) {
					emit(value, r.attributes(s.labels)...)
				}
			})
		}
		if kindOf(s.name) == counter && counters == metricdata.DeltaTemporality {
			read = t.skipResets(read)
		}
		m.observe(kindOf(s.name), strings.Replace(s.name, "kafka_consumer_group_", "kafka.consumer_group.", 1), s.help, read)
	}
}

// skipResets omits a group's counter from one collection when it has restarted from zero, after an activation or a
// deletion. The SDK then forgets its last value, and does not export a negative delta.
//
// The SDK also forgets a group that is missing from one collection. If it returns, its earlier count is exported twice.
func (t *Telemetry) skipResets(read func(emitFunc)) func(emitFunc) {
	var last map[attribute.KeyValue]float64 // by the group label
	var lastActivation int64
	return func(emit emitFunc) {
		values, activation := map[attribute.KeyValue]float64{}, t.metrics.Value(Activations)
		read(func(value float64, labels ...attribute.KeyValue) {
			before, known := last[labels[0]]
			if restarted := value < before || activation != lastActivation; known && restarted {
				return
			}
			values[labels[0]] = value
			emit(value, labels...)
		})
		last, lastActivation = values, activation
	}
}

func (r *row) attributes(labels []groupLabel) []attribute.KeyValue {
	all := make([]attribute.KeyValue, len(labels))
	for i, l := range labels {
		if l.text != nil {
			all[i] = attribute.String(l.name, sanitizeUTF8(l.text(r)))
		} else {
			all[i] = attribute.Int64(l.name, l.number(r))
		}
	}
	return all
}

func (m *meter) instrument(k kind, name, help string) (instrument metric.Float64Observable) {
	var err error
	if k == counter {
		instrument, err = m.Float64ObservableCounter(name, metric.WithDescription(help))
	} else {
		instrument, err = m.Float64ObservableGauge(name, metric.WithDescription(help))
	}
	m.err = errors.Join(m.err, err)
	return instrument
}

func (m *meter) onCollect(read func(metric.Observer), instruments ...metric.Observable) {
	_, err := m.RegisterCallback(func(_ context.Context, o metric.Observer) error {
		read(o)
		return nil
	}, instruments...)
	m.err = errors.Join(m.err, err)
}

// emitFunc reports the current value of one series.
type emitFunc func(value float64, labels ...attribute.KeyValue)

// observe adds a metric. In each collection, it has only the series that read emits.
func (m *meter) observe(k kind, name, help string, read func(emitFunc)) {
	instrument := m.instrument(k, name, help)
	m.onCollect(func(o metric.Observer) {
		read(func(value float64, labels ...attribute.KeyValue) {
			o.ObserveFloat64(instrument, value, metric.WithAttributeSet(attribute.NewSet(labels...)))
		})
	}, instrument)
}

// counters adds a metric with one series per count, labeled key=label(i). Counts of 0 are omitted unless zeros is set.
func (m *meter) counters(name, help string, counts []atomic.Int64, key string, label func(int) string, zeros bool) {
	m.observe(counter, name, help, func(emit emitFunc) {
		for i := range counts {
			if n := counts[i].Load(); n != 0 || zeros {
				emit(float64(n), attribute.String(key, label(i)))
			}
		}
	})
}

// labelAt returns a function that looks up a counter's label value in values.
func labelAt(values []string) func(int) string { return func(i int) string { return values[i] } }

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
