package tracing

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	metricspb "go.opentelemetry.io/proto/otlp/metrics/v1"
	"google.golang.org/protobuf/proto"
)

// pushTo pushes m to a collector until stop is called. ended is closed when Push has returned.
func pushTo(t *testing.T, collector http.HandlerFunc, config Config, m *Metrics, log io.Writer) (stop func(), ended chan struct{}) {
	t.Helper()
	server := httptest.NewServer(collector)
	t.Cleanup(server.Close)
	t.Setenv("OTEL_METRICS_EXPORTER", "otlp")
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	t.Setenv("OTEL_METRIC_EXPORT_INTERVAL", "10")
	telemetry, err := New(config, m)
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended = make(chan struct{})
	go func() {
		telemetry.Push(ctx, "a-node", slog.New(slog.NewTextHandler(log, nil)))
		_ = telemetry.Close()
		close(ended)
	}()
	return stop, ended
}

// decodeExport decodes an export request. It returns nil if the sender aborted it.
func decodeExport(t *testing.T, r *http.Request) *metricspb.MetricsData {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return nil
	}
	data := new(metricspb.MetricsData) // encodes like an export request
	if err := proto.Unmarshal(body, data); err != nil || r.URL.Path != "/v1/metrics" {
		t.Errorf("%s: %d bytes, %v", r.URL, len(body), err)
	}
	return data
}

// The collector receives exactly the names in names.go, including histograms and group metrics.
func TestPushedMetricsUseOTLPFormat(t *testing.T) {
	got := make(chan *metricspb.MetricsData, 16)
	collector := func(_ http.ResponseWriter, r *http.Request) {
		data := decodeExport(t, r)
		if data == nil {
			return
		}
		select {
		case got <- data:
		default: // the next push repeats them
		}
	}
	m := new(Metrics)
	m.Add(Commits, 7)
	m.Set(Active, 1)
	m.ObserveLatency(8, 2*time.Millisecond)
	m.PublishGroups(&Groups{Groups: []Group{{Name: "orders", Members: 3}}})
	stop, _ := pushTo(t, collector, Config{Version: "1.2.3", APIName: func(int16) string { return "OffsetCommit" }}, m, io.Discard)
	defer stop()

	of := (<-got).ResourceMetrics[0]
	res := map[string]string{}
	for _, a := range of.Resource.Attributes {
		res[a.Key] = a.Value.GetStringValue()
	}
	if res["service.name"] != "offset-sidecar" || res["service.instance.id"] != "a-node" {
		t.Errorf("from %v", res)
	}
	metrics := map[string]*metricspb.Metric{}
	for metrics["kafka.consumer_group.members"] == nil || metrics["offset_sidecar_group_commits_total"] == nil {
		for _, metric := range of.ScopeMetrics[0].Metrics {
			metrics[metric.Name] = metric
		}
		of = (<-got).ResourceMetrics[0] // each group metric has its own message
	}
	commits := metrics["offset_sidecar_commits_total"].GetSum()
	if !commits.GetIsMonotonic() || commits.AggregationTemporality != metricspb.AggregationTemporality_AGGREGATION_TEMPORALITY_CUMULATIVE ||
		commits.DataPoints[0].GetAsDouble() != 7 {
		t.Errorf("commits: %v", commits)
	}
	took := metrics[nameLatency].GetHistogram().GetDataPoints()
	if len(took) != 1 || took[0].Count != 1 || len(took[0].BucketCounts) != len(took[0].ExplicitBounds)+1 || took[0].BucketCounts[3] != 1 ||
		took[0].Attributes[0].Value.GetStringValue() != "OffsetCommit" {
		t.Errorf("requests: %v", took)
	}
	members := metrics["kafka.consumer_group.members"].GetGauge().GetDataPoints()
	if len(members) != 1 || members[0].GetAsDouble() != 3 || members[0].Attributes[0].Value.GetStringValue() != "orders" {
		t.Errorf("members: %v", members)
	}
	if !metrics["offset_sidecar_group_commits_total"].GetSum().GetIsMonotonic() {
		t.Error("a group's commits are not exported as a counter")
	}
}

func TestFailingCollectorIsLoggedOnce(t *testing.T) {
	asked := make(chan struct{})
	collector := func(w http.ResponseWriter, _ *http.Request) {
		asked <- struct{}{}
		w.WriteHeader(http.StatusInternalServerError)
	}
	var log bytes.Buffer
	stop, ended := pushTo(t, collector, Config{}, new(Metrics), &log)
	for range 3 {
		<-asked
	}
	stop()
	for {
		select {
		case <-asked: // one more may have been in flight
			continue
		case <-ended:
		}
		break
	}
	if n := strings.Count(log.String(), "metrics export failed"); n != 1 {
		t.Errorf("%d times in\n%s", n, log.String())
	}
}

// Invalid values are reported, and ignored.
func TestEnvironmentConfiguresMetricsExport(t *testing.T) {
	for _, c := range []struct {
		exporter, interval string
		every              time.Duration // 0 if the export is disabled
		ignored            string
	}{
		{"", "", 0, ""}, {"none", "", 0, ""}, {"prometheus", "", 0, ""}, {"otlp", "", time.Minute, ""}, {"OTLP", "500", 500 * time.Millisecond, ""},
		{"prometheus, otlp", "", time.Minute, ""}, {"statsd", "", 0, "OTEL_METRICS_EXPORTER"}, {"statsd,otlp", "", time.Minute, "OTEL_METRICS_EXPORTER"},
		{"otlp", "1m", time.Minute, "OTEL_METRIC_EXPORT_INTERVAL"}, {"otlp", "0", time.Minute, "OTEL_METRIC_EXPORT_INTERVAL"},
	} {
		var log strings.Builder
		env := map[string]string{
			"OTEL_METRICS_EXPORTER":       c.exporter,
			"OTEL_METRIC_EXPORT_INTERVAL": c.interval,
			"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318",
		}
		p, err := newPusher(environment{func(name string) string { return env[name] }, slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil || (p != nil) != (c.every != 0) || p != nil && p.interval != c.every {
			t.Errorf("%+v: %+v, %v", c, p, err)
		}
		if decided := log.String(); strings.Count(decided, "\n") != min(1, len(c.ignored)) || !strings.Contains(decided, c.ignored) {
			t.Errorf("%+v: %s", c, decided)
		}
	}
}

// The deltas add up to our counters, even if the collector rejects messages, accepts them in part or is down.
func TestDeltaTemporalityLosesNoCounts(t *testing.T) {
	for preference, want := range map[string]struct{ own, ofGroups metricdata.Temporality }{
		"Delta":      {metricdata.DeltaTemporality, metricdata.DeltaTemporality},
		"lowmemory":  {metricdata.DeltaTemporality, metricdata.CumulativeTemporality},
		"CUMULATIVE": {metricdata.CumulativeTemporality, metricdata.CumulativeTemporality},
		"sometimes":  {metricdata.CumulativeTemporality, metricdata.CumulativeTemporality},
	} {
		env := map[string]string{"OTEL_METRICS_EXPORTER": "otlp", "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE": preference}
		p, err := newPusher(environment{func(name string) string { return env[name] }, slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		sum := &summingExporter{t: t, sums: map[string]float64{}, until: map[string]time.Time{}, of: map[string]metricdata.Temporality{}}
		p.exporter = sum
		m := new(Metrics)
		telemetry, err := New(Config{}, m)
		if err != nil {
			t.Fatal(err)
		}
		defer telemetry.Close()
		m.Set(Active, 1)
		commits := []uint32{3, 0, 4, 9, 2, 5} // one group, deleted before the fifth push
		activations := []int64{1, 1, 1, 1, 1, 2}
		for round, err := range []error{
			nil,
			errors.New("collector is down"),
			errors.New("collector is down"),
			nil,
			errors.New("OTLP partial success: bad (1 metric data points rejected)"),
			nil,
		} {
			m.Add(Commits, int64(round+1))
			m.ObserveLatency(8, time.Second)
			m.ObserveLatency(8, time.Microsecond)
			m.Set(Activations, activations[round])
			m.PublishGroups(&Groups{Groups: []Group{{Name: "orders", Commits: commits[round]}}})
			sum.err = err
			_, _ = telemetry.push(t.Context(), p)
		}
		ofGroup := 5.0
		if want.ofGroups == metricdata.DeltaTemporality {
			ofGroup = 9 + 2 + 5 // a lower value or a new activation signals a reset
		}
		for name, value := range map[string]float64{
			"offset_sidecar_commits_total":       1 + 2 + 3 + 4 + 5 + 6,
			nameLatency:                          12,
			nameLatency + " slow":                6,
			nameLatency + " sum":                 6.000006,
			"offset_sidecar_group_commits_total": ofGroup,
		} {
			if math.Abs(sum.sums[name]-value) > 1e-9 {
				t.Errorf("%s: %s totals %v, want %v", preference, name, sum.sums[name], value)
			}
		}
		if sum.of["offset_sidecar_commits_total"] != want.own || sum.of[nameLatency] != want.own ||
			sum.of["offset_sidecar_group_commits_total"] != want.ofGroups {
			t.Errorf("%s: %v", preference, sum.of)
		}
	}
}

// summingExporter is a fake collector that adds up deltas.
type summingExporter struct {
	t     *testing.T
	err   error // returned by Export
	sums  map[string]float64
	until map[string]time.Time
	of    map[string]metricdata.Temporality
}

func (a *summingExporter) Export(_ context.Context, all *metricdata.ResourceMetrics) error {
	if a.err != nil && !strings.HasPrefix(a.err.Error(), partialSuccessPrefix) {
		return a.err
	}
	for _, m := range all.ScopeMetrics[0].Metrics {
		add := func(name string, of metricdata.Temporality, value float64) {
			if of == metricdata.CumulativeTemporality {
				a.sums[name] = 0
			}
			a.sums[name] += value
		}
		follows := func(of metricdata.Temporality, start, end time.Time) {
			if last := a.until[m.Name]; of == metricdata.DeltaTemporality && !last.IsZero() &&
				m.Name != "offset_sidecar_group_commits_total" && !start.Equal(last) {
				a.t.Errorf("%s: starts at %v, but the previous export ended at %v", m.Name, start, last)
			}
			a.until[m.Name], a.of[m.Name] = end, of
		}
		switch data := m.Data.(type) {
		case metricdata.Sum[float64]:
			if len(data.DataPoints) == 1 {
				add(m.Name, data.Temporality, data.DataPoints[0].Value)
				follows(data.Temporality, data.DataPoints[0].StartTime, data.DataPoints[0].Time)
			}
		case metricdata.Histogram[float64]:
			p := data.DataPoints[0]
			if m.Name == nameLatency {
				add(m.Name, data.Temporality, float64(p.Count))
				add(m.Name+" slow", data.Temporality, float64(p.BucketCounts[8]))
				add(m.Name+" sum", data.Temporality, p.Sum)
				follows(data.Temporality, p.StartTime, p.Time)
			}
		}
	}
	return a.err
}

func (*summingExporter) Temporality(sdkmetric.InstrumentKind) metricdata.Temporality { return 0 }
func (*summingExporter) Aggregation(sdkmetric.InstrumentKind) sdkmetric.Aggregation  { return nil }
func (*summingExporter) ForceFlush(context.Context) error                            { return nil }
func (*summingExporter) Shutdown(context.Context) error                              { return nil }

// A collector may reject one message for its size or for a bad value. Later messages are still sent, even at shutdown.
func TestRejectedMessageDoesNotBlockOthers(t *testing.T) {
	defer func(d time.Duration) { finalPushTimeout = d }(finalPushTimeout)
	finalPushTimeout = time.Minute
	var mu sync.Mutex
	got, commits := map[string]bool{}, 0.0
	collector := func(w http.ResponseWriter, r *http.Request) {
		data := decodeExport(t, r)
		if data == nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, m := range data.ResourceMetrics[0].ScopeMetrics[0].Metrics {
			if m.Name == "offset_sidecar_group_state" {
				w.WriteHeader(http.StatusRequestEntityTooLarge)
				return
			}
			if got[m.Name] = true; m.Name == "offset_sidecar_commits_total" {
				commits = m.GetSum().DataPoints[0].GetAsDouble()
			}
		}
	}
	m := new(Metrics)
	m.Set(Active, 1)
	m.PublishGroups(&Groups{Groups: []Group{{Name: "orders", Members: 3}}})
	log := make(logChan, 16)
	stop, ended := pushTo(t, collector, Config{}, m, log)
	if line := <-log; !strings.Contains(line, "metrics export partly failed") || !strings.Contains(line, "413") {
		t.Error(line)
	}
	m.Add(Commits, 7)
	stop()
	<-ended
	mu.Lock()
	defer mu.Unlock()
	if !got["kafka.consumer_group.members"] || commits != 7 {
		t.Errorf("%v commits in the last of %v", commits, got)
	}
}

// logChan sends each log line to a channel.
type logChan chan string

func (l logChan) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

// With 100,000 groups, every message stays within the size limit.
func TestMetricsOfManyGroupsAreSentInParts(t *testing.T) {
	m := new(Metrics)
	m.Set(Active, 1)
	m.PublishGroups(&Groups{Groups: make([]Group, 2*maxPointsPerExport+1)})
	telemetry, err := New(Config{}, m)
	if err != nil {
		t.Fatal(err)
	}
	defer telemetry.Close()
	members := 0
	for _, part := range telemetry.groupMetrics() {
		if part.Name != "kafka.consumer_group.members" {
			continue
		}
		points := part.Data.(metricdata.Gauge[float64]).DataPoints
		if members += len(points); len(points) > maxPointsPerExport {
			t.Errorf("%d points in one message", len(points))
		}
	}
	if members != 2*maxPointsPerExport+1 {
		t.Errorf("%d groups", members)
	}
}
