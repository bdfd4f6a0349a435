//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	liveInterval = 250 * time.Millisecond // between two records in a partition, and between two polls of the offsets
	liveBacklog  = 20_000                 // records; more than a worker reads during a test
	noLimit      = math.MaxInt64
)

// liveGroup is a group of workers that read a topic of the same name, to which records are produced continuously. Its
// checks use the records that the workers have printed. Lag monitors poll the group's offsets in the sidecars and
// upstream.
type liveGroup struct {
	name, addr string
	producer   *kgo.Client
	monitors   [2]*offsetMonitor // of the sidecars and of the upstream cluster
	feeding    sync.Mutex        // held to stop the flow of records
	skipped    map[position]bool // records that a seek may skip

	mu      sync.Mutex
	ends    [partitions]int64
	workers []*lab.Process // also those that have exited
}

// newLiveGroup starts the flow of records. addr lists the sidecars.
func newLiveGroup(t *testing.T, k *lab.Kafka, addr, name string) *liveGroup {
	t.Helper()
	g := &liveGroup{name: createTopic(t, k, name, partitions), addr: addr, skipped: map[position]bool{}}
	g.producer = newClient(t, k.Addrs(), kgo.DefaultProduceTopic(name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(2048))
	for p := range partitions {
		g.append(t, p, 10, "record")
	}
	repeat(t, func() {
		g.feeding.Lock()
		defer g.feeding.Unlock()
		for p := range partitions {
			g.append(t, p, 1, "record")
		}
	})
	g.monitors = [2]*offsetMonitor{{where: "in the sidecars"}, {where: "upstream"}}
	for i, addr := range []string{addr, k.Addrs()} {
		adm := newAdmin(t, addr) // with the client id of the franz-go workers
		repeat(t, func() { g.monitors[i].poll(t.Context(), adm, name) })
	}
	t.Cleanup(func() {
		if t.Failed() {
			g.log(t)
		}
	})
	return g
}

// repeat calls f at intervals until the test ends.
func repeat(t *testing.T, f func()) {
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			f()
			time.Sleep(liveInterval)
		}
	})
	t.Cleanup(running.Wait)
}

// append writes n records to a partition and returns the offset of the last.
func (g *liveGroup) append(t *testing.T, p, n int, value string) int64 {
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Partition: int32(p), Value: []byte(value)}
	}
	if err := g.producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil && t.Context().Err() == nil {
		t.Error(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ends[p] = max(g.ends[p], records[n-1].Offset+1)
	return records[n-1].Offset
}

func (g *liveGroup) end(p int) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ends[p]
}

// join starts a worker, which is killed when the test ends.
func (g *liveGroup) join(t *testing.T, w worker) *lab.Process {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	cmd := w.command(t, "work", g.addr, g.name, g.name, strings.Replace(w.mode, "#", fmt.Sprint(len(g.workers)), 1),
		w.commits)
	cmd.Env = slices.Concat(cmd.Environ(), w.env, []string{"E2E_STATE_DIR=" + tempDir(t, "state")})
	p, err := lab.StartCommand(w.name, cmd)
	check(t, err)
	t.Cleanup(p.Kill)
	g.workers = append(g.workers, p)
	return p
}

// start starts workers, and waits until each has read and the group has committed in every partition.
func (g *liveGroup) start(t *testing.T, workers ...worker) (started []*lab.Process) {
	t.Helper()
	for _, w := range workers {
		started = append(started, g.join(t, w))
	}
	for _, p := range started {
		waitReading(t, p)
	}
	g.waitCommitted(t)
	return started
}

// waitReading waits until a worker reads another record.
func waitReading(t *testing.T, p *lab.Process) {
	t.Helper()
	_, err := p.WaitLine(p.Mark(), func(line string) bool { return strings.HasPrefix(line, "read ") })
	check(t, err)
}

// read is a record that a worker has printed.
type read struct {
	position
	at     time.Time
	worker int
}

// reads returns the records that the workers have read from partition p since the given time, oldest read first.
func (g *liveGroup) reads(p int, since time.Time) (all []read) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, w := range g.workers {
		for _, line := range w.Lines() {
			r, micros := read{worker: i}, int64(0)
			if n, _ := fmt.Sscanf(line, "read %d %d %d", &micros, &r.partition, &r.offset); n == 3 {
				if r.at = time.UnixMicro(micros); r.partition == p && !r.at.Before(since) {
					all = append(all, r)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b read) int { return a.at.Compare(b.at) })
	return all
}

// waitRead waits until the offsets from to to-1 have been read since a time, except those that a seek has skipped.
func (g *liveGroup) waitRead(t *testing.T, p int, since time.Time, from, to int64) {
	t.Helper()
	wait.NoError(t, func() error {
		seen := map[int64]bool{}
		for _, r := range g.reads(p, since) {
			seen[r.offset] = true
		}
		for offset := from; offset < to; offset++ {
			if !seen[offset] && !g.skipped[position{p, offset}] {
				return fmt.Errorf("offset %d of partition %d was not read since %s", offset, p, clock(since))
			}
		}
		return nil
	})
}

// checkUnread checks that none of the offsets from to to-1 has been read since a time.
func (g *liveGroup) checkUnread(t *testing.T, p int, since time.Time, from, to int64) {
	t.Helper()
	for _, r := range g.reads(p, since) {
		if from <= r.offset && r.offset < to {
			t.Fatalf("worker %d read offset %d of partition %d at %s", r.worker, r.offset, p, clock(r.at))
		}
	}
}

// waitFlowing waits until each partition has been read, without gaps, to two seconds' worth of records past its current
// end.
func (g *liveGroup) waitFlowing(t *testing.T, ps ...int) {
	t.Helper()
	var ends [partitions]int64
	for _, p := range ps {
		ends[p] = g.end(p) + 8
	}
	for _, p := range ps {
		g.waitRead(t, p, time.Time{}, 0, ends[p])
	}
}

// waitCommitted waits until the group has committed the records that exist now, and returns their end offsets.
func (g *liveGroup) waitCommitted(t *testing.T) (ends [partitions]int64) {
	t.Helper()
	for p := range ends {
		ends[p] = g.end(p)
	}
	for p, end := range ends {
		g.monitors[0].waitWithin(t, p, time.Now(), end, noLimit)
	}
	return ends
}

// finish checks that no record was skipped unintentionally, and that the given workers are still running.
func (g *liveGroup) finish(t *testing.T, workers ...*lab.Process) {
	t.Helper()
	g.waitFlowing(t, 0, 1, 2, 3)
	for _, w := range workers {
		if !w.Alive() {
			t.Errorf("a worker has exited:\n%s", w.Tail(20))
		}
	}
}

// command returns a subcommand of 'groups' that changes this group.
func (g *liveGroup) command(t *testing.T, subcommand string, flags ...string) *exec.Cmd {
	t.Helper()
	binary, err := lab.Binary()
	check(t, err)
	args := []string{"groups", subcommand, g.name, "--bootstrap", g.addr, "--execute"}
	return exec.Command(binary, append(args, flags...)...)
}

// try runs a subcommand, and returns its output and exit status.
func (g *liveGroup) try(t *testing.T, subcommand string, flags ...string) (string, int) {
	t.Helper()
	return waitCommand(t, g.background(t, subcommand, flags...))
}

func (g *liveGroup) background(t *testing.T, subcommand string, flags ...string) *lab.Process {
	t.Helper()
	t.Logf("%s %s %s", clock(time.Now()), subcommand, strings.Join(flags, " "))
	p, err := lab.StartCommand(subcommand, g.command(t, subcommand, flags...))
	check(t, err)
	t.Cleanup(p.Kill)
	return p
}

func waitCommand(t *testing.T, p *lab.Process) (string, int) {
	t.Helper()
	code, err := p.Wait()
	check(t, err)
	t.Logf("%s %s exited with status %d", clock(time.Now()), p.Name, code)
	return strings.Join(p.Lines(), "\n"), code
}

// run runs a subcommand that must succeed, and returns its output.
func (g *liveGroup) run(t *testing.T, subcommand string, flags ...string) string {
	t.Helper()
	return checkSucceeds(t, g.background(t, subcommand, flags...))
}

func checkSucceeds(t *testing.T, p *lab.Process) string {
	t.Helper()
	out, code := waitCommand(t, p)
	if code != 0 {
		t.Fatalf("%s failed:\n%s", p.Name, out)
	}
	return out
}

// refused runs a subcommand that must fail with the given words.
func (g *liveGroup) refused(t *testing.T, reason, subcommand string, flags ...string) {
	t.Helper()
	out, code := g.try(t, subcommand, flags...)
	if code == 0 {
		t.Errorf("%s succeeded:\n%s", subcommand, out)
	}
	checkContains(t, out, reason)
}

// topic returns the flag that names a partition.
func (g *liveGroup) topic(p int) string { return fmt.Sprintf("--topic=%s:%d", g.name, p) }

// seekFlags returns the flags of a live seek in one partition.
func (g *liveGroup) seekFlags(p int, to any) []string {
	return []string{g.topic(p), fmt.Sprint("--to=", to), "--live"}
}

// log logs the runs of offsets that were read, the committed offsets, and the workers' other output.
func (g *liveGroup) log(t *testing.T) {
	for p := range partitions {
		var runs strings.Builder
		all := g.reads(p, time.Time{})
		for i, r := range all {
			continues := func(a, b read) bool { return b.offset == a.offset+1 && b.worker == a.worker }
			if i == 0 || !continues(all[i-1], r) {
				fmt.Fprintf(&runs, "\n  worker %d read %d at %s", r.worker, r.offset, clock(r.at))
			} else if i == len(all)-1 || !continues(r, all[i+1]) {
				fmt.Fprintf(&runs, " to %d at %s", r.offset, clock(r.at))
			}
		}
		t.Logf("partition %d ends at %d:%.3000s\n  %s\n  %s", p, g.end(p), &runs, g.monitors[0].jumps(p),
			g.monitors[1].jumps(p))
	}
	for i, w := range g.workers {
		lines := slices.DeleteFunc(w.Lines(), func(line string) bool { return strings.HasPrefix(line, "read ") })
		t.Logf("worker %d:\n%s", i, strings.Join(lines[max(0, len(lines)-12):], "\n"))
	}
}

func clock(at time.Time) string { return at.Format("15:04:05.000") }

// offsetMonitor records a group's committed offsets over time.
type offsetMonitor struct {
	where   string
	mu      sync.Mutex
	samples [partitions][]offsetSample
}

type offsetSample struct {
	asked  time.Time
	offset int64
}

func (m *offsetMonitor) poll(ctx context.Context, adm *kadm.Client, group string) {
	asked := time.Now()
	offsets, _ := adm.FetchOffsets(ctx, group) // it fails while the sidecars are down
	m.mu.Lock()
	defer m.mu.Unlock()
	for p, o := range offsets[group] {
		if o.Err == nil {
			m.samples[p] = append(m.samples[p], offsetSample{asked, o.At})
		}
	}
}

func (m *offsetMonitor) since(p int, since time.Time) []offsetSample {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(m.samples[p]), func(s offsetSample) bool { return s.asked.Before(since) })
}

// waitWithin waits for a sample, taken since the given time, in which the partition's offset is between low and high.
// It checks that all later samples are in that range too, and returns the latest offset.
func (m *offsetMonitor) waitWithin(t *testing.T, p int, since time.Time, low, high int64) int64 {
	t.Helper()
	var samples []offsetSample
	within := func(s offsetSample) bool { return low <= s.offset && s.offset <= high }
	wait.NoError(t, func() error {
		if samples = m.since(p, since); !slices.ContainsFunc(samples, within) {
			return fmt.Errorf("the offset of partition %d %s is not between %d and %d", p, m.where, low, high)
		}
		return nil
	})
	for _, s := range samples[slices.IndexFunc(samples, within):] {
		if !within(s) {
			t.Fatalf("the offset of partition %d %s was between %d and %d, and then %d at %s",
				p, m.where, low, high, s.offset, clock(s.asked))
		}
	}
	return samples[len(samples)-1].offset
}

// jumps formats the samples in which the offset decreased or grew by more than 100, and the latest sample.
func (m *offsetMonitor) jumps(p int) string {
	text, samples := "committed "+m.where+":", m.since(p, time.Time{})
	for i, s := range samples {
		before := samples[max(0, i-1)].offset
		if s.offset < before || s.offset > before+100 || i == len(samples)-1 {
			text += fmt.Sprintf(" %d to %d at %s;", before, s.offset, clock(s.asked))
		}
	}
	return text
}

// worker is a client that runs the drivers' subcommand "work". A # in its mode is replaced by a unique number.
type worker struct {
	client
	commits string
}

// allWorkers returns every client with every mode and kind of commit that it supports, by name.
func allWorkers() map[string]worker {
	python := func(library string) client {
		return client{name: library, command: pythonScript("worker.py"), env: []string{"E2E_LIBRARY=" + library}}
	}
	all := map[string]worker{
		"spring-eager-batch": {client{name: "spring", command: springDriver("SpringWorker")}, "batch"},
	}
	add := func(c client, modes ...string) {
		for _, c.mode = range modes {
			for _, commits := range []string{"auto", "batch"} {
				all[c.name+"-"+strings.Replace(c.mode, ":#", "-instance", 1)+"-"+commits] = worker{c, commits}
			}
		}
	}
	add(client{name: "java", command: javaWorker}, "eager", "cooperative", kip848, "static:#", "kip848:#")
	add(python("librdkafka"), "eager", "cooperative", kip848, "static:#")
	add(client{name: "franz-go", command: franzDriver}, "eager", "cooperative", kip848)
	add(client{name: "sarama", command: saramaDriver}, "eager", "cooperative")
	add(client{name: "kafka-go", command: kafkaGoDriver}, "eager")
	add(client{name: "kafkajs", command: jsDriver}, "eager")
	add(python("kafka-python"), "eager")
	add(python("aiokafka"), "eager")
	return all
}
