package proxy

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// A peer that is disconnected in the middle of a batch gets no more responses. Its requests were executed, so their
// spans must still be exported.
func TestSpansOfUnwrittenResponsesAreEnded(t *testing.T) {
	exported := make(chan []byte, 10)
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		exported <- body
	}))
	defer collector.Close()
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	t.Setenv("OTEL_BSP_SCHEDULE_DELAY", "1")
	tracer := tracing.NewTracer(tracing.TracerConfig{
		Logger: slog.New(slog.DiscardHandler), APIName: func(int16) string { return "" }, ErrorName: func(int16) string { return "" },
	})
	tracer.Open("n")
	conn, peer := net.Pipe()
	_ = peer.Close()
	c := &peerConn{proxy: new(Proxy), conn: conn, wake: make(chan struct{}, 1), done: make(chan struct{})}
	c.responses = []peerResponse{{message: make([]byte, peerFlushBytes)}}
	for range 3 {
		span := tracer.Request(8, nil, false, true)
		span.Detail("unwritten")
		c.responses = append(c.responses, peerResponse{stream: new(peerStream), span: span})
	}
	c.proxy.running.Add(1)
	c.write()
	defer tracer.Close()
	for ended := 0; ended < 3; {
		select {
		case body := <-exported:
			ended += bytes.Count(body, []byte("unwritten"))
		case <-time.After(wait.Timeout):
			t.Fatalf("%d of 3 spans have ended", ended)
		}
	}
}
