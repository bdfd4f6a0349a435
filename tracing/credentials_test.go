package tracing

import (
	"crypto/tls"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/tlstest"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

func TestRenewedClientCertificateIsUsed(t *testing.T) {
	for _, protocol := range []string{"http/protobuf", "grpc"} {
		t.Run(protocol, func(t *testing.T) {
			ca := tlstest.NewCA(t, "ca")
			var clients syncbuf.Buffer
			collector := httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
				_, _ = clients.Write([]byte(r.TLS.PeerCertificates[0].Subject.CommonName))
			}))
			collector.EnableHTTP2 = true
			collector.TLS = &tls.Config{
				Certificates: []tls.Certificate{ca.Issue(t, "collector", tlstest.Hosts("localhost")).TLS()},
				ClientAuth:   tls.RequireAnyClientCert,
			}
			collector.StartTLS()
			defer collector.Close()

			dir := t.TempDir()
			setFile := func(suffix, content string) {
				t.Setenv("OTEL_EXPORTER_OTLP_"+suffix, filepath.Join(dir, suffix))
				if err := os.WriteFile(filepath.Join(dir, suffix), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", strings.Replace(collector.URL, "127.0.0.1", "localhost", 1))
			t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", protocol)
			setFile("CERTIFICATE", ca.PEM())

			var tracer *Tracer
			for _, name := range []string{"first", "the renewed one"} {
				client := ca.Issue(t, name)
				setFile("CLIENT_CERTIFICATE", client.PEM())
				setFile("CLIENT_KEY", client.KeyPEM())
				if tracer == nil {
					tracer = NewTracer(config(t.Output()))
					defer tracer.exporters[0].Shutdown(t.Context())
				}

				collector.CloseClientConnections()
				wait.For(t, "an export with "+name, func() bool {
					_ = tracer.exporters[0].ExportSpans(t.Context(), tracetest.SpanStubs{{Name: "commit"}}.Snapshots())
					return strings.Contains(clients.String(), name)
				})
			}
		})
	}
}

func TestExportFailureNamesTheProtocol(t *testing.T) {
	for _, test := range []struct{ protocol, endpoint, want string }{
		{"", "http://collector:4317", "set OTEL_EXPORTER_OTLP_PROTOCOL=grpc"},
		{"grpc", "collector:4318", "set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf"},
		{"", "http://collector:14317", "that it accepts http/protobuf at that port (OTEL_EXPORTER_OTLP_PROTOCOL)"},
	} {
		t.Setenv("OTEL_EXPORTER_OTLP_PROTOCOL", test.protocol)
		t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", test.endpoint)
		var log syncbuf.Buffer
		exporter := NewTracer(config(&log)).exporters[0]
		exporter.logChange(os.ErrDeadlineExceeded, 0)
		_ = exporter.Shutdown(t.Context())
		if !strings.Contains(log.String(), test.want) {
			t.Errorf("%s: the log lacks %q:\n%s", test.endpoint, test.want, log.String())
		}
	}
}
