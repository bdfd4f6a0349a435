package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	backfillWorkers = 16
	backlogTimeout  = 20 * time.Minute
	// recordsPerKey gives the backlog 1,000 keys.
	recordsPerKey = 200
)

// backlogSizes has the number of records in each partition.
var backlogSizes = []int64{160_000, 20_000, 20_000}

// keyOf returns the key of a record in the backlog. A partition's keys take turns.
func keyOf(partition, offset int64) string {
	return fmt.Sprintf("customer-%d-%d", partition, offset%(backlogSizes[partition]/recordsPerKey))
}

// keyState is what an application knows of a key, if it stores the record that it has processed last.
type keyState struct {
	newest   int64 // the highest offset
	stored   int64 // an offset
	storedAt int64 // in Unix microseconds
}

// incident is a group of one librdkafka member per partition that is far behind, while new records keep arriving.
type incident struct {
	name      string
	app       []string
	processes []*lab.Process
	cancel    context.CancelFunc

	mu       sync.Mutex
	seen     map[[2]int64]bool   // the backlog's processed records, by partition and offset
	reads    int                 // of those
	firstNew map[int64]time.Time // by partition
	keys     map[string]keyState
}

// backlog measures how long Kafka alone takes to get through an incident.
func (b *bench) backlog() error {
	in := &incident{name: "backlog"}
	defer in.stop()
	if err := in.start(b, b.kafka.Addrs()); err != nil {
		return err
	}

	began := time.Now()
	reached, err := in.awaitNewRecords()
	if err != nil {
		return err
	}
	row("new records read, and backlog done", fmt.Sprintf("%.1f s", reached.Sub(began).Seconds()), "", "")
	printLoad()
	return in.checkComplete()
}

// printLoad prints the machine's load averages, on Linux. They include the benchmark's own processes.
func printLoad() {
	content, _ := os.ReadFile("/proc/loadavg")
	if fields := strings.Fields(string(content)); len(fields) >= 2 {
		row("load average of 1 and 5 minutes", "", "", fields[0]+", "+fields[1])
	}
}

// backfill measures the same with a live seek and workers, with default settings and --any-order.
func (b *bench) backfill() error {
	in := &incident{name: "backfill"}
	defer in.stop()
	binary, buildErr := lab.Binary()
	dir, dirErr := lab.TempDir("backfill")
	if err := errors.Join(buildErr, dirErr, in.start(b, b.sidecar.Addr())); err != nil {
		return err
	}

	began := time.Now()
	file := filepath.Join(dir, "gap.json")
	_, err := lab.Run(nil, binary, "groups", "seek", in.name, "--all-topics", "--to", "latest", "--live", "--save", file,
		"--bootstrap", b.sidecar.Addr(), "--execute")
	if err != nil {
		return err
	}
	launcher, peak, err := finishBackfill(binary, in.backfillArgs(b, file, "--any-order"))
	if err != nil {
		return err
	}
	return in.report(launcher, began, time.Now(), peak)
}

// backfillByKey stops the group's members, splits their backlog by key, and starts them again.
func (b *bench) backfillByKey() error { return b.runByKey("backfill-by-key") }

// backfillTrusted is the same without watching the copies.
func (b *bench) backfillTrusted() error { return b.runByKey("backfill-trusted", "--trust-commits") }

func (b *bench) runByKey(name string, flags ...string) error {
	in := &incident{name: name}
	defer in.stop()
	binary, buildErr := lab.Binary()
	if err := errors.Join(buildErr, in.start(b, b.kafka.Addrs())); err != nil {
		return err
	}

	began := time.Now()
	if err := in.stopMembers(); err != nil {
		return err
	}
	launcher, peak, err := finishBackfill(binary, in.backfillArgs(b, append(flags, "--group", name, "--by-key")...))
	if err != nil {
		return err
	}
	done := time.Now()
	if err := in.startMembers(b.kafka.Addrs()); err != nil {
		return err
	}
	return in.report(launcher, began, done, peak)
}

func (in *incident) backfillArgs(b *bench, own ...string) []string {
	always := []string{"--upstream", b.kafka.Addrs(), "--workers", strconv.Itoa(backfillWorkers), "--force", "--execute"}
	return slices.Concat([]string{"backfill"}, own, always, []string{"--"}, in.app)
}

// report prints the result of a backfill that has succeeded, and checks it.
func (in *incident) report(launcher *lab.Process, began, done time.Time, peak float64) error {
	reached, err := in.awaitNewRecords()
	if err != nil {
		return err
	}
	for _, line := range launcher.Lines() {
		_, output, _ := strings.Cut(line, "] ")
		in.note(output, false)
	}

	row("new records read", "", fmt.Sprintf("%.1f s", reached.Sub(began).Seconds()), "")
	row("backlog done, with the final waits", "", fmt.Sprintf("%.1f s", done.Sub(began).Seconds()), "")
	row("records of the backlog that were repeated", "", fmt.Sprint(in.repeats()), "")
	row("keys that end with a stale value", "", fmt.Sprint(in.staleKeys()), "")
	row("peak RSS of a worker's sidecar", "", fmt.Sprintf("%.1f MB", peak), "")
	printLoad()
	return in.checkComplete()
}

// workerPeakMB waits for a launcher to exit, and returns the peak resident set size of its largest worker.
func workerPeakMB(launcher *lab.Process) (peak float64) {
	var mu sync.Mutex
	var watchers sync.WaitGroup
	launcher.Follow(func(line string) {
		var pid int
		if _, err := fmt.Sscanf(line, "Part %d is running in worker %d (pid %d,", new(int), new(int), &pid); err != nil {
			return
		}
		watchers.Go(func() {
			for mb, err := peakMB(pid); err == nil; mb, err = peakMB(pid) {
				mu.Lock()
				peak = max(peak, mb)
				mu.Unlock()
				time.Sleep(200 * time.Millisecond)
			}
		})
	})
	watchers.Wait()
	return peak
}

// start writes the backlog, and returns once the members, which connect to addr, have begun to read it.
func (in *incident) start(b *bench, addr string) error {
	ctx, cancel := context.WithCancel(context.Background())
	in.cancel = cancel
	in.seen = map[[2]int64]bool{}
	in.firstNew = map[int64]time.Time{}
	in.keys = map[string]keyState{}
	paths, err := lab.Setup()
	if err := errors.Join(err, b.createTopic(in.name, int32(len(backlogSizes))), in.produce(ctx, b)); err != nil {
		return err
	}

	in.app = []string{filepath.Join(paths.Cache, "python/bin/python"),
		filepath.Join(paths.Root, "e2e/clients/python/backfill.py"), "closes", in.name, in.name}
	return in.startMembers(addr)
}

// stopMembers returns once the members have committed and left.
func (in *incident) stopMembers() error {
	for _, member := range in.processes {
		if err := member.Signal(syscall.SIGTERM); err != nil {
			return err
		}
	}
	for _, member := range in.processes {
		if _, err := member.Wait(); err != nil {
			return err
		}
	}
	in.processes = nil
	return nil
}

// startMembers returns once each member has read a record.
func (in *incident) startMembers(addr string) error {
	for range backlogSizes {
		member, err := lab.StartProcess("member", []string{"KAFKA_BOOTSTRAP_SERVERS=" + addr}, in.app[0], in.app[1:]...)
		if err != nil {
			return err
		}
		in.processes = append(in.processes, member)
		go member.Follow(func(line string) { in.note(line, true) })
	}
	for _, member := range in.processes {
		if _, err := member.WaitLine(0, func(line string) bool { return strings.HasPrefix(line, "read ") }); err != nil {
			return err
		}
	}
	return nil
}

// produce writes the backlog and commits its start. It then adds ten records a second to each partition, until ctx ends.
func (in *incident) produce(ctx context.Context, b *bench) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Addrs()), kgo.DefaultProduceTopic(in.name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, client.Close)

	value := make([]byte, 200)
	var results kgo.FirstErrPromise
	var starts kadm.Offsets
	for partition, size := range backlogSizes {
		starts.AddOffset(in.name, int32(partition), 0, -1)
		for offset := range size {
			key := []byte(keyOf(int64(partition), offset))
			client.Produce(ctx, &kgo.Record{Partition: int32(partition), Key: key, Value: value}, results.Promise())
		}
	}
	go func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			for partition := range backlogSizes {
				client.Produce(ctx, &kgo.Record{Partition: int32(partition), Value: value}, nil)
			}
		}
	}()
	return errors.Join(results.Err(),
		wait.Until(func() error { return kadm.NewClient(client).CommitAllOffsets(ctx, in.name, starts) }))
}

// note records a line of output of a member or a copy, if it is that of a processed record.
func (in *incident) note(line string, isMember bool) {
	var micros, partition, offset int64
	if _, err := fmt.Sscanf(line, "read %d %d %d", &micros, &partition, &offset); err != nil {
		return
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	if offset < backlogSizes[partition] {
		in.seen[[2]int64{partition, offset}] = true
		in.reads++
		in.store(keyOf(partition, offset), offset, micros)
	} else if isMember && in.firstNew[partition].IsZero() {
		in.firstNew[partition] = time.UnixMicro(micros)
	}
}

func (in *incident) repeats() int {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.reads - len(in.seen)
}

func (in *incident) store(key string, offset, micros int64) {
	state := in.keys[key]
	state.newest = max(state.newest, offset)
	if micros >= state.storedAt {
		state.stored = offset
		state.storedAt = micros
	}
	in.keys[key] = state
}

func (in *incident) staleKeys() (count int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, state := range in.keys {
		if state.stored < state.newest {
			count++
		}
	}
	return count
}

// awaitNewRecords returns when the last partition had its first new record processed.
func (in *incident) awaitNewRecords() (time.Time, error) {
	for began := time.Now(); time.Since(began) < backlogTimeout; time.Sleep(time.Second) {
		in.mu.Lock()
		times := slices.Collect(maps.Values(in.firstNew))
		in.mu.Unlock()
		if len(times) == len(backlogSizes) {
			return slices.MaxFunc(times, time.Time.Compare), nil
		}
	}
	return time.Time{}, fmt.Errorf("the group read no new records within %v", backlogTimeout)
}

func (in *incident) checkComplete() error {
	in.mu.Lock()
	defer in.mu.Unlock()
	missing := -int64(len(in.seen))
	for _, size := range backlogSizes {
		missing += size
	}
	if missing > 0 {
		return fmt.Errorf("%d records of the backlog were never processed", missing)
	}
	return nil
}

func (in *incident) stop() {
	in.cancel()
	for _, p := range in.processes {
		p.Kill()
	}
}
