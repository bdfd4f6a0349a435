package proxy_test

import (
	"context"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

func TestSlowLookupDoesNotFailADial(t *testing.T) {
	withFakeClock(t, func(t *testing.T, n testNet) {
		const lookupTime = 5 * time.Second
		n.newBroker(t, 1, echoBody)
		c := n.config("broker.test:9001")
		resolver := dns.Resolver{Connect: c.Dial, Lookup: func(context.Context, string) ([]string, error) {
			time.Sleep(lookupTime)
			return []string{"127.0.0.1"}, nil
		}}
		c.Dial = resolver.Dial
		s := start(t, c)

		began := time.Now()
		client := n.dial(t, c.Listen)
		client.sendBytes(frame(1, 4, 1, make([]byte, 30)))
		client.receive()
		failed := s.metrics.Value(tracing.UpstreamDialsFailed)
		if took := time.Since(began); took != lookupTime || failed > 0 {
			t.Errorf("the response took %v and %d failed dials, want %v and none", took, failed, lookupTime)
		}
	})
}
