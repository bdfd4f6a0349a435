package proxy_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// benchPair starts an active sidecar with an in-memory log and a sidecar that forwards to it, and returns their
// bootstrap addresses. Both use tracer, which may be nil.
func benchPair(b *testing.B, tracer *tracing.Tracer) (active, forwarding string) {
	b.Helper()
	node, err := replicate.Open(replicate.Config{RaftTimeout: 500 * time.Millisecond, Tracer: tracer})
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = node.Close() })
	coord := coordinator.New(
		coordinator.Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second, Tracer: tracer},
		node,
		anyTopic{},
		discard,
		nil,
	)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = coord.Run(ctx) })
	b.Cleanup(func() {
		cancel()
		running.Wait()
	})
	wait.For(b, "the coordinator is active", func() bool { return coord.Status().Active })
	c := &cluster{t: b}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = ln.Close() })
	one := &sidecar{id: "a", coord: coord, ln: ln, peers: &fakePeers{}}
	conf := config("127.0.0.1:1")
	conf.Tracer = tracer
	one.testProxy = start(b, conf, func(x *testProxy) { x.coordinator = coord })
	c.all = []*sidecar{one}
	go one.acceptPeers()
	peers := &fakePeers{cluster: c, own: "b", changed: make(chan struct{}), term: coord.Status().Term, node: "a"}
	two := start(b, conf, func(x *testProxy) { x.peers, x.echo = peers, newEcho(false) })
	return one.Addr().String(), two.Addr().String()
}

func commitLoop(b *testing.B, addr string, partition int32, more func() bool, took *[]time.Duration) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		b.Error(err)
		return
	}
	defer conn.Close()
	request := kmsg.NewRequestFormatter().AppendRequest(nil, commitOf(partition, 5), 1)
	reply := make([]byte, 256)
	for more() {
		begin := time.Now()
		if _, err := conn.Write(request); err != nil {
			b.Error(err)
			return
		}
		if _, err := io.ReadFull(conn, reply[:4]); err != nil {
			b.Error(err)
			return
		}
		n := binary.BigEndian.Uint32(reply)
		if _, err := io.ReadFull(conn, reply[:n]); err != nil || binary.BigEndian.Uint32(reply) != 1 {
			b.Error("unexpected response", err)
			return
		}
		*took = append(*took, time.Since(begin))
	}
}

// BenchmarkCommit measures OffsetCommit on the active sidecar and through a forwarding one, sequentially and on 64
// connections. The CPU time covers the clients and both sidecars.
func BenchmarkCommit(b *testing.B) {
	active, forwarding := benchPair(b, nil)
	for _, way := range []struct{ name, addr string }{{"active", active}, {"forwarded", forwarding}} {
		for _, connections := range []int{1, 64} {
			b.Run(way.name+"/"+itoa(connections), func(b *testing.B) { benchmarkCommit(b, way.addr, connections) })
		}
	}
}

// BenchmarkTracedCommit measures the cost of tracing commits on 64 connections: off, at 1%, and at the maximum rate.
func BenchmarkTracedCommit(b *testing.B) {
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	b.Cleanup(collector.Close)
	b.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.URL)
	b.Setenv("OTEL_TRACES_SAMPLER", "traceidratio")
	for _, ratio := range []string{"0", "0.01", "1"} {
		var tracer *tracing.Tracer
		if ratio != "0" {
			b.Setenv("OTEL_TRACES_SAMPLER_ARG", ratio)
			tracer = tracing.NewTracer(tracing.TracerConfig{APIName: kmsg.NameForKey, Logger: discard})
			tracer.Open("a")
			b.Cleanup(tracer.Close)
		}
		active, forwarding := benchPair(b, tracer)
		b.Run(ratio+"/active", func(b *testing.B) { benchmarkCommit(b, active, 64) })
		b.Run(ratio+"/forwarded", func(b *testing.B) { benchmarkCommit(b, forwarding, 64) })
	}
}

func benchmarkCommit(b *testing.B, addr string, connections int) {
	b.ReportAllocs()
	var left atomic.Int64
	left.Store(int64(b.N))
	times := make([][]time.Duration, connections)
	var all sync.WaitGroup
	b.ResetTimer()
	used, begin := cpu(), time.Now()
	for i := range connections {
		all.Go(func() {
			commitLoop(b, addr, int32(i), func() bool { return left.Add(-1) >= 0 }, &times[i])
		})
	}
	all.Wait()
	b.ReportMetric(float64(b.N)/time.Since(begin).Seconds(), "commits/s")
	b.ReportMetric(float64((cpu()-used).Nanoseconds())/float64(b.N)/1e3, "cpu-µs/op")
	took := slices.Sorted(slices.Values(slices.Concat(times...)))
	b.ReportMetric(float64(took[len(took)/2].Nanoseconds())/1e3, "p50-µs")
	b.ReportMetric(float64(took[len(took)*99/100].Nanoseconds())/1e3, "p99-µs")
}
