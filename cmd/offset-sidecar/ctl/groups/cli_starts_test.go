package groups_test

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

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

// hideBeginnings restarts the sidecar, which then does not know where the consumer began.
func (g *liveGroup) hideBeginnings() {
	g.t.Helper()
	g.restartSidecar()
	time.Sleep(10 * time.Second)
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

func TestPlanShowsTheStartsThatThePauseStores(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0) })

		g.expect("pause g --topic t:0,1", exit.OK, "no offset in 3 partitions", "t-1 at 0, t-2 at 0.* t-3 at 0")
		g.expectOffsets("g,t,0,10")

		out := g.expect("pause g --topic t:0,1 --execute -o json", exit.OK,
			`(?s)"stored_offsets": \[[^]]*"partition": 3,\s*"from": -1,\s*"to": 0,\s*"state": "changed"`)
		cmdtest.AssertLacks(t, out, "do not resume", "never committed")
		g.expectOffsets("g,t,0,10 g,t,1,0 g,t,2,0 g,t,3,0")
	})
}

func TestCommandsNameThePartitionsWhoseBeginningIsUnknown(t *testing.T) {
	t.Parallel()
	const named = "no offset in t-2, t-3, and gets none, because the sidecars have not seen where the consumer began"
	for command, effect := range map[string]string{
		"pause g --topic t:0":              "Paused t-0",
		"seek g --topic t:0 --to 8 --live": "1 of 1 partition followed",
	} {
		t.Run(strings.Fields(command)[0], func(t *testing.T) {
			t.Parallel()
			memnet.Test(t, func(t *testing.T) {
				g := startLiveGroup(t, kgo.DisableAutoCommit())
				wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0, 1) })
				g.hideBeginnings()

				g.expect(command, exit.OK, "warning: the group has "+named)
				out := g.expect(command+" --execute -o json", exit.Partial, effect, "may have skipped records: the group has "+named,
					`(?s)"may_skip": \[[^]]*"partition": 2[^]]*"partition": 3`)
				g.runPrinted(out, "--topic t:2,3 --to 10 --live --execute")
			})
		})
	}
}

func TestThrottleKeepsPrefetchedRecordsIfABeginningIsUnknown(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0, 1, 2) })
		g.hideBeginnings()

		g.expect("throttle g --rate 5 --execute", exit.Partial, "Limited group g", "does not slow what the consumers have prefetched",
			"no offset in t-3")
		g.expect("throttle g --rate 50 --execute", exit.OK)
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10")
	})
}

func TestResumeLeavesPartitionWithUnknownBeginningPaused(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		commitOne := func(ctx context.Context, consumer *kgo.Client, revoked map[string][]int32) {
			if len(revoked["t"]) > 0 {
				_ = commitEnd(ctx, consumer, 2)
			}
		}
		g := startLiveGroup(t, kgo.DisableAutoCommit(), kgo.OnPartitionsRevoked(commitOne))
		wait.NoError(t, func() error { return commitEnd(t.Context(), g.consumer, 0, 1) })
		g.hideBeginnings()

		g.expect("pause g", exit.OK, "warning: .*do not resume t-2, t-3", "--topic t:2,3 --to earliest ")

		// The consumer commits in t-2 as it revokes it.
		out := g.expect("pause g --execute", exit.OK, "warning: .*do not resume t-3", "--topic t:3 --to earliest ",
			"may still be processing")
		cmdtest.AssertLacks(t, out, "t:2")
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10")

		g.expect("pause g", exit.OK, "warning: .*do not resume t-3")
		g.expect("resume g", exit.Partial, "do not resume t-3")
		g.awaitReport("describe", "do not resume t-3")

		g.expect("resume g --execute", exit.Partial, "except in t-3", "--topic t:3 --to 20", "--topic t:3 --to earliest")
		g.awaitReport("describe", "until it has an offset")
		g.awaitReport("explain", "except in t-3")

		g.consumer.LeaveGroup()
		out = g.expect("resume g --execute", exit.Partial, "do not resume t-3")
		g.runPrinted(out, "--topic t:3 --to 20")
		g.expectOffsets("g,t,0,10 g,t,1,10 g,t,2,10 g,t,3,10")
		g.awaitReport("resume", "Not paused")
	})
}

// Such a group may never commit, and would then replay its topic at every start.
func TestPauseStoresNothingInGroupWithoutOffsets(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startLiveGroup(t, kgo.DisableAutoCommit())
		moment()
		g.expect("pause g --execute", exit.OK, "do not resume", "has never committed a record", "--topic t:0,1,2,3 --to 10 ")
		out := g.expect("resume g --execute", exit.Partial, "except in topic t")
		g.expectOffsets("")

		g.runPrinted(out, "--topic t --to earliest")
		g.awaitReads([4]int{20, 20, 20, 20})
	})
}

// awaitReport waits until the output of a subcommand has a text.
func (g *liveGroup) awaitReport(subcommand, text string) {
	g.t.Helper()
	wait.For(g.t, subcommand+" prints "+text, func() bool {
		_, printed, _ := call(g.t, g.env, "groups", subcommand, "g")
		return strings.Contains(printed, text)
	})
}
