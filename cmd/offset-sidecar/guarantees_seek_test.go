package main

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

const caughtUpAt = 50

// caughtUpGroup is one member, behind a sidecar that is not active, that has read and committed a topic without new records.
type caughtUpGroup struct {
	*consumerGroup
	pod *sidecartest.Pod
}

func startCaughtUpGroup(
	t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol, options ...kgo.Opt,
) *caughtUpGroup {
	g := &caughtUpGroup{newConsumerGroup(t, cluster, protocol), cluster.Except(cluster.Active())[0]}
	g.produce(caughtUpAt)
	g.joinAll([]*sidecartest.Pod{g.pod}, append(options, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	g.read(groupPartitions * caughtUpAt)
	g.commitAll(caughtUpAt)
	return g
}

// produce appends so many records to each partition.
func (g *caughtUpGroup) produce(count int32) {
	var records []*kgo.Record
	for i := range groupPartitions * count {
		records = append(records, &kgo.Record{Topic: g.name, Partition: i % groupPartitions})
	}
	producer := g.cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.ProduceSync(g.t.Context(), records...).FirstErr(); err != nil {
		g.t.Fatal(err)
	}
}

// expectShownLag checks the lag of each partition in 'groups describe'.
func (g *caughtUpGroup) expectShownLag(want int64) {
	g.t.Helper()
	var described group.Description
	out := g.pod.Output("groups", "describe", g.name, "--output", "json")
	if err := json.Unmarshal([]byte(out), &described); err != nil || len(described.Offsets) != groupPartitions {
		g.t.Fatalf("want %d offsets, got %v:\n%s", groupPartitions, err, out)
	}
	for _, o := range described.Offsets {
		if o.Lag == nil || *o.Lag != want {
			g.t.Fatalf("want a lag of %d in each partition:\n%s", want, out)
		}
	}
}

// read makes the member poll exactly so many records.
func (g *caughtUpGroup) read(want int) {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), time.Minute)
	defer cancel()
	got := 0
	for got < want && ctx.Err() == nil {
		got += g.members[g.pod].PollFetches(ctx).NumRecords()
	}
	if got != want {
		g.t.Fatalf("the member has read %d records, want %d", got, want)
	}
}

// startSeek starts a live seek in all partitions, and waits until the member has them again.
func (g *caughtUpGroup) startSeek(to string) *sidecartest.Invocation {
	seek := g.pod.Command("groups", "seek", g.name, "--all-topics", "--to", to, "--live", "--execute")
	time.Sleep(3 * heartbeatTime)
	g.awaitBalance()
	return seek
}

func expectSeekResult(t *testing.T, seek *sidecartest.Invocation, wantCode int, want string) {
	t.Helper()
	code := seek.Wait(t)
	if out := seek.Stdout.String() + seek.Stderr.String(); code != wantCode || !strings.Contains(out, want) {
		t.Fatalf("got exit code %d, want %d and %q:\n%s", code, wantCode, want, out)
	}
}

func TestShortRewindIsConfirmedAndEndsWithoutLag(t *testing.T) {
	forEachProtocol(t, func(t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol) {
		g := startCaughtUpGroup(t, cluster, protocol)
		seek := g.startSeek("-2")
		g.read(groupPartitions * 2)
		g.commitAll(caughtUpAt)
		expectSeekResult(t, seek, exit.OK, "6 of 6 partitions followed")

		time.Sleep(time.Minute)
		if out := g.pod.Output("groups", "explain", g.name); !strings.Contains(out, "committed at 50 but stored at 48") {
			t.Errorf("explain does not say why the stored offset lags:\n%s", out)
		}
		g.expectShownLag(0)

		// A record that is produced after the seek shows that the commits are true.
		g.produce(1)
		g.read(groupPartitions)
		g.commitAll(caughtUpAt + 1)
		g.expectOffsets(allAt(caughtUpAt + 1))
		g.awaitOffsetsInKafka(allAt(caughtUpAt + 1))
	})
}
