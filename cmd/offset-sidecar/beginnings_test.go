package main

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// These tests are about where a consumer began in a partition without an offset.

var fromEarliest = kgo.ConsumeResetOffset(kgo.NewOffset().AtStart())

// inQuietPod runs test with a cluster of one pod, and a group that has a topic but no member yet.
func inQuietPod(t *testing.T, test func(*testing.T, *sidecartest.Pod, quietGroup)) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		cluster := program.StartCluster(t, 1)
		test(t, cluster.Pods[0], quietGroup{
			consumerGroup: newConsumerGroup(t, cluster, classicProtocol),
			producer:      cluster.KafkaClient(kgo.RecordPartitioner(kgo.ManualPartitioner())),
		})
	})
}

// start starts a member, and waits until it has begun to read.
func (g quietGroup) start(pod *sidecartest.Pod, options ...kgo.Opt) {
	g.joinAll([]*sidecartest.Pod{pod}, options...)
}

// commitAt makes the member in a pod commit an offset in one partition.
func (g quietGroup) commitAt(pod *sidecartest.Pod, partition int32, offset int64) {
	g.t.Helper()
	last := &kgo.Record{Topic: g.name, Partition: partition, Offset: offset - 1, LeaderEpoch: -1}
	if err := g.members[pod].CommitRecords(g.t.Context(), last); err != nil {
		g.t.Fatal(err)
	}
}

// startCommitted is start for a member that then commits a record in committedPartition.
func (g quietGroup) startCommitted(pod *sidecartest.Pod, options ...kgo.Opt) {
	g.t.Helper()
	g.start(pod, options...)
	g.produce(groupOffsets{committedPartition: 1})
	g.commitAt(pod, committedPartition, 1)
}

// run runs a subcommand of 'groups', checks its exit code, and returns its stdout and stderr.
func (g quietGroup) run(pod *sidecartest.Pod, wantCode int, subcommand string, flags ...string) (stdout, stderr string) {
	g.t.Helper()
	command := pod.Command(append([]string{"groups", subcommand, g.name}, flags...)...)
	code := command.Wait(g.t)
	stdout, stderr = command.Stdout.String(), command.Stderr.String()
	if code != wantCode {
		g.t.Fatalf("%s %s has exited with %d, want %d:\n%s%s", subcommand, flags, code, wantCode, stdout, stderr)
	}
	return stdout, stderr
}

// pauseOne pauses committedPartition, which makes the whole group rebalance.
func (g quietGroup) pauseOne(pod *sidecartest.Pod, wantCode int) (output string) {
	g.t.Helper()
	stdout, stderr := g.run(pod, wantCode, "pause", "--topic", g.selection(committedPartition), "--execute")
	return stdout + stderr
}

// reportLag asks for the group's offsets and the ends of its logs, as some applications do with their consumer.
func (g quietGroup) reportLag(pod *sidecartest.Pod) {
	g.t.Helper()
	// Only a request that names the partitions is told which have no offset.
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Group = g.name
	req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: g.name, Partitions: g.partitionsOf(pod)}}
	if _, err := req.RequestWith(g.t.Context(), g.members[pod]); err != nil {
		g.t.Fatal(err)
	}
	if _, err := kadm.NewClient(g.members[pod]).ListEndOffsets(g.t.Context(), g.name); err != nil {
		g.t.Fatal(err)
	}
}

// drain polls the member in a pod for a while, and returns how many records it has got.
func (g quietGroup) drain(pod *sidecartest.Pod, period time.Duration) (records int) {
	ctx, cancel := context.WithTimeout(g.t.Context(), period)
	defer cancel()
	for ctx.Err() == nil {
		records += len(g.members[pod].PollFetches(ctx).Records())
	}
	return records
}

// The other partitions get their first new record while the members have given them up.
func TestCommandsSkipNothingInPartitionsThatTheyDoNotName(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string][]string{"pause": nil, "seek": {"--to", "latest", "--live"}} {
		runOnCluster(t, name, func(t *testing.T, cluster *sidecartest.Cluster) {
			var g quietGroup
			var isArmed atomic.Bool
			g = startQuietGroup(t, cluster, classicProtocol, kgo.OnPartitionsRevoked(func(context.Context, *kgo.Client, map[string][]int32) {
				if isArmed.Swap(false) {
					g.produce(groupOffsets{0, 1, 1, 1, 1, 1})
				}
			}))
			pod := cluster.Pods[0]

			// The next coordinator learns of the beginnings too.
			cluster.Active().Output("handover")
			time.Sleep(5 * time.Minute)

			isArmed.Store(true)
			g.run(pod, exit.OK, name, append(flags, "--topic", g.selection(committedPartition), "--execute")...)
			want := oldRecords
			want[committedPartition] = -1
			g.expectFirstRecords(pod, want)

			want[committedPartition] = 1
			g.awaitOffsetsInKafka(want)
		})
	}
}

func TestHandoverStoresTheBeginnings(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		g.produce(oldRecords)
		time.Sleep(time.Second)
		g.startCommitted(pod)

		pod.Output("handover", g.name, "--execute")
		g.awaitOffsetsInKafka(groupOffsets{1, 0, 3, 1001, 0, 0})
	})
}

func TestOldRecordInQuietPartitionDoesNotHoldUpAnAdoption(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		g.produce(groupOffsets{shortPartition: 1})
		direct := g.cluster.KafkaClient(append(slices.Clone(classicProtocol.options),
			kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.name), kgo.DisableAutoCommit())...)
		wait.For(t, "a member in Kafka", func() bool { _, generation := direct.GroupMetadata(); return generation > 0 })
		g.join(pod)
		wait.For(t, "a relayed member", func() bool { return len(g.partitionsOf(pod)) > 0 })
		direct.Close()
		g.awaitBalance()
		g.produce(groupOffsets{committedPartition: 1})
		g.commitAt(pod, committedPartition, 1)

		wait.For(t, "the adoption", func() bool { return strings.Contains(pod.Log(), "adopting the group") })
		g.awaitOffsetsInKafka(groupOffsets{1, 0, 1, 0, 0, 0})
	})
}

func TestLimitSlowsABacklogBesideAnEmptyTopic(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		if err := g.cluster.Kafka.CreateTopic("retries", 1, nil); err != nil {
			t.Fatal(err)
		}
		g.produce(allAt(500))
		g.start(pod, fromEarliest, kgo.ConsumeTopics(g.name, "retries"))
		g.commitAll(1)

		const rate, seconds = 20, 10
		g.run(pod, exit.OK, "throttle", "--rate", "20", "--execute")
		if got := g.drain(pod, seconds*time.Second); got < rate*seconds/2 || got > rate*(seconds+2) {
			t.Errorf("the consumer has got %d records in %d s, want about %d a second", got, seconds, rate)
		}
	})
}

// playRelease has the release v2 read 50 new records in a partition with 2,000 old ones, and leave.
func playRelease(pod *sidecartest.Pod, g quietGroup, options ...kgo.Opt) {
	g.produce(groupOffsets{longPartition: 2000})
	time.Sleep(time.Second)
	g.start(pod, append(options, kgo.ClientID("v2"))...)
	g.produce(groupOffsets{longPartition: 50})
	g.commitAt(pod, longPartition, 2020)
	g.commitAt(pod, longPartition, 2050)
	g.leave(pod)
	time.Sleep(time.Minute)
}

func countInFile(t *testing.T, text string) int64 {
	t.Helper()
	file, err := rangefile.Parse("stdout", []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return file.Ranges.Count()
}

func TestReleaseStartsWhereItBegan(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		playRelease(pod, g)

		file, _ := g.run(pod, exit.OK, "range", "--release", "v2")
		if count := countInFile(t, file); count != 50 {
			t.Errorf("the range has %d records, want 50", count)
		}
		g.run(pod, exit.OK, "undo", "--release", "v2", "--execute")
		g.expectOffsets(groupOffsets{-1, -1, -1, 2000, -1, -1})
	})
}

// This application chooses an offset by itself, which no broker has listed.
func TestReleaseLeavesOutWhatPrecedesAnUnknownBeginning(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		playRelease(pod, g, kgo.ConsumeResetOffset(kgo.NewOffset().At(1990)))
		printed := func(stderr string) []string {
			expectInOutput(t, stderr, "have not seen where the release began", "leaves out 2020 records")
			return strings.Fields(regexp.MustCompile(`groups (range|seek) --topic .*`).FindString(stderr))
		}

		file, stderr := g.run(pod, exit.Partial, "range", "--release", "v2")
		if known, all := countInFile(t, file), countInFile(t, pod.Output(printed(stderr)...)); known != 30 || all != 2050 {
			t.Errorf("the range has %d records and that of its hint %d, want 30 and 2050", known, all)
		}

		_, stderr = g.run(pod, exit.Partial, "undo", "--release", "v2", "--execute")
		g.expectOffsets(groupOffsets{-1, -1, -1, 2020, -1, -1})
		time.Sleep(time.Minute) // until then, that could be the commit of an assign() consumer
		pod.Output(slices.Insert(printed(stderr), 2, "--execute")...)
		g.expectOffsets(groupOffsets{-1, -1, -1, 0, -1, -1})
	})
}

func TestRecreatedTopicInheritsNoBeginning(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		recreate := func(records int) {
			_, _ = g.kafka.DeleteTopic(t.Context(), "retries")
			if err := g.cluster.Kafka.CreateTopic("retries", 1, nil); err != nil {
				t.Fatal(err)
			}
			producer := g.cluster.KafkaClient(kgo.DefaultProduceTopic("retries"))
			for range records {
				if err := producer.ProduceSync(t.Context(), &kgo.Record{}).FirstErr(); err != nil {
					t.Fatal(err)
				}
			}
		}
		recreate(3)
		g.startCommitted(pod, kgo.ConsumeTopics(g.name, "retries"))
		recreate(5)

		// The sidecar learns of the new topic while it still collects evidence.
		pod.Output("groups", "pause", g.name)
		time.Sleep(2 * time.Minute)

		expectInOutput(t, g.pauseOne(pod, exit.Partial), "no offset in retries-0, and gets none")
	})
}

// A producer keeps the client id connected, so the sidecar cannot tell that the first process has gone.
func TestEarliestProcessInheritsNoBeginningFromALatestOne(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		producer := pod.Client(kgo.ClientID(pod.Name), kgo.ConnIdleTimeout(10*time.Minute))
		defer producer.Close()
		if err := producer.Ping(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.produce(groupOffsets{shortPartition: 30})
		g.startCommitted(pod)
		time.Sleep(2 * time.Minute)

		g.leave(pod)
		g.start(pod, fromEarliest)
		g.pauseOne(pod, exit.OK)
		g.expectOffsets(groupOffsets{1, 0, 0, 0, 0, 0})
	})
}

// The consumer has fetched its whole backlog, and committed nothing of it. Its lag report then looks like a reset.
func TestLagReportIsNoBeginning(t *testing.T) {
	t.Parallel()
	for name, wantCode := range map[string]int{"at once": exit.OK, "later": exit.OK, "after a restart": exit.Partial} {
		t.Run(name, func(t *testing.T) {
			inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
				g.produce(groupOffsets{shortPartition: 30})
				g.startCommitted(pod, fromEarliest, kgo.DisableFetchSessions())
				g.drain(pod, time.Second)

				want := groupOffsets{1, 0, 0, 0, 0, 0}
				switch name {
				case "later":
					time.Sleep(2 * time.Minute)
				case "after a restart":
					g.restartSidecar(pod)
					want[shortPartition] = -1
				}
				g.reportLag(pod)
				g.drain(pod, 10*time.Second)

				g.pauseOne(pod, wantCode)
				g.expectOffsets(want)
			})
		})
	}
}

// Another group's consumer has the same client id, and is the only one that fetches.
func TestAnotherConsumersFetchIsNoBeginning(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		g.produce(groupOffsets{shortPartition: 30})
		member := g.join(pod, fromEarliest)
		member.PauseFetchTopics(g.name)
		g.awaitBalance()
		g.produce(groupOffsets{committedPartition: 1})
		g.commitAt(pod, committedPartition, 1)

		other := pod.Client(kgo.ClientID(pod.Name), kgo.ConsumerGroup("audit"), kgo.ConsumeTopics(g.name),
			kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.DisableAutoCommit(), kgo.Balancers(kgo.RangeBalancer()))
		defer other.Close()
		time.Sleep(10 * time.Second)

		g.pauseOne(pod, exit.Partial)
		g.expectOffsets(groupOffsets{1, 0, -1, 0, 0, 0})
	})
}

func TestBeginningIsStoredOnlyCloseToTheEndOrAtTheStart(t *testing.T) {
	t.Parallel()
	t.Run("latest", func(t *testing.T) {
		inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
			g.produce(groupOffsets{shortPartition: 3, longPartition: 3})
			g.startCommitted(pod)
			g.produce(groupOffsets{shortPartition: 1000, longPartition: 1001})

			expectInOutput(t, g.pauseOne(pod, exit.Partial), "over 1,000 records have arrived without a commit")
			g.expectOffsets(groupOffsets{1, 0, 3, -1, 0, 0})
		})
	})
	t.Run("earliest", func(t *testing.T) {
		inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
			g.produce(groupOffsets{longPartition: 2000})
			g.startCommitted(pod, fromEarliest)
			g.pauseOne(pod, exit.OK)
			g.expectOffsets(groupOffsets{1, 0, 0, 0, 0, 0})
		})
	})
}

func TestGroupThatNeverCommitsGetsOffsetsOnlyInEmptyLogs(t *testing.T) {
	inQuietPod(t, func(t *testing.T, pod *sidecartest.Pod, g quietGroup) {
		g.produce(groupOffsets{shortPartition: 3})
		g.start(pod)
		time.Sleep(5 * time.Minute)
		g.expectOffsets(allAt(-1))

		out := g.pauseOne(pod, exit.Partial)
		expectInOutput(t, out, "The group has never committed.", "because the group has never committed a record")

		// The offsets of the pause do not count as commits.
		g.run(pod, exit.Partial, "resume", "--execute")
		g.expectOffsets(groupOffsets{0, 0, -1, 0, 0, 0})

		g.leave(pod)
		expectInOutput(t, pod.Output(strings.Fields(regexp.MustCompile(`groups delete .*`).FindString(out))...), "Deleted group")
	})
}
