package rig

import (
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
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	liveInterval = 250 * time.Millisecond // between two records in a partition, and between two polls of the offsets
	liveBacklog  = 20_000                 // records; more than a worker reads during a test
	NoLimit      = math.MaxInt64
)

// LiveGroup is a group of workers that read a topic of the same name, to which records are produced continuously. Its
// checks use the records that the workers have printed. Lag monitors poll the group's offsets in the sidecars and
// upstream.
type LiveGroup struct {
	Name, Addr string
	producer   *kgo.Client
	Monitors   [2]*OffsetMonitor // of the sidecars and of the upstream cluster
	Feeding    sync.Mutex        // held to stop the flow of records
	skipped    map[Position]bool // records that a seek may skip

	mu      sync.Mutex
	ends    [Partitions]int64
	workers []*lab.Process // also those that have exited
}

// NewLiveGroup starts the flow of records. addr lists the sidecars.
func NewLiveGroup(t *testing.T, k *lab.Kafka, addr, name string) *LiveGroup {
	t.Helper()
	g := &LiveGroup{Name: CreateTopic(t, k, name, Partitions), Addr: addr, skipped: map[Position]bool{}}
	g.producer = NewClient(t, k.Addrs(), kgo.DefaultProduceTopic(name), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(2048))
	for p := range Partitions {
		g.Append(t, p, 10, "record")
	}
	Repeat(t, func() {
		g.Feeding.Lock()
		defer g.Feeding.Unlock()
		for p := range Partitions {
			g.Append(t, p, 1, "record")
		}
	})
	g.Monitors = [2]*OffsetMonitor{{where: "in the sidecars"}, {where: "upstream"}}
	for i, addr := range []string{addr, k.Addrs()} {
		adm := NewAdmin(t, addr) // with the client id of the franz-go workers
		Repeat(t, func() { g.Monitors[i].poll(t.Context(), adm, name) })
	}
	t.Cleanup(func() {
		if t.Failed() {
			g.log(t)
		}
	})
	return g
}

// Repeat calls f at intervals until the test ends.
func Repeat(t *testing.T, f func()) {
	var running sync.WaitGroup
	running.Go(func() {
		for t.Context().Err() == nil {
			f()
			time.Sleep(liveInterval)
		}
	})
	t.Cleanup(running.Wait)
}

// Append writes n records to a partition and returns the offset of the last.
func (g *LiveGroup) Append(t *testing.T, p, n int, value string) int64 {
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Partition: int32(p), Key: []byte("key"), Value: []byte(value)}
	}
	if err := g.producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil && t.Context().Err() == nil {
		t.Error(err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ends[p] = max(g.ends[p], records[n-1].Offset+1)
	return records[n-1].Offset
}

// End returns the end offset of a partition.
func (g *LiveGroup) End(p int) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.ends[p]
}

// Join starts a worker, which is killed when the test ends.
func (g *LiveGroup) Join(t *testing.T, w Worker) *lab.Process {
	t.Helper()
	g.mu.Lock()
	defer g.mu.Unlock()
	cmd := w.Command(t, "work", g.Addr, g.Name, g.Name, strings.Replace(w.Mode, "#", fmt.Sprint(len(g.workers)), 1),
		w.Commits)
	cmd.Env = slices.Concat(cmd.Environ(), w.Env, []string{"E2E_STATE_DIR=" + TempDir(t, "state")})
	p, err := lab.StartCommand(w.Name, cmd)
	Check(t, err)
	t.Cleanup(p.Kill)
	g.workers = append(g.workers, p)
	return p
}

// Start starts workers, and waits until each has read and the group has committed in every partition.
func (g *LiveGroup) Start(t *testing.T, workers ...Worker) (started []*lab.Process) {
	t.Helper()
	for _, w := range workers {
		started = append(started, g.Join(t, w))
	}
	for _, p := range started {
		waitReading(t, p)
	}
	g.WaitCommitted(t)
	return started
}

// waitReading waits until a worker reads another record.
func waitReading(t *testing.T, p *lab.Process) {
	t.Helper()
	_, err := p.WaitLine(p.Mark(), func(line string) bool { return strings.HasPrefix(line, "read ") })
	Check(t, err)
}

// Read is a record that a worker has printed.
type Read struct {
	Position
	At     time.Time
	Worker int
}

// Reads returns the records that the workers have read from partition p since the given time, oldest read first.
func (g *LiveGroup) Reads(p int, since time.Time) (all []Read) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, w := range g.workers {
		for _, line := range w.Lines() {
			r, micros := Read{Worker: i}, int64(0)
			if n, _ := fmt.Sscanf(line, "read %d %d %d", &micros, &r.Partition, &r.Offset); n == 3 {
				if r.At = time.UnixMicro(micros); r.Partition == p && !r.At.Before(since) {
					all = append(all, r)
				}
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Read) int { return a.At.Compare(b.At) })
	return all
}

// WaitRead waits until the offsets from to to-1 have been read since a time, except those that a seek has skipped.
func (g *LiveGroup) WaitRead(t *testing.T, p int, since time.Time, from, to int64) {
	t.Helper()
	wait.NoError(t, func() error {
		seen := map[int64]bool{}
		for _, r := range g.Reads(p, since) {
			seen[r.Offset] = true
		}
		for offset := from; offset < to; offset++ {
			if !seen[offset] && !g.skipped[Position{p, offset}] {
				return fmt.Errorf("offset %d of partition %d was not read since %s", offset, p, Clock(since))
			}
		}
		return nil
	})
}

// CheckUnread checks that none of the offsets from to to-1 has been read since a time.
func (g *LiveGroup) CheckUnread(t *testing.T, p int, since time.Time, from, to int64) {
	t.Helper()
	for _, r := range g.Reads(p, since) {
		if from <= r.Offset && r.Offset < to {
			t.Fatalf("worker %d read offset %d of partition %d at %s", r.Worker, r.Offset, p, Clock(r.At))
		}
	}
}

// WaitFlowing waits until each partition has been read, without gaps, to two seconds' worth of records past its current
// end.
func (g *LiveGroup) WaitFlowing(t *testing.T, ps ...int) {
	t.Helper()
	var ends [Partitions]int64
	for _, p := range ps {
		ends[p] = g.End(p) + 8
	}
	for _, p := range ps {
		g.WaitRead(t, p, time.Time{}, 0, ends[p])
	}
}

// WaitCommitted waits until the group has committed the records that exist now, and returns their end offsets.
func (g *LiveGroup) WaitCommitted(t *testing.T) (ends [Partitions]int64) {
	t.Helper()
	for p := range ends {
		ends[p] = g.End(p)
	}
	for p, end := range ends {
		g.Monitors[0].WaitWithin(t, p, time.Now(), end, NoLimit)
	}
	return ends
}

// Finish checks that no record was skipped unintentionally, and that the given workers are still running.
func (g *LiveGroup) Finish(t *testing.T, workers ...*lab.Process) {
	t.Helper()
	g.WaitFlowing(t, 0, 1, 2, 3)
	for _, w := range workers {
		if !w.Alive() {
			t.Errorf("a worker has exited:\n%s", w.Tail(20))
		}
	}
}

// command returns a subcommand of 'groups' that changes this group.
func (g *LiveGroup) command(t *testing.T, subcommand string, flags ...string) *exec.Cmd {
	t.Helper()
	binary, err := lab.Binary()
	Check(t, err)
	args := []string{"groups", subcommand, g.Name, "--bootstrap", g.Addr, "--execute"}
	return exec.Command(binary, append(args, flags...)...)
}

// Try runs a subcommand, and returns its output and exit status.
func (g *LiveGroup) Try(t *testing.T, subcommand string, flags ...string) (string, int) {
	t.Helper()
	return WaitCommand(t, g.Background(t, subcommand, flags...))
}

// Background starts a subcommand of 'groups' that changes this group.
func (g *LiveGroup) Background(t *testing.T, subcommand string, flags ...string) *lab.Process {
	t.Helper()
	t.Logf("%s %s %s", Clock(time.Now()), subcommand, strings.Join(flags, " "))
	p, err := lab.StartCommand(subcommand, g.command(t, subcommand, flags...))
	Check(t, err)
	t.Cleanup(func() {
		if p.Kill(); t.Failed() {
			t.Logf("last lines of %s:\n%s", subcommand, p.Tail(5))
		}
	})
	return p
}

// WaitCommand waits for a command, and returns its output and exit status.
func WaitCommand(t *testing.T, p *lab.Process) (string, int) {
	t.Helper()
	code, err := p.Wait()
	Check(t, err)
	t.Logf("%s %s exited with status %d", Clock(time.Now()), p.Name, code)
	return strings.Join(p.Lines(), "\n"), code
}

// Run runs a subcommand that must succeed, and returns its output.
func (g *LiveGroup) Run(t *testing.T, subcommand string, flags ...string) string {
	t.Helper()
	return CheckSucceeds(t, g.Background(t, subcommand, flags...))
}

// CheckSucceeds waits for a command that must succeed, and returns its output.
func CheckSucceeds(t *testing.T, p *lab.Process) string {
	t.Helper()
	out, code := WaitCommand(t, p)
	if code != 0 {
		t.Fatalf("%s failed:\n%s", p.Name, out)
	}
	return out
}

// Refused runs a subcommand that must fail with the given words.
func (g *LiveGroup) Refused(t *testing.T, reason, subcommand string, flags ...string) {
	t.Helper()
	out, code := g.Try(t, subcommand, flags...)
	if code == 0 {
		t.Errorf("%s succeeded:\n%s", subcommand, out)
	}
	CheckContains(t, out, reason)
}

// Topic returns the flag that names a partition.
func (g *LiveGroup) Topic(p int) string { return fmt.Sprintf("--topic=%s:%d", g.Name, p) }

// SeekFlags returns the flags of a live seek in one partition.
func (g *LiveGroup) SeekFlags(p int, to any) []string {
	return []string{g.Topic(p), fmt.Sprint("--to=", to), "--live"}
}

// log logs the runs of offsets that were read, the committed offsets, and the workers' other output.
func (g *LiveGroup) log(t *testing.T) {
	for p := range Partitions {
		var runs strings.Builder
		all := g.Reads(p, time.Time{})
		for i, r := range all {
			continues := func(a, b Read) bool { return b.Offset == a.Offset+1 && b.Worker == a.Worker }
			if i == 0 || !continues(all[i-1], r) {
				fmt.Fprintf(&runs, "\n  worker %d read %d at %s", r.Worker, r.Offset, Clock(r.At))
			} else if i == len(all)-1 || !continues(r, all[i+1]) {
				fmt.Fprintf(&runs, " to %d at %s", r.Offset, Clock(r.At))
			}
		}
		t.Logf("partition %d ends at %d:%.3000s\n  %s\n  %s", p, g.End(p), &runs, g.Monitors[0].jumps(p),
			g.Monitors[1].jumps(p))
	}
	for i, w := range g.workers {
		lines := slices.DeleteFunc(w.Lines(), func(line string) bool { return strings.HasPrefix(line, "read ") })
		t.Logf("worker %d:\n%s", i, strings.Join(lines[max(0, len(lines)-12):], "\n"))
	}
}

// Clock formats a time of day for the test's log.
func Clock(at time.Time) string { return at.Format("15:04:05.000") }
