package groups_test

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kgo"
)

// commitEnd commits the offset 10 in partitions of t.
func commitEnd(ctx context.Context, consumer *kgo.Client, partitions ...int32) error {
	var records []*kgo.Record
	for _, partition := range partitions {
		records = append(records, &kgo.Record{Topic: "t", Partition: partition, Offset: 9, LeaderEpoch: -1})
	}
	return consumer.CommitRecords(ctx, records...)
}

// lengthen adds 1,000 records to partitions of t.
func (g *liveGroup) lengthen(partitions ...int32) {
	g.t.Helper()
	var records []*kgo.Record
	for _, partition := range partitions {
		for range 1000 {
			records = append(records, &kgo.Record{Topic: "t", Partition: partition})
		}
	}
	producer := cmdtest.Client(g.t, g.upstream, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := producer.ProduceSync(g.t.Context(), records...).FirstErr(); err != nil {
		g.t.Fatal(err)
	}
}

// runPrinted runs the first printed seek that matches a pattern.
func (g *liveGroup) runPrinted(out, pattern string) {
	g.t.Helper()
	command := regexp.MustCompile(`offset-sidecar groups (seek ` + pattern + `.*)`).FindStringSubmatch(out)
	if command == nil {
		g.t.Fatalf("the output has no seek with %q", pattern)
	}
	g.expect(command[1], exit.OK)
}

func TestPauseStoresOldestOffsetOfShortLog(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0) })

		g.expect("pause g --topic t:0,1,2", exit.OK, "no offset in t-1, t-2", "20 records")
		g.expectOffsets("g,t,0,10")

		out := g.expect("pause g --topic t:0,1,2 --execute", exit.OK, "Stored the oldest offset in t-1, t-2")
		cmdtest.AssertLacks(t, out, "will skip")
		g.expectOffsets("g,t,0,10 g,t,1,0 g,t,2,0")

		g.runPrinted(out, "--topic t:1,2 --to 10 ")
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10")
	})
}

func TestPauseWarnsOfLongLogWithoutOffset(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		commitOne := func(ctx context.Context, consumer *kgo.Client, revoked map[string][]int32) {
			if len(revoked["t"]) > 0 {
				_ = commitEnd(ctx, consumer, 2)
			}
		}
		g := startLiveGroup(t, kgo.DisableAutoCommit(), kgo.OnPartitionsRevoked(commitOne))
		wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0, 1) })
		g.lengthen(2, 3)

		g.expect("pause g", exit.OK, "warning: .*no offset in t-2, t-3.*will skip", "--topic t:2,3 --to 0 ")

		// The consumer commits in t-2 as it revokes it.
		out := g.expect("pause g --execute", exit.OK, "warning: .*no offset in t-3.*will skip", "--topic t:3 --to 0 ")
		cmdtest.AssertLacks(t, out, "t:2")
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10")

		g.expect("pause g", exit.OK, "warning: .*no offset in t-3.*will skip")
		g.expect("resume g", exit.OK, "warning: .*no offset in t-3.*will skip")
		wait.For(t, "describe warns", func() bool {
			_, described, _ := call(t, g.env, "groups", "describe", "g")
			return strings.Contains(described, "no offset in t-3")
		})

		g.consumer.LeaveGroup()
		g.expect("resume g", exit.OK, "warning: .*no offset in t-3.*will skip")

		g.runPrinted(out, "--topic t:3 --to 1010 ")
		cmdtest.AssertLacks(t, g.expect("resume g", exit.OK), "will skip")
		cmdtest.AssertLacks(t, g.expect("describe g", exit.OK), "will skip")
	})
}

// Such a group may never commit, and would then replay its topic at every start.
func TestPauseStoresNothingInGroupWithoutOffsets(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		moment()
		g.expect("pause g --execute", exit.OK, "will skip", "has never committed", "--topic t:0,1,2,3 --to 10 ")
		g.expectOffsets("")

		g.runPrinted(g.expect("resume g", exit.OK), "--topic t:0,1,2,3 --to ")
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10 g,t,3,10")
	})
}
