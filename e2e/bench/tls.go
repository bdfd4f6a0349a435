package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const tlsMB = 128 // per transfer; short transfers expose all hops to the same machine load

// tlsFiles is a broker's TLS listener, and the files that are needed to use it.
type tlsFiles struct {
	addr                  string
	cert, key, properties string
}

// addTLSListener adds a TLS listener with a self-signed certificate to a broker's configuration.
func addTLSListener(config *lab.KafkaConfig) (f tlsFiles, err error) {
	if config.SecurePort, err = loopback.Reserve(1); err != nil {
		return f, err
	}
	file := func(name string) string { return filepath.Join(config.Dir, name) }
	f = tlsFiles{cert: file("tls.crt"), key: file("tls.key"), properties: file("tls.properties")}
	f.addr = fmt.Sprintf("localhost:%d", config.SecurePort)
	if _, err := lab.Run(nil, "openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes",
		"-subj", "/CN=localhost", "-keyout", f.key, "-out", f.cert); err != nil {
		return f, err
	}
	if _, err := lab.Run(nil, "openssl", "pkcs12", "-export", "-in", f.cert, "-inkey", f.key,
		"-passout", "pass:changeit", "-out", file("tls.p12")); err != nil {
		return f, err
	}
	config.Props["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SSL"
	config.Props["ssl.keystore.type"] = "PKCS12"
	config.Props["ssl.keystore.location"] = file("tls.p12")
	config.Props["ssl.keystore.password"] = "changeit"
	config.Props["log.segment.delete.delay.ms"] = "0"
	return f, os.WriteFile(f.properties, []byte("security.protocol=SSL\nssl.ca.location="+f.cert+"\n"), 0o600)
}

// hop is a process between the client and the broker, and its results.
type hop struct {
	name string
	*lab.Process
	addr string
	opts []kgo.Opt

	cost, speed [2][]float64 // ms of CPU per MB and MB/s of each round, for produce and consume
	latencies   []time.Duration
}

// tls measures the CPU cost of produce and consume and the latency of small requests, with and without TLS. It compares
// the sidecar with a minimal relay, and with the build named by -against. They take turns in each round.
func (b *bench) tls() error {
	hops, err := b.startHops()
	for _, h := range hops {
		defer h.Kill()
	}
	if err != nil {
		return err
	}
	if err := b.createTopic("bulk", 1); err != nil {
		return err
	}
	if _, err := produceMB(b.kafka.Addrs(), "bulk", tlsMB); err != nil {
		return err
	}
	for round := range rounds + 1 {
		for i, h := range hops {
			if err := b.transfer(h, fmt.Sprintf("bulk-%d-%d", round, i)); err != nil {
				return fmt.Errorf("%s: %w", h.name, err)
			}
			if round == 0 { // discard the warm-up round
				h.cost, h.speed = [2][]float64{}, [2][]float64{}
			}
		}
	}
	if err := b.smallRequests(hops); err != nil {
		return err
	}
	fmt.Printf("%-32s %25s %25s  %s\n", "", "produce", "consume", "100-byte produce, p50 and p99")
	for _, h := range hops {
		fmt.Printf("%-32s", h.name)
		for i := range h.cost {
			fmt.Printf("    %5.2f ms/MB %5.0f MB/s", median(h.cost[i]), median(h.speed[i]))
		}
		fmt.Printf("  %d µs, %d µs\n",
			quantile(h.latencies, 0.5).Microseconds(), quantile(h.latencies, 0.99).Microseconds())
	}
	return nil
}

// startHops returns the hops that it has started, also on error.
func (b *bench) startHops() (hops []*hop, err error) {
	relay := &hop{name: "TLS upstream, minimal relay"}
	relay.Process, relay.addr, err = startRelay("-relay", b.secured.addr, "-relay-tls")
	if err != nil {
		return nil, err
	}
	hops = append(hops, relay)
	relay.opts = []kgo.Opt{kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, relay.addr) // the relay does not rewrite Metadata
	})}
	upstreamTLS := []string{"--upstream-config", b.secured.properties}
	for _, c := range []struct {
		name, upstream string
		other          bool
		args           []string
		opts           []kgo.Opt
	}{
		{name: "TLS upstream", upstream: b.secured.addr, args: upstreamTLS},
		{name: "TLS upstream, other build", upstream: b.secured.addr, args: upstreamTLS, other: true},
		{name: "TLS on both sides", upstream: b.secured.addr,
			args: slices.Concat(upstreamTLS, []string{"--listen-cert", b.secured.cert, "--listen-key", b.secured.key}),
			opts: []kgo.Opt{kgo.DialTLSConfig(&tls.Config{InsecureSkipVerify: true})}}, // the benchmark's own sidecar
		{name: "plain text", upstream: b.kafka.Addrs()},
		{name: "plain text, other build", upstream: b.kafka.Addrs(), other: true},
	} {
		if c.other && b.other == "" {
			continue
		}
		s := &lab.Sidecar{Upstream: c.upstream, Args: c.args}
		if c.other {
			s.Command = func(cmd *exec.Cmd) { cmd.Path = b.other }
		}
		if s.Dir, err = lab.TempDir("tls"); err != nil {
			return hops, err
		}
		if err := s.Start(); err != nil {
			return hops, err
		}
		hops = append(hops, &hop{name: c.name, Process: s.Process, addr: s.Addr(), opts: c.opts})
		if err := s.Ready(); err != nil {
			return hops, err
		}
	}
	return hops, nil
}

// transfer produces to a temporary topic and consumes the topic "bulk" through h.
func (b *bench) transfer(h *hop, topic string) error {
	if err := b.createTopic(topic, 1); err != nil {
		return err
	}
	for i, run := range []func() (int64, error){
		func() (int64, error) { return produceMB(h.addr, topic, tlsMB, h.opts...) },
		func() (int64, error) { return consumeMB(h.addr, "bulk", tlsMB, h.opts...) },
	} {
		speed, cost, err := measureTransfer(h.Process, run)
		if err != nil {
			return err
		}
		h.speed[i], h.cost[i] = append(h.speed[i], speed), append(h.cost[i], cost)
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Addrs()))
	if err != nil {
		return err
	}
	defer cl.Close()
	_, err = kadm.NewClient(cl).DeleteTopic(context.Background(), topic)
	return err
}

func (b *bench) smallRequests(hops []*hop) error {
	var clients [][]kgo.Opt
	for _, h := range hops {
		clients = append(clients, append([]kgo.Opt{kgo.SeedBrokers(h.addr)}, h.opts...))
	}
	latencies, err := b.produceLatencies(clients...)
	for i := range latencies {
		hops[i].latencies = latencies[i]
	}
	return err
}
