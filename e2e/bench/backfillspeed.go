package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// filledTopic is a topic, and a group of the same name that has to process all of it.
type filledTopic struct {
	bench  *bench
	name   string
	ranges rangefile.Ranges
}

// fillTopic writes some records of one size to each partition.
func (b *bench) fillTopic(name string, partitions int32, count int64, size int, opts ...kgo.Opt) (*filledTopic, error) {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(b.kafka.Addrs()), kgo.DefaultProduceTopic(name),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
	if err := errors.Join(err, b.createTopic(name, partitions)); err != nil {
		return nil, err
	}
	defer client.Close()

	topic := &filledTopic{bench: b, name: name}
	value := make([]byte, size)
	var results kgo.FirstErrPromise
	for partition := range partitions {
		topic.ranges = append(topic.ranges, rangefile.Range{Topic: name, Partition: partition, Stop: count})
		for range count {
			client.Produce(context.Background(), &kgo.Record{Partition: partition, Value: value}, results.Promise())
		}
	}
	return topic, results.Err()
}

// command returns the arguments of a backfill of a new range file. more has flags, "--" and the application.
func (t *filledTopic) command(more ...string) ([]string, error) {
	dir, err := lab.TempDir("backfill")
	if err != nil {
		return nil, err
	}
	path := filepath.Join(dir, "gap.json")
	args := []string{"backfill", path, "--upstream", t.bench.kafka.Addrs(), "--force", "--execute"}
	return append(args, more...), rangefile.Write(path, rangefile.File{Group: t.name, Ranges: t.ranges})
}

// commitStarts puts the group at the start of its ranges, as a backfill by key needs it.
func (t *filledTopic) commitStarts() error {
	client, err := kgo.NewClient(kgo.SeedBrokers(t.bench.kafka.Addrs()))
	if err != nil {
		return err
	}
	defer client.Close()

	var starts kadm.Offsets
	for _, r := range t.ranges {
		starts.AddOffset(r.Topic, r.Partition, r.Start, -1)
	}
	return wait.Until(func() error { return kadm.NewClient(client).CommitAllOffsets(context.Background(), t.name, starts) })
}

// finishBackfill runs a backfill to its end, and returns its process and the peak RSS of its workers.
func finishBackfill(binary string, args []string) (launcher *lab.Process, peakMB float64, err error) {
	if launcher, err = lab.StartProcess("backfill", nil, binary, args...); err != nil {
		return nil, 0, err
	}
	peakMB = workerPeakMB(launcher)
	if code, err := launcher.Wait(); code != 0 {
		return nil, 0, fmt.Errorf("exit code %d (%v):\n%s", code, err, launcher.Tail(20))
	}
	return launcher, peakMB, nil
}

// readTimes returns when a backfill's applications have processed each record, in order.
func readTimes(launcher *lab.Process) (times []time.Time) {
	for _, line := range launcher.Lines() {
		var micros int64
		_, rest, _ := strings.Cut(line, "read ")
		if _, err := fmt.Sscan(rest, &micros); err == nil {
			times = append(times, time.UnixMicro(micros))
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	return times
}

// threadedApp returns "--" and the command of an application with four consumer threads.
func (t *filledTopic) threadedApp(paths lab.Paths) []string {
	return []string{"--", filepath.Join(paths.Cache, "python/bin/python"),
		filepath.Join(paths.Root, "e2e/clients/python/backfill_threads.py"), t.name, t.name}
}

// backfillThreads measures how much faster four workers are than one, for an application with four threads.
func (b *bench) backfillThreads() error {
	binary, buildErr := lab.Binary()
	paths, setupErr := lab.Setup()
	topic, err := b.fillTopic("threads", 8, 1000, 200)
	if err := errors.Join(buildErr, setupErr, err); err != nil {
		return err
	}

	for _, workers := range []string{"1", "4"} {
		args, err := topic.command(append([]string{"--final-wait=0s", "--workers", workers}, topic.threadedApp(paths)...)...)
		if err != nil {
			return err
		}
		launcher, _, err := finishBackfill(binary, args)
		if err != nil {
			return err
		}
		times := readTimes(launcher)
		row("first to last record, --workers "+workers, "", fmt.Sprintf("%.1f s", times[len(times)-1].Sub(times[0]).Seconds()), "")
	}
	return nil
}

// backfillResume measures how much is repeated after Ctrl-C halfway, with default settings.
func (b *bench) backfillResume() error {
	binary, buildErr := lab.Binary()
	paths, setupErr := lab.Setup()
	topic, err := b.fillTopic("resume", 8, 8000, 200)
	if err := errors.Join(buildErr, setupErr, err); err != nil {
		return err
	}
	args, err := topic.command(topic.threadedApp(paths)...)
	if err != nil {
		return err
	}

	total := int(topic.ranges.Count())
	first, err := lab.StartProcess("backfill", nil, binary, args...)
	if err != nil {
		return err
	}
	for first.Alive() && len(readTimes(first)) < total/2 {
		time.Sleep(time.Second)
	}
	if err := first.Signal(syscall.SIGINT); err != nil {
		return err
	}
	_, _ = first.Wait()
	second, _, err := finishBackfill(binary, args)
	if err != nil {
		return err
	}

	before := readTimes(first)
	repeated := len(before) + len(readTimes(second)) - total
	perRecord := before[len(before)-1].Sub(before[0]) / time.Duration(len(before))
	row("repeated after Ctrl-C halfway", "", fmt.Sprint(repeated, " records"),
		fmt.Sprintf("%.0f s of work", (time.Duration(repeated)*perRecord).Seconds()))
	return nil
}

// backfillRate measures the rate of kcat in a worker, also with the binary in -against.
func (b *bench) backfillRate() error {
	const count = 3_000_000
	binary, buildErr := lab.Binary()
	topic, err := b.fillTopic("rate", 1, count, 100, kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err := errors.Join(buildErr, err); err != nil {
		return err
	}

	// The last records wait in kcat's buffer, and for a commit. Its queue must not fill, or it rests for a second.
	const timed = count * 9 / 10
	script := fmt.Sprintf(`kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G rate -q -f '%%o\n' -X queued.min.messages=10000000 `+
		`-X queued.max.messages.kbytes=1000000 rate | { now() { echo read $(($(date +%%s%%N) / 1000)); }; `+
		`read -r _; now; head -n %d >/dev/null; now; cat >/dev/null; }`, timed)

	rates := map[string][]float64{}
	for _, program := range slices.Repeat([]string{b.other, binary}, 3) {
		if program == "" {
			continue
		}
		flags := []string{"--final-wait=0s"}
		if program == binary {
			// SIGTERM can end the pipe's reader first.
			flags = append(flags, "--accept-any-exit")
		}
		args, err := topic.command(append(flags, "--", "sh", "-c", script)...)
		if err != nil {
			return err
		}
		launcher, _, err := finishBackfill(program, args)
		if err != nil {
			return err
		}
		times := readTimes(launcher)
		rates[program] = append(rates[program], timed/times[1].Sub(times[0]).Seconds())
	}

	if b.other == "" {
		row("kcat in a worker, records", "", fmt.Sprintf("%.0f/s", median(rates[binary])), "")
		return nil
	}
	medianRow("kcat in a worker: -against, this build", "/s", rates[b.other], rates[binary])
	return nil
}

// backfillMemory measures a worker whose range ends in a compressed batch, just below and far above the size that it
// decodes. By key, all records of a batch just below that size go to one part.
func (b *bench) backfillMemory() error {
	binary, err := lab.Binary()
	if err != nil {
		return err
	}
	for _, run := range []struct {
		mib   int64
		flags []string
	}{{15, nil}, {200, []string{"--any-order"}}, {31, []string{"--by-key"}}} {
		mib := run.mib
		name := fmt.Sprint("expands", mib)
		topic, err := b.fillTopic(name, 1, mib*32, 32<<10, kgo.ProducerBatchCompression(kgo.ZstdCompression()),
			kgo.ProducerBatchMaxBytes(256<<20), kgo.BrokerMaxWriteBytes(512<<20), kgo.ProducerLinger(5*time.Second))
		if err != nil {
			return err
		}
		topic.ranges[0].Stop -= 5
		if err := topic.commitStarts(); err != nil {
			return err
		}

		args, err := topic.command(append(run.flags, "--final-wait=0s", "--", "sh", "-c",
			`exec kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G "$0" -q -f '' -X receive.message.max.bytes=1000000000 "$0"`, name)...)
		if err != nil {
			return err
		}
		_, peak, err := finishBackfill(binary, args)
		if err != nil {
			return err
		}
		row(fmt.Sprintf("peak RSS of a worker, batch of %d MiB", mib), "", fmt.Sprintf("%.1f MB", peak), "")
	}
	return nil
}
