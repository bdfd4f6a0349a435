//go:build !race || full

package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/tier"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// largeGroup has a member in each pod, which commits after every poll.
type largeGroup struct {
	t          *testing.T
	cluster    *sidecartest.Cluster
	topics     []string
	partitions int
	read       atomic.Int64
	stop       func()
}

const (
	largeGroupName          = "large"
	partitionsPerLargeTopic = 100
)

// startLargeGroup starts a group at the end of its topics, and so without offsets.
func startLargeGroup(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol, partitions int) *largeGroup {
	g := &largeGroup{t: t, cluster: cluster, partitions: partitions}
	for i := range partitions / partitionsPerLargeTopic {
		// With names this long, even the smaller sample needs a compressed record.
		g.topics = append(g.topics, fmt.Sprintf("%sevents-%03d", strings.Repeat("department.", 20), i))
		if err := cluster.Kafka.CreateTopic(g.topics[i], partitionsPerLargeTopic, nil); err != nil {
			t.Fatal(err)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	var members sync.WaitGroup
	for _, pod := range cluster.Pods {
		client := pod.Client(slices.Concat(protocol.options, []kgo.Opt{
			kgo.ConsumerGroup(largeGroupName), kgo.ConsumeTopics(g.topics...), kgo.ClientID(pod.Name),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		})...)
		members.Go(func() { g.consume(ctx, client) })
	}
	g.stop = func() { cancel(); members.Wait() }
	t.Cleanup(g.stop)
	time.Sleep(4 * heartbeatTime)
	return g
}

func (g *largeGroup) consume(ctx context.Context, client *kgo.Client) {
	defer client.CloseAllowingRebalance()
	for ctx.Err() == nil {
		g.read.Add(int64(client.PollFetches(ctx).NumRecords()))
		_ = client.CommitUncommittedOffsets(ctx) // the test checks the offsets
		client.AllowRebalance()
	}
}

// produce adds a record to every partition.
func (g *largeGroup) produce() {
	g.t.Helper()
	var records []*kgo.Record
	for _, topic := range g.topics {
		for partition := range int32(partitionsPerLargeTopic) {
			records = append(records, &kgo.Record{Topic: topic, Partition: partition})
		}
	}
	producer := g.cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ManualFlushing(),
		kgo.MaxBufferedRecords(len(records)))
	for _, record := range records {
		producer.Produce(g.t.Context(), record, func(_ *kgo.Record, err error) {
			if err != nil {
				g.t.Error(err)
			}
		})
	}
	if err := producer.Flush(g.t.Context()); err != nil {
		g.t.Fatal(err)
	}
}

// awaitReads waits until the members have read n records per partition since the last call.
func (g *largeGroup) awaitReads(n int) {
	g.t.Helper()
	want := int64(n * g.partitions)
	wait.For(g.t, "the records are read", func() bool { return g.read.Load() >= want })
	if got := g.read.Swap(0); got != want {
		g.t.Fatalf("the members have read %d records, want %d", got, want)
	}
}

// expectOffsets checks that a group has one offset in all partitions, in Kafka.
func (g *largeGroup) expectOffsets(id string, want int64) {
	g.t.Helper()
	time.Sleep(2 * heartbeatTime)
	fetched, err := kadm.NewClient(g.cluster.KafkaClient()).FetchOffsets(g.t.Context(), id)
	matching := 0
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.At == want {
			matching++
		}
	})
	if matching != g.partitions {
		g.t.Fatalf("%s has offset %d in %d of %d partitions (%v)", id, want, matching, g.partitions, err)
	}
}

// run runs a command, which must succeed, in a pod whose sidecar forwards it.
func (g *largeGroup) run(args ...string) string {
	g.t.Helper()
	return g.cluster.Except(g.cluster.Active())[0].Output(args...)
}

func (g *largeGroup) expectLines(out string, atLeast int) {
	g.t.Helper()
	if lines := strings.Count(out, "\n"); lines < atLeast {
		g.t.Fatalf("the output has %d lines, want %d or more:\n%.2000s", lines, atLeast, out)
	}
}

func TestEveryCommandWorksOnALargeGroup(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		const id = largeGroupName
		g := startLargeGroup(t, cluster, protocol, tier.Size(2000, 2000, 10_000))
		all := fmt.Sprintf("%d of %d partitions followed", g.partitions, g.partitions)

		// The pause has to store where each partition starts.
		g.run("groups", "pause", id, "--execute")
		g.produce()
		g.expectOffsets(id, 0)
		g.awaitReads(0)
		g.run("groups", "resume", id, "--execute")
		g.awaitReads(1)

		time.Sleep(heartbeatTime)
		atOne := time.Now().Format(time.RFC3339)
		time.Sleep(heartbeatTime)
		g.produce()
		g.awaitReads(1)
		g.expectOffsets(id, 2)
		beforeSeek := time.Now().Format(time.RFC3339)
		time.Sleep(time.Second)

		if out := g.run("groups", "seek", id, "--all-topics", "--to", "earliest", "--live", "--execute"); !strings.Contains(out, all) {
			t.Fatalf("want %q at the end of:\n%s", all, out[max(0, len(out)-2000):])
		}
		g.awaitReads(2)

		// The next active sidecar has the whole seek, and the progress of its replay.
		cluster.FailOver()
		g.expectOffsets(id, 2)
		g.produce()
		g.awaitReads(1)
		time.Sleep(heartbeatTime)
		g.expectOffsets(id, 3)

		g.run("groups", "undo", id, "--to", beforeSeek, "--live", "--execute")
		g.awaitReads(1)
		g.produce()
		g.awaitReads(1)
		time.Sleep(heartbeatTime)

		g.expectLines(g.run("groups", "describe", id), g.partitions)
		g.expectLines(g.run("groups", "history", id, "-o", "csv"), 3*g.partitions)
		g.run("groups", "history", id, "--events")
		ofRunning := cluster.Pods[0].Command("groups", "range", id, "--release", "pod-*", "--wait", "0s")
		if code := ofRunning.Wait(t); code != exit.Partial {
			t.Errorf("the range of a running release has exited with %d:\n%.2000s", code, ofRunning.Stderr.String())
		}
		g.expectLines(ofRunning.Stdout.String(), g.partitions)
		g.expectLines(g.run("groups", "undo", id, "--release", "pod-*", "--live"), g.partitions)
		g.run("groups", "throttle", id, "--rate", "100000", "--execute")
		g.run("groups", "throttle", id, "--rate", "off", "--execute")
		g.run("groups", "explain", id)
		g.run("groups", "list")
		g.run("groups", "range", id, "--processed", "--from", atOne, "--to", time.Now().Format(time.RFC3339))
		g.run("groups", "range", id, "--written", "--from", atOne, "--to", time.Now().Format(time.RFC3339))
		g.run("doctor")

		file := filepath.Join(t.TempDir(), "offsets.csv")
		g.run("groups", "export", "--group", id, "--output", file)
		exported, _ := os.ReadFile(file)
		g.expectLines(string(exported), g.partitions)
		g.run("groups", "clone", id, "copy", "--execute")
		g.expectOffsets("copy", 4)

		g.stop()
		g.run("groups", "seek", id, "--all-topics", "--to", "1", "--execute")
		g.expectOffsets(id, 1)
		g.run("groups", "delete", id, "--execute")
		g.run("groups", "import", file, "--execute")
		g.expectOffsets(id, 4)
		g.run("handover", id, "--execute")
		g.run("adopt", id, "--execute")
	})
}
