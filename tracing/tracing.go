package tracing

import (
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/otlptranslator"
	prometheusexporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
)

// scope is the instrumentation scope of all spans and metrics.
const scope = "github.com/offset-sidecar/offset-sidecar"

// Config configures [Telemetry]. The name functions are injected so that this package need not import the Kafka
// protocol.
type Config struct {
	Version           string
	APIName           func(key int16) string  // "Fetch" for 1, "" for a key without a name
	ErrorName         func(code int16) string // "NOT_COORDINATOR" for 16
	Cluster           string                  // the sidecar cluster's name, used as a label value
	Families          []string                // the subset of Families to export
	Namespace         string                  // as in TracerConfig
	SharesEnvironment bool                    // as in TracerConfig
	// BeforeCollect is called before each collection, to update gauges that are computed on demand. It may be nil.
	BeforeCollect func()
	// Checks calls yield for each /readyz check. It may be nil.
	Checks func(yield func(check string, ok bool))
}

// Telemetry exports [Metrics] through OpenTelemetry. It starts no goroutines and registers nothing globally, so a
// process can have several.
type Telemetry struct {
	metrics  *Metrics
	config   Config
	provider *sdkmetric.MeterProvider
	handler  http.Handler
}

// New returns a Telemetry that exports m.
func New(config Config, m *Metrics) (*Telemetry, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(
		collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	t := &Telemetry{metrics: m, config: config}
	exporter, err := prometheusexporter.New(
		prometheusexporter.WithRegisterer(registry),
		// Export the names in names.go unchanged.
		prometheusexporter.WithTranslationStrategy(otlptranslator.NoTranslation),
		prometheusexporter.WithoutScopeInfo(),
		prometheusexporter.WithoutTargetInfo(),
	)
	if err != nil {
		return nil, fmt.Errorf("set up metrics: %w", err)
	}
	meter := t.sidecarMeter(sdkmetric.WithReader(exporter))
	if meter.err != nil {
		return nil, fmt.Errorf("set up metrics: %w", meter.err)
	}
	t.provider = meter.provider
	t.handler = promhttp.HandlerFor(withEmptyTimings(registry), promhttp.HandlerOpts{})
	return t, nil
}

// ServeHTTP serves all metrics in the Prometheus text format, with the consumer group metrics last.
func (t *Telemetry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	out := io.Writer(w)
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		zipped, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
		defer zipped.Close()
		out = zipped
	}
	plain := r.Clone(r.Context())
	plain.Header = http.Header{} // force uncompressed text, so that group metrics can be appended
	t.handler.ServeHTTP(bodyWriter{w, out}, plain)

	// This fails only if the scraper has disconnected.
	_ = writeGroups(out, t.metrics.latestGroups(), t.config.Cluster, t.config.Families)
}

// bodyWriter is an http.ResponseWriter that redirects the body to another writer.
type bodyWriter struct {
	http.ResponseWriter
	body io.Writer
}

func (r bodyWriter) Write(b []byte) (int, error) { return r.body.Write(b) }

// Close shuts down the meter provider.
func (t *Telemetry) Close() error { return t.provider.Shutdown(context.Background()) }
