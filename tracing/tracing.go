package tracing

import (
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/otlptranslator"
	prometheusexporter "go.opentelemetry.io/otel/exporters/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
)

// scope is the common name of our spans and metrics.
const scope = "github.com/offset-sidecar/offset-sidecar"

// Config is what the set-up needs and this room must not look up: names that belong to the protocol.
type Config struct {
	Version   string
	APIName   func(key int16) string  // "Fetch" for 1, "" for a key without a name
	ErrorName func(code int16) string // "NOT_COORDINATOR" for 16
	Cluster   string                  // the name of these sidecars, as a label where other tools have such one
	Families  []string                // of Families: those shown besides our own
	// Before is called before each reading, to set what is not counted continuously; may be nil.
	Before func()
	// Checks reports each check of /readyz; may be nil.
	Checks func(yield func(check string, ok bool))
}

// Telemetry is OpenTelemetry, set up: a reader of [Metrics] that a Prometheus scraper asks. It has no goroutine and
// registers nothing globally, so one process can have several.
type Telemetry struct {
	metrics  *Metrics
	config   Config
	start    time.Time
	provider *sdkmetric.MeterProvider
	handler  http.Handler
}

// New sets up the export of m.
func New(config Config, m *Metrics) (*Telemetry, error) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	t := &Telemetry{metrics: m, config: config, start: time.Now()}
	exporter, err := prometheusexporter.New(
		prometheusexporter.WithProducer(t),
		prometheusexporter.WithRegisterer(registry),
		// A scraper sees exactly the names of names.go.
		prometheusexporter.WithTranslationStrategy(otlptranslator.NoTranslation),
		prometheusexporter.WithoutScopeInfo(),
		prometheusexporter.WithoutTargetInfo(),
	)
	if err != nil {
		return nil, fmt.Errorf("setting up metrics: %w", err)
	}
	t.provider = sdkmetric.NewMeterProvider(sdkmetric.WithReader(exporter))
	t.handler = promhttp.HandlerFor(registry, promhttp.HandlerOpts{})
	return t, nil
}

// ServeHTTP answers a scraper with all metrics as Prometheus text, those of the groups last.
func (t *Telemetry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	out := io.Writer(w)
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		w.Header().Set("Content-Encoding", "gzip")
		zipped, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
		defer zipped.Close()
		out = zipped
	}
	plain := r.Clone(r.Context())
	plain.Header = http.Header{} // no other format and no compression of its own: text that can go on
	t.handler.ServeHTTP(bodyWriter{w, out}, plain)
	if t.metrics.Value(Active) != 0 {
		_ = t.metrics.Groups().write(out, t.config.Cluster, t.config.Families) // the scraper has gone
	}
}

// bodyWriter is a response whose body goes elsewhere.
type bodyWriter struct {
	http.ResponseWriter
	body io.Writer
}

func (r bodyWriter) Write(b []byte) (int, error) { return r.body.Write(b) }

// Close ends the export.
func (t *Telemetry) Close() error { return t.provider.Shutdown(context.Background()) }
