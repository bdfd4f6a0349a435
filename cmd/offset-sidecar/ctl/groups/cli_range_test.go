package groups_test

import (
	"context"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// expectRange runs 'groups range g', and checks its file as expectRangeFile does.
func (g *liveGroup) expectRange(args string, wantCode int, want string, patterns ...string) {
	g.t.Helper()
	i := g.start("range g " + args)
	g.expectExit(i, args, wantCode, patterns...)
	expectRangeFile(g.t, cmdtest.File(g.t, "gap.json", i.Stdout.String()), want)
}

// commitEach commits the offsets in turn in t-0, and returns a time after the last.
func (g *liveGroup) commitEach(addr string, offsets ...int64) string {
	for _, offset := range offsets {
		g.expect("seek g --topic t:0 --execute --bootstrap "+addr+" --to "+strconv.FormatInt(offset, 10), exit.OK)
	}
	return moment()
}

// produceAged writes a record to a partition of t for each age, in minutes.
func produceAged(t *testing.T, addr string, partition int32, ages ...time.Duration) {
	t.Helper()
	client := cmdtest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, age := range ages {
		record := &kgo.Record{Topic: "t", Partition: partition, Timestamp: time.Now().Add(-age * time.Minute)}
		if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

func TestWrittenRangeHasLateRecordsAndUncommittedPartitions(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		produceAged(t, broker, 0, 90, 50, 40, 10, 10, 10, 10, 45, 5)
		produceAged(t, broker, 1, 50)
		produceAged(t, broker, 2, 90, 5)
		g := &liveGroup{t: t}
		g.commitEach(broker, 0)

		args := "--written --from 60m --bootstrap " + broker
		g.expectRange(args+" --to 30m", exit.OK, "t-0:1-8 t-1:0-1", "8 records in 2 partitions")
		g.expectRange(args+" --topic t:2", exit.OK, "t-2:1-2")
		g.expectRange(args+" --topic t:3", exit.OK, "", "no ranges")
		g.expect("range g --topic tt "+args, exit.Failed, "topic tt does not exist")
		g.expect("range nobody "+args, exit.Failed, "nobody")
		g.expect("range g --to 2h "+args, exit.Usage, "must be before --to")
		g.expect("range g --processed "+args, exit.Usage, "either --processed")
	})
}

func TestProcessedRangeCoversRewindsAndEndsWithWhatWasWritten(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		g := &liveGroup{t: t}
		between := func(from, to string) string {
			return "--processed --topic t:0 --bootstrap " + sidecar + " --from " + from + " --to " + to
		}

		beforeFirst := moment()
		at3 := g.commitEach(sidecar, 2, 3)
		at5 := g.commitEach(sidecar, 4, 5)
		rewound := g.commitEach(sidecar, 5, 6, 7, 1, 2)
		at10 := g.commitEach(sidecar, 3, 8, 10)
		produceAged(t, upstream, 0, -10, -10)
		g.commitEach(sidecar, 12)

		g.expectRange(between(at3, at5), exit.OK, "t-0:3-10")
		g.expectRange(between(at5, rewound), exit.OK, "t-0:1-10")
		g.expectRange(between(beforeFirst, at3), exit.OK, "t-0:0-10", "starts with the oldest record")
		g.expect("range g "+between("1h", beforeFirst), exit.Failed, "earliest time", "--written")

		// The next commit has only records that were written after the window.
		g.expectRange(between(rewound, at10), exit.OK, "t-0:2-10")

		expired := kadm.Offsets{}
		expired.AddOffset("t", 0, 5, -1)
		if _, err := kadm.NewClient(cmdtest.Client(t, upstream)).DeleteRecords(t.Context(), expired); err != nil {
			t.Fatal(err)
		}
		g.expectRange(between(at3, at5), exit.Partial, "t-0:5-10", "deleted offsets 3 to 4")
		g.expectRange("--written --topic t:0 --from 1h --bootstrap "+sidecar, exit.Partial, "t-0:5-10", "Kafka has deleted")
	})
}

func TestProcessedRangeRefusesAGapInTheWindow(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startIdleGroup(t)
		from := g.commitEach(g.sidecar, 7)
		g.commitEach(g.sidecar, 8)
		g.migrate("handover")
		g.commitEach(g.upstream, 1, 9)
		g.migrate("adopt")
		g.commitEach(g.sidecar, 10)

		out := g.expect("range g --processed --from "+from, exit.Failed, "t-0: no history covers the whole window")
		if strings.Contains(out, `"ranges"`) {
			t.Error("a file was printed")
		}
	})
}

// produceTimed writes a record a second to t-0, up to now. odd may give any of them another timestamp.
func produceTimed(t *testing.T, addr string, count int, odd func(offset int) (time.Time, bool)) (timeOf func(int) string) {
	t.Helper()
	epoch := time.Now().Add(-time.Duration(count) * time.Second)
	at := func(offset int) time.Time { return epoch.Add(time.Duration(offset) * time.Second) }

	var records []*kgo.Record
	for offset := range count {
		r := &kgo.Record{Topic: "t", Timestamp: at(offset)}
		if other, isOdd := odd(offset); isOdd {
			r.Timestamp = other
		}
		records = append(records, r)
	}
	produceAll(t, addr, records)
	return func(offset int) string { return at(offset).Format(time.RFC3339Nano) }
}

func TestWrittenRangeWithOddTimestamps(t *testing.T) {
	t.Parallel()
	const tooEarly, notFound = "t-0: the range starts too early, at offset 7", "t-0: the range extends to the end of the log"
	for name, test := range map[string]struct {
		count, from int
		// odd is the offset of a record with another age, or the negative distance between many.
		odd     int
		oddAge  time.Duration
		want    string
		warning string
	}{
		"retried records":             {20_000, 3000, -200, 48 * time.Hour, "t-0:3001-3061", ""},
		"future timestamp":            {20_000, 9000, 7, -time.Hour, "t-0:9000-9061", ""},
		"early timestamp in window":   {20_000, 9000, 7, 10_970 * time.Second, "t-0:7-9061", tooEarly},
		"future timestamp far before": {110_000, 105_000, 7, -time.Hour, "t-0:100007-110000", notFound},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
			timeOf := produceTimed(t, broker, test.count, func(offset int) (time.Time, bool) {
				return time.Now().Add(-test.oddAge), offset == test.odd || (test.odd < 0 && offset%test.odd == 0)
			})

			g := &liveGroup{t: t}
			args := "--written --topic t:0 --bootstrap " + broker + " --from " + timeOf(test.from) + " --to " + timeOf(test.from+60)
			g.expectRange(args, exit.OK, test.want, test.warning)
			if test.warning == "" {
				cmdtest.AssertLacks(t, g.expect("range g "+args, exit.OK), "warning")
			}
		})
	}
}

func TestWrittenRangeIsFoundAfterABurstFromTheFuture(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		timeOf := produceTimed(t, broker, 5000, func(offset int) (time.Time, bool) {
			return time.Now().Add(time.Hour), offset >= 100 && offset < 1000
		})
		args := "--written --topic t:0 --bootstrap " + broker + " --from " + timeOf(3000) + " --to " + timeOf(3060)
		(&liveGroup{t: t}).expectRange(args, exit.OK, "t-0:3000-3061")
	})
}

func TestProcessedRangeCountsWhatWasWrittenButNotCommitted(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		_, sidecar := startUnmirrored(t)
		g := &liveGroup{t: t}
		args := "--processed --topic t:0 --bootstrap " + sidecar + " --from " + g.commitEach(sidecar, 2)

		behind := g.commitEach(sidecar, 3)
		time.Sleep(time.Minute)
		g.commitEach(sidecar, 4)
		g.expectRange(args+" --to "+behind, exit.OK, "t-0:2-4", "it lacks 6 records in 1 partition", "when its consumers start")

		caughtUp := g.commitEach(sidecar, 10)
		cmdtest.AssertLacks(t, g.expect("range g "+args+" --to "+caughtUp, exit.OK), "not committed")
	})
}

func TestProcessedRangeOfARunningPoolIsIncompleteUntilItCommits(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		g := startCommittingGroup(t)
		g.expect("pause g --execute", exit.OK)
		g.expect("seek g --topic t:0 --to 2 --live --execute", exit.OK)
		args := "--processed --topic t:0 --from " + moment()
		produceAged(t, g.upstream, 0, 0, 0, 0)
		args += " --to " + moment()
		g.expect("seek g --topic t:0 --to 3 --live --execute", exit.OK)
		g.expectRange(args, exit.Partial, "t-0:2-3", "it lacks 10 records in 1 partition", "worker pool")

		g.expect("seek g --topic t:0 --to 13 --live --execute", exit.OK)
		g.expectRange(args, exit.OK, "t-0:2-13")
	})
}

func TestWrittenRangeOfABusyPartitionHasTheMinutesThatWereNotSearched(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		broker := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()[0]
		epoch := time.Now().Add(-time.Hour)
		produceTimed(t, broker, 160_000, func(offset int) (time.Time, bool) {
			return epoch.Add(time.Duration(offset) * 2 * time.Millisecond), true
		})
		args := "--written --topic t:0 --from 2h --to " + epoch.Add(time.Second).Format(time.RFC3339Nano)
		(&liveGroup{t: t}).expectRange(args+" --bootstrap "+broker, exit.OK, "t-0:0-150501", "five minutes after the window")
	})
}

func TestProcessedRangeUpToNowWaitsForTheCommitsOfAHealthyGroup(t *testing.T) {
	t.Parallel()
	for name, minutesLate := range map[string]time.Duration{"true timestamps": 0, "late timestamps": 2} {
		memnet.Run(t, name, func(t *testing.T) {
			g := startLiveGroup(t, kgo.AutoCommitInterval(5*time.Second))
			producer := cmdtest.Client(t, g.upstream, kgo.RecordPartitioner(kgo.ManualPartitioner()))
			ctx, stop := context.WithCancel(t.Context())
			var producing sync.WaitGroup
			defer producing.Wait()
			defer stop()
			producing.Go(func() {
				for ctx.Err() == nil {
					producer.ProduceSync(ctx, &kgo.Record{Topic: "t", Timestamp: time.Now().Add(-minutesLate * time.Minute)})
					time.Sleep(100 * time.Millisecond)
				}
			})

			time.Sleep(22 * time.Second)
			g.expect("range g --processed --topic t:0 --from 10s", exit.OK, "waiting for the group's next commit")
		})
	}
}
