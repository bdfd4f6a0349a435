package lab

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
)

// Collector is an OpenTelemetry collector. Each output line that starts with "{" is an OTLP message in JSON.
type Collector struct {
	Endpoint string // HTTP URL for OTEL_EXPORTER_OTLP_ENDPOINT
	*Process
}

// StartCollector starts the collector that e2e/setup built and waits until it is ready.
func StartCollector() (*Collector, error) {
	paths, err := Setup()
	if err != nil {
		return nil, err
	}
	port, err := loopback.Reserve(1)
	if err != nil {
		return nil, err
	}
	addr := fmt.Sprintf("127.0.0.1:%d", port)
	config := `yaml:{receivers: {otlp: {protocols: {http: {endpoint: "` + addr + `"}}}}, exporters: {lines: }, service: {pipelines: {
		traces: {receivers: [otlp], exporters: [lines]}, metrics: {receivers: [otlp], exporters: [lines]}}}}`
	c := &Collector{Endpoint: "http://" + addr}
	if c.Process, err = StartProcess("collector", nil, filepath.Join(paths.Cache, "collector", "collector"), "--config", config); err != nil {
		return nil, err
	}
	_, err = c.WaitLine(0, func(line string) bool { return strings.Contains(line, "Everything is ready") })
	if err != nil {
		c.Kill()
	}
	return c, err
}

// Prometheus is a running Prometheus server.
type Prometheus struct {
	addr string
	*Process
}

// Promtool runs promtool and returns its output.
func Promtool(args ...string) (string, error) {
	paths, err := Setup()
	if err != nil {
		return "", err
	}
	return Run(nil, filepath.Join(paths.Cache, "prometheus", "usr", "bin", "promtool"), args...)
}

// StartPrometheus starts a server that scrapes the targets twice a second under the given job name.
func StartPrometheus(dir, job string, targets []string) (*Prometheus, error) {
	paths, err := Setup()
	if err != nil {
		return nil, err
	}
	port, err := loopback.Reserve(1)
	if err != nil {
		return nil, err
	}
	config := map[string]any{
		"global":         map[string]any{"scrape_interval": "500ms", "scrape_timeout": "500ms"},
		"scrape_configs": []any{map[string]any{"job_name": job, "static_configs": []any{map[string]any{"targets": targets}}}},
	}
	text, err := json.Marshal(config) // JSON is valid YAML
	if err != nil {
		return nil, err
	}
	file := filepath.Join(dir, "prometheus.yaml")
	if err := os.WriteFile(file, text, 0o644); err != nil {
		return nil, err
	}
	p := &Prometheus{addr: fmt.Sprintf("127.0.0.1:%d", port)}
	p.Process, err = StartProcess("prometheus", nil, filepath.Join(paths.Cache, "prometheus", "usr", "bin", "prometheus"),
		"--config.file", file, "--storage.tsdb.path", filepath.Join(dir, "data"), "--web.listen-address", p.addr)
	return p, err
}

// Sample is one series in a query result.
type Sample struct {
	Labels map[string]string `json:"metric"`
	Value  [2]any            `json:"value"` // the timestamp, and the value as a string
}

// Query runs an instant query.
func (p *Prometheus) Query(expr string) ([]Sample, error) {
	client := http.Client{Timeout: 10 * time.Second}
	resp, err := client.Get("http://" + p.addr + "/api/v1/query?query=" + url.QueryEscape(expr))
	if err != nil {
		return nil, err
	}
	defer func() { _ = resp.Body.Close() }()
	var result struct {
		Error string
		Data  struct {
			ResultType string
			Result     []Sample
		}
	}
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil {
		return nil, fmt.Errorf("%s: %w", expr, err)
	}
	if result.Error != "" {
		return nil, fmt.Errorf("%s: %s", expr, result.Error)
	}
	return result.Data.Result, nil
}
