package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	caughtUpAt = 50
	// settleTime is longer than a deferred commit waits after its consumer has fetched that far.
	settleTime = 90 * time.Second
)

// caughtUpGroup is one member, behind a sidecar that is not active, that has read and committed a topic without new records.
type caughtUpGroup struct {
	*consumerGroup
	pod *sidecartest.Pod
}

func startCaughtUpGroup(
	t *testing.T, cluster *sidecartest.Cluster, protocol groupProtocol, options ...kgo.Opt,
) *caughtUpGroup {
	g := &caughtUpGroup{newConsumerGroup(t, cluster, protocol), cluster.Except(cluster.Active())[0]}
	producer := cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var records []*kgo.Record
	for i := range int32(groupPartitions * caughtUpAt) {
		records = append(records, &kgo.Record{Topic: g.name, Partition: i % groupPartitions})
	}
	if err := producer.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}

	g.joinAll([]*sidecartest.Pod{g.pod}, append(options, kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	g.read(groupPartitions * caughtUpAt)
	g.commitAll(caughtUpAt)
	return g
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

		time.Sleep(settleTime)
		g.expectOffsets(allAt(caughtUpAt))
		g.awaitOffsetsInKafka(allAt(caughtUpAt))
	})
}
