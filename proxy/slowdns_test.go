package proxy_test

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/dns"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

func TestSlowLookupDoesNotFailADial(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const lookupTime = 5 * time.Second
		host, port, _ := net.SplitHostPort(newBroker(t, 1, echoBody).addr())
		c := bubbleConfig("broker.test:" + port)
		resolver := dns.Resolver{Connect: memnet.Local(t).DialContext, Lookup: func(context.Context, string) ([]string, error) {
			time.Sleep(lookupTime)
			return []string{host}, nil
		}}
		c.Dial = resolver.Dial
		s := start(t, c)

		began := time.Now()
		client := dial(t, c.Listen)
		client.sendBytes(frame(1, 4, 1, make([]byte, 30)))
		client.receive()
		failed := s.metrics.Value(tracing.UpstreamDialsFailed)
		if took := time.Since(began); took != lookupTime || failed > 0 {
			t.Errorf("the response took %v and %d failed dials, want %v and none", took, failed, lookupTime)
		}
	})
}
