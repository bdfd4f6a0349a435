//go:build e2e

package debian

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.yaml.in/yaml/v3"
)

// clientTrace is the trace id in the header of a record that a client produces.
const clientTrace = "4bf92f3577b34da6a3ce929d0e0e4736"

// mayBeEmpty maps the Grafana queries that may return no value to the reason.
var mayBeEmpty = map[string]string{}

// Before and after the active sidecar is killed, a real Prometheus has a value for every query of the Grafana
// dashboard, and it has every metric that the alerts use. A real OpenTelemetry collector receives metrics and traces.
func TestMetricsAndTracesCoverFailover(t *testing.T) {
	t.Parallel()
	rig.Install(t, "telemetry")
	for _, args := range [][]string{{"check", "rules", "../../examples/prometheus/alerts.yaml"}, {"test", "rules", "../../examples/prometheus/alerts_test.yaml"}} {
		_, err := lab.Promtool(args...)
		rig.Check(t, err)
	}
	k := rig.SharedKafka(t, lab.Newest)
	collector, err := lab.StartCollector()
	rig.Check(t, err)
	t.Cleanup(collector.Kill)
	c := rig.NewCluster(t, k.Addrs(), 3, "--mirror-every", "100ms", "--lag-every", "1s", "--trace-record-links")
	for _, s := range c.Sidecars {
		s.Command = func(cmd *exec.Cmd) {
			cmd.Env = append(os.Environ(), "OTEL_TRACES_EXPORTER=otlp", "OTEL_METRICS_EXPORTER=otlp",
				"OTEL_EXPORTER_OTLP_ENDPOINT="+collector.Endpoint,
				"OTEL_BSP_SCHEDULE_DELAY=500", "OTEL_METRIC_EXPORT_INTERVAL=500")
		}
	}
	rig.Check(t, c.Up(3))
	var targets []string
	for _, s := range c.Sidecars {
		targets = append(targets, s.HTTPAddr())
	}
	prometheus, err := lab.StartPrometheus(rig.TempDir(t, "prometheus"), "orders", targets)
	rig.Check(t, err)
	t.Cleanup(prometheus.Kill)

	before := rig.ActiveSidecar(t, c)
	follower := rig.RunningExcept(c, before)[0]
	orders := rig.CreateTopic(t, k, "watched", 4)
	traced := &kgo.Record{Topic: orders, Value: []byte("traced"),
		Headers: []kgo.RecordHeader{{Key: "traceparent", Value: []byte("00-" + clientTrace + "-00f067aa0ba902b7-01")}}}
	rig.Check(t, rig.NewClient(t, follower.Addr()).ProduceSync(rig.Context(t), traced).FirstErr())
	reader := rig.NewClient(t, follower.Addr(), kgo.ConsumerGroup("watched"), kgo.ConsumeTopics(orders),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.AutoCommitInterval(100*time.Millisecond))
	go func() {
		for !reader.PollFetches(t.Context()).IsClientClosed() && t.Context().Err() == nil {
		}
	}()
	rig.WaitCaughtUp(t, rig.NewAdmin(t, follower.Addr()), "watched", orders)

	// Only a limited group has the metric of its limit.
	rig.RunCLI(t, []string{"groups", "throttle", "watched", "--rate", "1000", "--bootstrap", follower.Addr(), "--execute"})
	wait.NoError(t, func() error { return checkQueries(prometheus, grafanaQueries(t)) })
	wait.NoError(t, func() error { return checkQueries(prometheus, alertMetrics(t)) })

	before.Kill()
	rig.Produce(t, follower.Addr(), orders, 100, 200)
	rig.WaitCaughtUp(t, rig.NewAdmin(t, follower.Addr()), "watched", orders)
	wait.NoError(t, func() error {
		return errors.Join(
			checkQueries(prometheus, grafanaQueries(t)),
			// The alert's condition, and the first rows of the dashboard.
			checkQueries(prometheus, []string{
				`offset_sidecar_active == 1 and offset_sidecar_voters_alive - 1 <= offset_sidecar_voters / 2`,
				`sum(offset_sidecar_active) == 1`,
				`sum(offset_sidecar_group_rate_limit{group="watched"}) == 1000`,
				`sum(offset_sidecar_group_lag_sum{group="watched"}) == 0`,
				fmt.Sprintf(`up{instance="%s"} == 0`, before.HTTPAddr()),
			}))
	})
	wait.NoError(t, func() error { return checkCollected(collector) })
}

// checkQueries returns an error for each query that has no value.
func checkQueries(p *lab.Prometheus, queries []string) (err error) {
	for _, q := range queries {
		samples, queryErr := p.Query(q)
		if queryErr != nil {
			err = errors.Join(err, queryErr)
		} else if len(samples) == 0 && mayBeEmpty[q] == "" {
			err = errors.Join(err, fmt.Errorf("no value for %s", q))
		}
	}
	return err
}

// grafanaQueries returns the queries of the example dashboard, with Grafana's variables substituted.
func grafanaQueries(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../examples/grafana/dashboard.json")
	rig.Check(t, err)
	var board struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	rig.Check(t, json.Unmarshal(text, &board))
	for _, p := range board.Panels {
		for _, target := range p.Targets {
			queries = append(queries, strings.NewReplacer("$job", "orders", "$__rate_interval", "1m").Replace(target.Expr))
		}
	}
	if len(queries) < 20 {
		t.Fatalf("only %d queries in the dashboard", len(queries))
	}
	return queries
}

// alertMetrics returns the metrics that the example alerts use. The alerts themselves have no value while the cluster
// is healthy.
func alertMetrics(t *testing.T) (names []string) {
	t.Helper()
	text, err := os.ReadFile("../../examples/prometheus/alerts.yaml")
	rig.Check(t, err)
	var file struct {
		Groups []struct{ Rules []struct{ Expr string } }
	}
	rig.Check(t, yaml.Unmarshal(text, &file))
	for _, g := range file.Groups {
		for _, r := range g.Rules {
			names = append(names, regexp.MustCompile(`offset_sidecar_[a-z_]+`).FindAllString(r.Expr, -1)...)
		}
	}
	if len(names) < 10 {
		t.Fatalf("only %d metrics in the alerts", len(names))
	}
	return names
}

// otlpMessage holds the fields of the collector's JSON output that the test uses.
type otlpMessage struct {
	ResourceSpans []struct {
		Resource   resource
		ScopeSpans []struct{ Spans []span }
	}
	ResourceMetrics []struct {
		Resource     resource
		ScopeMetrics []struct {
			Metrics []struct {
				Name string
				Sum  struct{ DataPoints []struct{ AsDouble float64 } }
			}
		}
	}
}

type span struct {
	TraceID, Name string
	Links         []struct{ TraceID string }
}

type resource struct {
	Attributes []struct {
		Key   string
		Value struct{ StringValue string }
	}
}

// instance returns the id of the sidecar that sent the data.
func (r resource) instance() string {
	for _, a := range r.Attributes {
		if a.Key == "service.instance.id" {
			return a.Value.StringValue
		}
	}
	return ""
}

// checkCollected checks that the collector has received commit metrics, a commit whose trace spans two sidecars, and
// a span that links to the trace of the committed record.
func checkCollected(c *lab.Collector) error {
	commits, linked := false, false
	sidecars, names := map[string]map[string]bool{}, map[string]string{} // by trace
	for _, line := range c.Lines() {
		var m otlpMessage
		if json.Unmarshal([]byte(line), &m) != nil {
			continue // the collector's own log
		}
		for _, r := range m.ResourceMetrics {
			for _, s := range r.ScopeMetrics {
				for _, metric := range s.Metrics {
					points := metric.Sum.DataPoints
					commits = commits || metric.Name == "offset_sidecar_commits_total" && len(points) > 0 &&
						points[0].AsDouble > 0
				}
			}
		}
		for _, r := range m.ResourceSpans {
			for _, s := range r.ScopeSpans {
				for _, span := range s.Spans {
					if sidecars[span.TraceID] == nil {
						sidecars[span.TraceID] = map[string]bool{}
					}
					sidecars[span.TraceID][r.Resource.instance()] = true
					names[span.TraceID] += span.Name + ", "
					linked = linked || len(span.Links) > 0 && span.Links[0].TraceID == clientTrace
				}
			}
		}
	}
	if !commits {
		return errors.New("the collector received no commit metrics")
	}
	if !linked {
		return errors.New("no span is linked to the client's trace")
	}
	for trace, instances := range sidecars {
		if len(instances) > 1 && strings.Contains(names[trace], "commit watched") {
			return nil
		}
	}
	return fmt.Errorf("none of %d traces is a commit that spans two sidecars", len(sidecars))
}
