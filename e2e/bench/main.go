// Command bench runs the same load against a real Kafka broker and against a sidecar in front of it, and prints the
// results. Both have their default settings, so the sidecar mirrors. Ratios come from a single run. Absolute numbers
// depend on the machine.
//
//	go run ./e2e/bench                  the default benchmarks, about six minutes
//	go run ./e2e/bench -only commit     one benchmark
//	go run ./e2e/bench -against OTHER   compare this build with another sidecar binary
//
// The default benchmarks are idle, start, latency, commit, replicated, pipeline, transactions and data. The others take
// minutes and run only with -only: rest, sizing, memory, mirrored, readers, consumers, seek, failover, tls and tuning.
// Of these, memory needs root, for control groups. With -against, tls includes the other binary.
//
// With -only, backlog measures Kafka alone on the load that backfill, backfill-by-key and backfill-trusted measure
// with workers.
// The benchmark datapath needs both root and -against. The benchmark scale runs alone, on a large fake cluster.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// bench holds the broker and the sidecar that are compared.
type bench struct {
	kafka    *lab.Kafka
	sidecar  *lab.Sidecar
	duration time.Duration // of each measurement
	other    string        // path of another build to compare with
	mode     string        // --upstream-offsets of both builds in that comparison
	secured  tlsFiles      // only for the tls benchmark
}

var parts = []struct {
	name string
	run  func(*bench) error
	long bool // runs only with -only
}{
	{"idle", (*bench).idle, false},
	{"start", (*bench).start, false},
	{"latency", (*bench).latency, false},
	{"commit", (*bench).commit, false},
	{"replicated", (*bench).replicated, false},
	{"pipeline", (*bench).pipeline, false},
	{"transactions", (*bench).transactions, false},
	{"data", (*bench).data, false},
	{"rest", (*bench).rest, true},
	{"sizing", (*bench).sizing, true},
	{"memory", (*bench).memory, true},
	{"mirrored", (*bench).mirrored, true},
	{"readers", (*bench).readers, true},
	{"consumers", (*bench).consumers, true},
	{"seek", (*bench).seek, true},
	{"backlog", (*bench).backlog, true},
	{"backfill", (*bench).backfill, true},
	{"backfill-by-key", (*bench).backfillByKey, true},
	{"backfill-trusted", (*bench).backfillTrusted, true},
	{"backfill-threads", (*bench).backfillThreads, true},
	{"backfill-resume", (*bench).backfillResume, true},
	{"backfill-rate", (*bench).backfillRate, true},
	{"backfill-memory", (*bench).backfillMemory, true},
	{"failover", (*bench).failover, true},
	{"tls", (*bench).tls, true},
	{"tuning", (*bench).tuning, true},
	{"datapath", (*bench).datapath, true},
	{"against", (*bench).against, true},
}

func main() {
	log.SetFlags(0)
	var names []string
	for _, p := range parts {
		names = append(names, p.name)
	}
	only := flag.String("only", "", "run only these benchmarks, separated by commas: "+strings.Join(names, ", ")+"; or scale")
	grow := flag.String("grow", "", "dimensions in which scale grows, separated by commas; all if empty")
	other := flag.String("against", "", "path of another sidecar binary to compare this build with")
	mode := flag.String("upstream-offsets", "mirror", "mode in which -against compares commits")
	duration := flag.Duration("time", 5*time.Second, "how long each measurement lasts")
	relay := flag.String("relay", "", "run only a minimal relay, in front of this broker")
	relayTLS := flag.Bool("relay-tls", false, "connect -relay to its broker with TLS")
	flag.Parse()
	if *relay != "" {
		log.Fatal(runRelay(*relay, *relayTLS))
	}
	if *other != "" && *only == "" {
		*only = "against"
	}
	var err error
	if *only == "scale" {
		err = scale(*grow)
	} else {
		err = run(*only, *other, *mode, *duration)
	}
	lab.Cleanup()
	if err != nil {
		log.Println("bench:", err)
		os.Exit(1)
	}
}

func run(only, other, mode string, duration time.Duration) error {
	dir, err := lab.TempDir("kafka")
	if err != nil {
		return err
	}
	config := lab.KafkaConfig{Dir: dir, Tuned: true, Heap: "1g", Defaults: true, Props: map[string]string{}}
	var secured tlsFiles
	if slices.Contains(strings.Split(only, ","), "tls") {
		if secured, err = addTLSListener(&config); err != nil {
			return err
		}
	}
	k, err := lab.StartKafka(config)
	if err != nil {
		return err
	}
	defer k.Stop()
	data, err := lab.TempDir("data")
	if err != nil {
		return err
	}
	b := &bench{kafka: k, duration: duration, other: other, mode: mode, secured: secured,
		sidecar: &lab.Sidecar{Upstream: k.Addrs(), Dir: data}}
	if err := b.sidecar.Up(); err != nil {
		return err
	}
	defer func() { b.sidecar.Kill() }()
	if only != "tls" { // it has its own columns
		row("", "Kafka", "sidecar", "result")
	}
	for _, p := range parts {
		isNamed := slices.Contains(strings.Split(only, ","), p.name)
		isDefault := only == "" && !p.long
		if !isNamed && !isDefault {
			continue
		}
		if err := p.run(b); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// row prints one line of the table.
func row(label, direct, proxied, result string) {
	fmt.Printf("%-44s %14s %14s %16s\n", label, direct, proxied, result)
}

// durationRow prints two durations and their ratio.
func durationRow(label string, left, right time.Duration) {
	ratio := fmt.Sprintf("× %.2f", right.Seconds()/left.Seconds())
	row(label, left.Round(time.Microsecond).String(), right.Round(time.Microsecond).String(), ratio)
}

// medianRow prints the medians of two series and their ratio.
func medianRow(label, unit string, left, right []float64) {
	ratio := ""
	if median(left) > 0 {
		ratio = fmt.Sprintf("× %.2f", median(right)/median(left))
	}
	row(label, fmt.Sprintf("%.0f%s", median(left), unit), fmt.Sprintf("%.0f%s", median(right), unit), ratio)
}

func quantile(all []time.Duration, q float64) time.Duration {
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[min(int(q*float64(len(all))), len(all)-1)]
}

func median(all []float64) float64 {
	slices.Sort(all)
	return all[len(all)/2]
}

// idle measures the resident memory of an idle sidecar.
func (b *bench) idle() error {
	time.Sleep(b.duration)
	mb, err := residentMB(b.sidecar.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("RSS, idle", "", fmt.Sprintf("%.1f MB", mb), "")
	return nil
}

// start measures the time from process start to the "ready" log line, with an empty store.
func (b *bench) start() error {
	var all []time.Duration
	for range 20 {
		dir, err := lab.TempDir("start")
		if err != nil {
			return err
		}
		s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir}
		if s.Port, err = loopback.Reserve(8); err != nil {
			return err
		}
		start := time.Now()
		if err := s.Up(); err != nil {
			return err
		}
		all = append(all, time.Since(start))
		s.Kill()
	}
	row("ready with an empty store, worst of 20 starts", "", quantile(all, 1).Round(time.Millisecond).String(),
		"p50 "+quantile(all, 0.5).Round(time.Millisecond).String())
	return nil
}

func mbs(bytes int64, d time.Duration) float64 { return float64(bytes) / 1e6 / d.Seconds() }

func percent(x float64) string { return strings.TrimSpace(fmt.Sprintf("%.1f %%", 100*x)) }

// timeUntil measures the time from start until done returns nil, to within 20 ms. wait.Until is too coarse for that.
func timeUntil(start time.Time, done func() error) (time.Duration, error) {
	for ; ; time.Sleep(20 * time.Millisecond) {
		if err := done(); err == nil || time.Since(start) > wait.Timeout {
			return time.Since(start), err
		}
	}
}
