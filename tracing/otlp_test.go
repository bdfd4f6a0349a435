package tracing

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"
)

func TestEndpointErrorSuggestsProtocolPort(t *testing.T) {
	for protocol, port := range map[string]string{"grpc": "4317", "http/protobuf": "4318"} {
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "ftp://collector")
		if _, err := newCollector(environment{slog.New(slog.DiscardHandler)}, "traces"); err == nil ||
			!strings.HasSuffix(err.Error(), ":"+port) {
			t.Errorf("%s: %v", protocol, err)
		}
	}
}

// gRPC targets are valid endpoints. Without a scheme, the INSECURE variable selects TLS.
func TestGRPCEndpointNeedsNoScheme(t *testing.T) {
	for _, c := range []struct {
		endpoint, insecure, want string
		plain                    bool
	}{
		{"collector:4317", "", "https://collector:4317", false},
		{"collector:4317", "true", "http://collector:4317", true},
		{"10.0.0.5:4317", "TRUE", "http://10.0.0.5:4317", true},
		{"[::1]:4317", "false", "https://[::1]:4317", false},
		{"collector", "yes", "https://collector:443", false}, // not a valid boolean
		{"http://collector:4317", "false", "http://collector:4317", false},
		{"https://collector:4317", "true", "https://collector:4317", false},
		{"dns:///collector:4317", "true", "dns:///collector:4317", true},
		{"unix:///run/collector.sock", "", "unix:///run/collector.sock", true},
		{"collector:grpc", "", "", false},
		{"collector:4317/v1/traces", "", "", false},
		{":4317", "", "", false},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", c.endpoint)
		t.Setenv("OTEL_EXPORTER_OTLP_INSECURE", c.insecure)
		got, err := newCollector(environment{slog.New(slog.DiscardHandler)}, "metrics")
		if got.url != c.want || got.insecure != c.plain || (err != nil) != (c.want == "") {
			t.Errorf("%s, insecure %q: %+v, %v", c.endpoint, c.insecure, got, err)
		}
	}
}

// Traces and metrics both reach a collector given as a gRPC target, without a warning that it is not a URL.
func TestExportToGRPCEndpointWithoutScheme(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	got := make(chan string, 2)
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		got <- method
		return stream.SendMsg(new(emptypb.Empty)) // encodes like a successful response
	}))
	go func() { _ = server.Serve(l) }()
	defer server.Stop()
	var log bytes.Buffer
	LogTo(slog.New(slog.NewTextHandler(&log, nil)))
	defer LogTo(slog.New(slog.DiscardHandler))
	t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc")
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", l.Addr().String())
	t.Setenv("OTEL_EXPORTER_OTLP_INSECURE", "true")
	to, err := newCollector(environment{slog.Default()}, "traces")
	if err != nil {
		t.Fatal(err)
	}
	spans, err := to.newSpanExporter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	metrics, err := to.newMetricExporter(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(spans.ExportSpans(t.Context(), tracetest.SpanStubs{{Name: "commit"}}.Snapshots()), metrics.Export(t.Context(), &metricdata.ResourceMetrics{}),
		spans.Shutdown(t.Context()), metrics.Shutdown(t.Context())); err != nil {
		t.Error(err)
	}
	for _, want := range []string{"TraceService/Export", "MetricsService/Export"} {
		if method := <-got; !strings.HasSuffix(method, want) {
			t.Errorf("%s, not %s", method, want)
		}
	}
	if log.Len() > 0 {
		t.Error(&log)
	}
}

// A JSON log must not contain lines in another format.
func TestOpenTelemetryWritesToOurLog(t *testing.T) {
	var log bytes.Buffer
	LogTo(slog.New(slog.NewJSONHandler(&log, nil)))
	defer LogTo(slog.New(slog.DiscardHandler))
	otel.Handle(errors.New("one"))
	t.Setenv("OTEL_EXPORTER_OTLP_TIMEOUT", "invalid")
	t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", "two")
	if _, err := (collector{url: "http://localhost"}).newSpanExporter(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, word := range []string{"one", "two", "invalid"} {
		line, _ := log.ReadBytes('\n')
		if !json.Valid(line) || !bytes.Contains(line, []byte(word)) {
			t.Errorf("%s", line)
		}
	}
}

func TestSecretsAreNotLogged(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	host := server.Listener.Addr().String()
	for _, env := range []string{
		"ENDPOINT=http://user:secret@" + host + "?key=secret", "ENDPOINT=http://user:secret%@" + host,
		"ENDPOINT=secret@" + host + " PROTOCOL=grpc",
		"HEADERS=key=secret", "HEADERS=secret", "HEADERS=key=secret%", "HEADERS=key:secret==", "HEADERS=key=secret%0a1",
		"HEADERS=secret TRACES_HEADERS=a=b METRICS_HEADERS=a=b",
	} {
		t.Run(env, func(t *testing.T) {
			t.Setenv("OTEL_METRICS_EXPORTER", "otlp")
			for v := range strings.FieldsSeq("ENDPOINT=" + server.URL + " " + env) {
				name, value, _ := strings.Cut(v, "=")
				t.Setenv("OTEL_EXPORTER_OTLP_"+name, value)
			}
			var log bytes.Buffer
			c := config(&log)
			LogTo(c.Logger)
			defer LogTo(slog.New(slog.DiscardHandler))
			if tracer := NewTracer(c); tracer != nil {
				log.WriteString(tracer.Destination())
			}
			ctx, stop := context.WithCancel(t.Context())
			stop()
			newTelemetry(t, Config{}, new(Metrics)).Push(ctx, "n", c.Logger)
			if !strings.Contains(log.String(), "metrics export") || strings.Contains(log.String(), "secret") {
				t.Error(&log)
			}
		})
	}
}
