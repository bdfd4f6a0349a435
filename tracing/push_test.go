package tracing

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/health"
	metricspb "go.opentelemetry.io/proto/otlp/metrics/v1"
	"google.golang.org/protobuf/proto"
)

func newTelemetry(t *testing.T, config Config, m *Metrics) *Telemetry {
	t.Helper()
	telemetry, err := New(config, m)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = telemetry.Close() })
	return telemetry
}

// pushTest is a sidecar that pushes metrics on a fake clock, and its collector.
type pushTest struct {
	*Metrics
	log    bytes.Buffer
	stop   func()       // returns when Push has returned
	reject atomic.Value // the name of a metric whose messages the collector rejects

	mu       sync.Mutex
	accepted []*metricspb.ResourceMetrics
}

// runPush runs test with the given NAME=VALUE variables.
func runPush(t *testing.T, test func(*testing.T, *pushTest), env ...string) {
	runPushOf(t, nil, test, env...)
}

// runPushOf is runPush with emulated families.
func runPushOf(t *testing.T, families []string, test func(*testing.T, *pushTest), env ...string) {
	p := &pushTest{Metrics: new(Metrics)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // leave no goroutine in the synctest bubble
		data := decodeExport(t, r)
		if data == nil {
			return
		}
		message := data.ResourceMetrics[0]
		if name, _ := p.reject.Load().(string); byName(message)[name] != nil {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		p.accepted = append(p.accepted, message)
	}))
	defer server.Close()
	for _, v := range append([]string{"OTEL_METRICS_EXPORTER=otlp", "OTEL_EXPORTER_OTLP_ENDPOINT=" + server.URL}, env...) {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv(name, value)
	}
	logger := slog.New(slog.NewTextHandler(&p.log, nil))
	LogTo(logger)
	defer LogTo(slog.New(slog.DiscardHandler))
	synctest.Test(t, func(t *testing.T) {
		telemetry := newTelemetry(t, Config{Families: families, APIName: func(int16) string { return "OffsetCommit" }}, p.Metrics)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { telemetry.Push(ctx, "a-node", logger) })
		p.stop = func() { cancel(); wg.Wait() }
		defer p.stop()
		synctest.Wait()
		p.Set(Active, 1)
		test(t, p)
	})
}

// next waits a minute and returns the messages accepted since the last call.
func (p *pushTest) next() (messages []*metricspb.ResourceMetrics) {
	synctest.Sleep(time.Minute)
	p.mu.Lock()
	defer p.mu.Unlock()
	messages, p.accepted = p.accepted, nil
	return messages
}

// byName returns the metrics of messages, each with all its points.
func byName(messages ...*metricspb.ResourceMetrics) map[string]*metricspb.Metric {
	all := map[string]*metricspb.Metric{}
	for _, message := range messages {
		for _, scope := range message.ScopeMetrics {
			for _, m := range scope.Metrics {
				if all[m.Name] == nil {
					all[m.Name] = new(metricspb.Metric)
				}
				proto.Merge(all[m.Name], m)
			}
		}
	}
	return all
}

func manyGroups(n int) *health.Groups {
	g := new(health.Groups)
	for i := range n {
		g.Groups = append(g.Groups, health.Group{Name: fmt.Sprint("group-", i)})
	}
	return g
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
	runPush(t, func(t *testing.T, p *pushTest) {
		p.Add(Commits, 7)
		p.ObserveLatency(8, 2*time.Millisecond)
		export(p, &health.Groups{Groups: []health.Group{{Name: "orders", Members: 3}}})
		of := p.next()[0]
		res := map[string]string{}
		for _, a := range of.Resource.Attributes {
			res[a.Key] = a.Value.GetStringValue()
		}
		if res["service.name"] != "offset-sidecar" || res["service.instance.id"] != "a-node" {
			t.Errorf("from %v", res)
		}
		metrics := byName(of)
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
		members := metrics["offset_sidecar_group_members"].GetGauge().GetDataPoints()
		if len(members) != 1 || members[0].GetAsDouble() != 3 || members[0].Attributes[0].Value.GetStringValue() != "orders" {
			t.Errorf("members: %v", members)
		}
		if !metrics["offset_sidecar_group_commits_total"].GetSum().GetIsMonotonic() {
			t.Error("a group's commits are not exported as a counter")
		}
	})
}

func TestCollectorsNamesArePushedOnlyOnRequest(t *testing.T) {
	for _, families := range [][]string{nil, {kafkaExporter}, Families} {
		runPushOf(t, families, func(t *testing.T, p *pushTest) {
			export(p, manyGroups(1))
			var foreign []string
			for name := range byName(p.next()...) {
				if strings.Contains(name, "kafka") || strings.Contains(name, "burrow") {
					foreign = append(foreign, name)
				}
			}

			var want []string
			if slices.Contains(families, otelCollector) {
				want = []string{"kafka.consumer_group.members"}
			}
			if !slices.Equal(foreign, want) {
				t.Errorf("with %v, got the metrics %v, want %v", families, foreign, want)
			}
		})
	}
}

// A collector may reject one message for its size or for a bad value. Later messages are still sent.
func TestRejectedMessageIsLoggedOnceAndDoesNotBlockOthers(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		export(p, manyGroups(maxPointsPerExport/2))
		p.reject.Store("offset_sidecar_group_state")
		for range 3 {
			if byName(p.next()...)["offset_sidecar_group_members"] == nil {
				t.Error("the other messages are missing")
			}
		}
		p.reject.Store("")
		p.next()
		p.stop()
		log := lines(p.log.String())
		if len(log) != 2 || !strings.Contains(log[0], "413") || !strings.Contains(log[1], "metrics export resumed") {
			t.Error(&p.log)
		}
	})
}

func TestFailingCollectorIsLoggedOnce(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		p.reject.Store(nameBuild)
		time.Sleep(3 * time.Minute)
		p.next()
		p.stop()
		if log := lines(p.log.String()); len(log) != 1 || !strings.Contains(log[0], "metrics export failed") {
			t.Error(&p.log)
		}
	})
}

func TestMetricsArePushedAtShutdown(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		p.Add(Commits, 7)
		p.stop()
		if got := byName(p.next()...)["offset_sidecar_commits_total"]; got.GetSum().DataPoints[0].GetAsDouble() != 7 {
			t.Error(got)
		}
	})
}

// Invalid values are reported, and ignored.
func TestEnvironmentConfiguresMetricsExport(t *testing.T) {
	for _, c := range []struct {
		exporter, interval string
		perMinute          int
		logged             string
	}{
		{"", "", 0, ""}, {"none", "", 0, ""}, {"prometheus", "", 0, ""}, {"otlp", "", 1, ""}, {"OTLP", "20000", 3, ""},
		{"prometheus, otlp", "", 1, ""},
		{"statsd", "", 0, "OTEL_METRICS_EXPORTER"}, {"statsd,otlp", "", 1, "OTEL_METRICS_EXPORTER"},
		{"otlp", "1m", 1, "OTEL_METRIC_EXPORT_INTERVAL"}, {"otlp", "0", 1, "OTEL_METRIC_EXPORT_INTERVAL"},
	} {
		runPush(t, func(t *testing.T, p *pushTest) {
			if n := len(p.next()); n != c.perMinute {
				t.Errorf("%+v: %d messages", c, n)
			}
			if log := p.log.String(); strings.Count(log, "\n") != min(1, len(c.logged)) || !strings.Contains(log, c.logged) {
				t.Errorf("%+v: %s", c, log)
			}
		}, "OTEL_METRICS_EXPORTER="+c.exporter, "OTEL_METRIC_EXPORT_INTERVAL="+c.interval)
	}
}

func TestTemporalityFollowsPreference(t *testing.T) {
	const delta = metricspb.AggregationTemporality_AGGREGATION_TEMPORALITY_DELTA
	for preference, want := range map[string][3]bool{ // deltas for histograms, counters and the groups' counters
		"Delta": {true, true, true}, "lowmemory": {true, true, false}, "CUMULATIVE": {}, "sometimes": {},
	} {
		runPush(t, func(t *testing.T, p *pushTest) {
			p.ObserveLatency(8, time.Second)
			export(p, manyGroups(1))
			all := byName(p.next()...)
			if got := [3]bool{
				all[nameLatency].GetHistogram().AggregationTemporality == delta,
				all["offset_sidecar_commits_total"].GetSum().AggregationTemporality == delta,
				all["offset_sidecar_group_commits_total"].GetSum().AggregationTemporality == delta,
			}; got != want {
				t.Errorf("%s: %v, want %v", preference, got, want)
			}
		}, "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE="+preference)
	}
}

func TestDeltasAddUpAcrossCounterResets(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		sum, activations := 0.0, []int64{1, 1, 1, 1, 2, 2}
		for round, commits := range []uint32{3, 9, 1, 2, 4, 5} { // the group is recreated before the third push
			p.Set(Activations, activations[round])
			export(p, &health.Groups{Groups: []health.Group{{Name: "orders", Commits: commits}}})
			for _, point := range byName(p.next()...)["offset_sidecar_group_commits_total"].GetSum().GetDataPoints() {
				sum += point.GetAsDouble()
			}
		}
		if sum != 9+2+5 {
			t.Errorf("the deltas total %v", sum)
		}
	}, "OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE=delta")
}

func TestCumulativeCounterHasNoGapAtReset(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		for _, commits := range []uint32{9, 1} {
			export(p, &health.Groups{Groups: []health.Group{{Name: "orders", Commits: commits}}})
			points := byName(p.next()...)["offset_sidecar_group_commits_total"].GetSum().GetDataPoints()
			if len(points) != 1 || points[0].GetAsDouble() != float64(commits) {
				t.Errorf("got %v, want %d", points, commits)
			}
		}
	})
}

// Each group has its own series until it is deleted, and every message stays within the size limit.
func TestMetricsOfManyGroupsAreSentInParts(t *testing.T) {
	runPush(t, func(t *testing.T, p *pushTest) {
		for _, groups := range []int{2*maxPointsPerExport + 1, 1, 0} {
			export(p, manyGroups(groups))
			members, commits := 0, 0
			for _, message := range p.next() {
				all := byName(message)
				members += len(all["offset_sidecar_group_members"].GetGauge().GetDataPoints())
				n := 0
				for _, m := range all {
					n += len(m.GetGauge().GetDataPoints()) + len(m.GetSum().GetDataPoints()) + len(m.GetHistogram().GetDataPoints())
				}
				if n > maxPointsPerExport {
					t.Errorf("%d points in one message", n)
				}
				commits += len(all["offset_sidecar_group_commits_total"].GetSum().GetDataPoints())
			}
			if members != groups || commits != groups {
				t.Errorf("%d gauges and %d counters for %d groups", members, commits, groups)
			}
		}
	})
}
