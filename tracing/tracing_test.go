package tracing

import (
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"
)

// Alerts depend on these names, so a scraper must see exactly those in names.go, with no suffix added or removed.
func TestScraperSeesEverySeriesByItsName(t *testing.T) {
	m := new(Metrics)
	telemetry, err := New(Config{Version: "1.2.3", APIName: func(int16) string { return "Fetch" }}, m)
	if err != nil {
		t.Fatal(err)
	}
	defer telemetry.Close()
	m.Add(SplicedBytes, 5)
	m.Set(Active, 1)
	m.Request(1)
	m.Request(9999)
	m.Error(16)
	m.Error(-1)
	m.ProtocolError(ProtocolErrorTLS)
	m.PeerRejected(PeerRejectedToken)
	m.Refused("assignor")
	m.Refused("something new")
	m.ObserveLatency(1, 2*time.Millisecond)
	m.ObserveLatency(1, time.Minute)
	m.Observe(FsyncTime, 100*time.Microsecond)
	m.Set(RaftContact, int64(1500*time.Millisecond))

	got := httptest.NewRecorder()
	telemetry.ServeHTTP(got, httptest.NewRequest("GET", "/metrics", nil))
	text := got.Body.String()
	for _, want := range []string{
		"offset_sidecar_spliced_bytes_total 5\n",
		"offset_sidecar_active 1\n",
		`offset_sidecar_requests_total{api="Fetch"} 1`,
		`offset_sidecar_requests_total{api="unknown"} 1`,
		`offset_sidecar_errors_total{error="16"} 1`,
		`offset_sidecar_errors_total{error="UNKNOWN_SERVER_ERROR"} 1`,
		`offset_sidecar_client_mistakes_total{mistake="tls"} 1`,
		`offset_sidecar_peers_refused_total{reason="token"} 1`,
		`offset_sidecar_refusals_total{reason="assignor"} 1`,
		`offset_sidecar_refusals_total{reason="other"} 1`,
		`offset_sidecar_build_info{cluster="",version="1.2.3"} 1`,
		`offset_sidecar_request_duration_seconds_bucket{api="Fetch",le="0.001"} 0`,
		`offset_sidecar_request_duration_seconds_bucket{api="Fetch",le="0.003"} 1`,
		`offset_sidecar_request_duration_seconds_bucket{api="Fetch",le="10"} 1`,
		`offset_sidecar_request_duration_seconds_bucket{api="Fetch",le="+Inf"} 2`,
		`offset_sidecar_request_duration_seconds_sum{api="Fetch"} 60.002`,
		`offset_sidecar_fsync_duration_seconds_bucket{le="0.0001"} 1`,
		`offset_sidecar_fence_duration_seconds_count 0`,
		"offset_sidecar_raft_last_contact_seconds 1.5\n",
		"# TYPE offset_sidecar_connections gauge",
		"# TYPE offset_sidecar_group_requests_total counter",
		"process_resident_memory_bytes",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
	for s := range series {
		if !strings.Contains(text, "\n"+series[s].name+" ") {
			t.Errorf("%s is not exported", series[s].name)
		}
	}
}

func TestEverySeriesIsNamedOnceAndDescribed(t *testing.T) {
	seen := map[string]bool{}
	for s, def := range series {
		if !regexp.MustCompile(`^offset_sidecar_[a-z_]+$`).MatchString(def.name) || def.help == "" {
			t.Errorf("series %d: name %q, help %q", s, def.name, def.help)
		}
		if seen[def.name] {
			t.Errorf("%s twice", def.name)
		}
		seen[def.name] = true
		if isTotal := strings.HasSuffix(def.name, "_total"); isTotal != (def.kind == counter) {
			t.Errorf("%s: only counters end in _total", def.name)
		}
	}
}

func TestNilMetricsCountNothing(t *testing.T) {
	var m *Metrics
	m.Add(GroupRequests, 1)
	m.Set(Active, 1)
	m.Request(1)
	m.Error(1)
	m.ProtocolError(ProtocolErrorHTTP)
	m.PeerRejected(PeerRejectedTLS)
	m.Refused("assignor")
	m.ObserveLatency(1, time.Second)
	m.Observe(ReadBarrierTime, time.Second)
	if m.PeerRejections(PeerRejectedTLS) != 0 || m.Refusals("assignor") != 0 || m.Value(GroupRequests) != 0 || m.Snapshot() != nil {
		t.Error("a nil *Metrics counts")
	}
}

// BenchmarkRequest measures what the metrics add to each client request.
func BenchmarkRequest(b *testing.B) {
	m := new(Metrics)
	telemetry, err := New(Config{}, m)
	if err != nil {
		b.Fatal(err)
	}
	defer telemetry.Close()
	b.ReportAllocs()
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			m.Request(8)
			m.ObserveLatency(8, 2*time.Millisecond)
		}
	})
}
