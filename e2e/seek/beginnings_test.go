//go:build e2e

package seek

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

const quietPartitions = 40 // beside partition 0

// oldRecordsIn returns how many records a quiet partition has before its consumers start.
func oldRecordsIn(partition int) int { return 3 * (partition % 2) }

// Two consumers have auto.offset.reset=latest and, except for Java's, the same client id. While a command works on
// partition 0, each other partition gets its first new record.
func TestCommandOnOnePartitionSkipsNothingInTheQuietOnes(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)

	type story struct {
		worker  rig.Worker
		command string
	}
	const pause, rewind = "pause", "seek --to -1 --live"
	workers := rig.AllWorkers()
	java := workers["java-eager-batch"]
	java.Commits = "polled"
	stories := map[string]story{
		"librdkafka-pause": {workers["librdkafka-eager-auto"], pause},
		"librdkafka-seek":  {workers["librdkafka-eager-auto"], rewind},
		"java":             {java, pause},
		"sarama":           {workers["sarama-eager-auto"], pause},
		"kafka-go":         {workers["kafka-go-eager-auto"], rewind},
	}

	rig.RunEach(t, stories, 2, func(t *testing.T, name string, story story) {
		s := rig.StartSidecar(t, k)
		g := &quietGroup{T: t, name: rig.CreateTopic(t, k, "began-"+name, 1+quietPartitions), addr: s.Addr()}
		g.producer = rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		want := map[rig.Position]bool{}
		for p := 1; p <= quietPartitions; p++ {
			g.produce(int32(p), oldRecordsIn(p))
			want[rig.Position{Partition: p, Offset: int64(oldRecordsIn(p))}] = true
		}
		rig.Repeat(t, func() { g.producer.Produce(g.Context(), g.newRecord(0), nil) })

		// The second consumer's heartbeats are out of step with the first one's, so a rebalance takes a while.
		consumers := []*lab.Process{g.startLatestWorker(story.worker)}
		rig.WaitAnyOffset(t, rig.NewAdmin(t, k.Addrs()), g.name)
		consumers = append(consumers, g.startLatestWorker(story.worker))
		rig.WaitExplained(t, s, g.name, "2 members and has been stable")
		command := story.command + " --topic " + g.name + ":0"

		// Until the second consumer has asked for its offsets, the plan may show the beginnings of the first one.
		const askTime = 3 * time.Second
		namedAt := time.Now()
		wait.For(t, "plans that name no partition", func() bool {
			out, err := rig.TryCLI(t, strings.Fields("groups "+command+" --bootstrap "+g.addr+" "+g.name)...)
			if err != nil || strings.Contains(out, "gets none") {
				namedAt = time.Now()
			}
			return time.Since(namedAt) > askTime
		})

		produced := make(chan struct{})
		go func() {
			defer close(produced)
			for p := range int32(quietPartitions) {
				time.Sleep(150 * time.Millisecond)
				g.producer.ProduceSync(g.Context(), g.newRecord(p+1))
			}
		}()
		g.run(command + " --execute")
		<-produced

		wait.NoError(t, func() error {
			if got := quietReads(consumers); !maps.Equal(got, want) {
				return fmt.Errorf("the consumers have read %d records of the quiet partitions, want the %d new ones: %v",
					len(got), len(want), got)
			}
			return nil
		})
	})
}

func (g *quietGroup) startLatestWorker(w rig.Worker) *lab.Process {
	cmd := w.Command(g.T, "work", g.addr, g.name, g.name, w.Mode, w.Commits)
	cmd.Env = slices.Concat(cmd.Environ(), w.Env, []string{"E2E_RESET=latest"})
	return rig.StartBackground(g.T, w.Name, cmd)
}

// quietReads returns the records outside partition 0 that workers have read. As in any rebalance, kafka-go reads a record
// again that it has not committed yet, so they are not counted.
func quietReads(workers []*lab.Process) map[rig.Position]bool {
	reads := map[rig.Position]bool{}
	for _, w := range workers {
		for _, line := range w.Lines() {
			var at rig.Position
			var micros int64
			if n, _ := fmt.Sscanf(line, "read %d %d %d", &micros, &at.Partition, &at.Offset); n == 3 && at.Partition > 0 {
				reads[at] = true
			}
		}
	}
	return reads
}

func TestReleaseThatSubscribesWithLatestHasOnlyItsOwnRecords(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	const old, processed = 100_000, 50
	g := &quietGroup{T: t, name: rig.CreateTopic(t, k, "began-release", 1), addr: rig.StartSidecar(t, k).Addr()}
	g.producer = rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	g.produce(0, old)

	g.startConsumer()
	awaitLine := func(text string) {
		_, err := g.consumer.WaitLine(0, func(line string) bool { return strings.Contains(line, text) })
		rig.Check(t, err)
	}
	awaitLine("Reached end of topic")
	g.produce(0, processed)
	awaitLine(fmt.Sprint("got 0 ", old+processed-1))
	rig.Check(t, g.consumer.Signal(syscall.SIGTERM))
	_, err := g.consumer.Wait()
	rig.Check(t, err)

	out := g.run("range --release rdkafka")
	file, err := rangefile.Parse("stdout", []byte(out[strings.Index(out, "{"):strings.LastIndex(out, "}")+1]))
	rig.Check(t, err)
	if count := file.Ranges.Count(); count != processed {
		t.Errorf("the range has %d records, want %d", count, processed)
	}

	g.run("undo --release rdkafka --execute")
	offsets, err := rig.NewAdmin(t, g.addr).FetchOffsets(rig.Context(t), g.name)
	rig.Check(t, err)
	if o, _ := offsets.Lookup(g.name, 0); o.At != old {
		t.Errorf("the undo has set the offset %d, want %d", o.At, old)
	}
}
