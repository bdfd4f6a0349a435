package tracing

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// script starts a collector that gives these responses in turn, and then accepts everything. It counts the requests.
func script(t *testing.T, responses ...http.HandlerFunc) *atomic.Int32 {
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // leave no goroutine in the synctest bubble
		if n := int(requests.Add(1)); n <= len(responses) {
			responses[n-1](w, r)
		}
	}))
	t.Cleanup(server.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	t.Setenv("OTEL_METRICS_EXPORTER", "otlp")
	return &requests
}

// partialSuccess returns a response that is encoded alike for traces and metrics.
func partialSuccess(rejected int64) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		body, _ := proto.Marshal(&collectorpb.ExportTraceServiceResponse{
			PartialSuccess: &collectorpb.ExportTracePartialSuccess{RejectedSpans: rejected, ErrorMessage: "deprecated"},
		})
		w.Header().Set("Content-Type", "application/x-protobuf")
		_, _ = w.Write(body)
	}
}

func busyFor150Seconds(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Retry-After", "150")
	w.WriteHeader(http.StatusTooManyRequests)
}

// signals has a function for each signal that exports it once a minute, for some minutes.
var signals = map[string]func(t *testing.T, c TracerConfig, minutes int){
	"traces": func(_ *testing.T, c TracerConfig, minutes int) {
		tracer := NewTracer(c)
		tracer.Open("n")
		defer tracer.Close()
		for range minutes {
			time.Sleep(time.Minute)
			tracer.StartRoot(SpanRebalance, time.Time{}, true).End()
		}
		time.Sleep(10 * time.Second)
	},
	"metrics": func(t *testing.T, c TracerConfig, minutes int) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(minutes)*time.Minute+10*time.Second)
		defer cancel()
		newTelemetry(t, Config{}, new(Metrics)).Push(ctx, "n", c.Logger)
	},
}

func TestPartialSuccessFailsOnlyIfItRejects(t *testing.T) {
	for name, export := range signals {
		script(t, partialSuccess(0), partialSuccess(0), partialSuccess(7))
		var log syncbuf.Buffer
		synctest.Test(t, func(t *testing.T) { export(t, config(&log), 3) })

		got := lines(log.String())
		if len(got) != 2 || !strings.Contains(got[0], "remark=deprecated") || !strings.Contains(got[1], "failed") {
			t.Errorf("%s: want a remark and a failure, got:\n%s", name, log.String())
		}
	}
}

func TestNothingIsSentBeforeRetryAfter(t *testing.T) {
	for name, export := range signals {
		for minutes, wantRetry := range map[int]bool{3: false, 4: true} {
			requests := script(t, busyFor150Seconds)
			synctest.Test(t, func(t *testing.T) { export(t, config(t.Output()), minutes) })
			if hasRetried := requests.Load() > 1; hasRetried != wantRetry {
				t.Errorf("%s: %d requests in %d minutes", name, requests.Load(), minutes)
			}
		}
	}
}

func TestGRPCRetryInfoIsADelay(t *testing.T) {
	info := &errdetails.RetryInfo{RetryDelay: durationpb.New(time.Minute)}
	busy, _ := status.New(codes.Unavailable, "busy").WithDetails(info)
	if got := requestedDelay(fmt.Errorf("export: %w", busy.Err())); got != time.Minute {
		t.Errorf("got %v", got)
	}
}

func TestBusyCollectorDelaysOnlyItsOwnSpans(t *testing.T) {
	requests := script(t, busyFor150Seconds)
	t.Setenv("OTEL_TRACES_EXPORTER", "otlp,console")
	synctest.Test(t, func(t *testing.T) {
		console := new(recordingExporter)
		tracer := NewTracer(config(t.Output()))
		tracer.exporters[1].SpanExporter = console
		tracer.Open("n")
		defer tracer.Close()

		tracer.StartRoot(SpanRebalance, time.Time{}, true).End()
		synctest.Sleep(6 * time.Second)
		if len(console.spans) != 1 {
			t.Error("the span has not reached the console")
		}
		time.Sleep(150 * time.Second)
		if requests.Load() != 2 {
			t.Errorf("want the span to be sent again, got %d requests", requests.Load())
		}
	})
}
