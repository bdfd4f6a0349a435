//go:build e2e

package seek

import (
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// quietGroup is a librdkafka consumer with the default settings, and so with auto.offset.reset=latest. It has committed
// in partition 0 of its topic. Partition 1 has only records from before its time.
type quietGroup struct {
	*testing.T
	name, addr string
	producer   *kgo.Client
	consumer   *lab.Process
	oldRecords int
}

func startQuietGroup(t *testing.T, k *lab.Kafka, addr, name string, oldRecords int) *quietGroup {
	g := &quietGroup{T: t, name: rig.CreateTopic(t, k, name, 2), addr: addr, oldRecords: oldRecords}
	g.start(k)
	return g
}

func (g *quietGroup) start(k *lab.Kafka) {
	g.producer = rig.NewClient(g.T, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	g.produce(1, g.oldRecords)
	g.startConsumer()

	rig.Repeat(g.T, func() { g.producer.Produce(g.Context(), &kgo.Record{Topic: g.name}, nil) })
	rig.WaitAnyOffset(g.T, rig.NewAdmin(g.T, k.Addrs()), g.name)
}

func (g *quietGroup) startConsumer() {
	kcat := exec.Command("kcat", "-b", g.addr, "-G", g.name, "-u", "-E", "-f", `got %p %o\n`, g.name)
	g.consumer = rig.StartBackground(g.T, "kcat", kcat)
}

func (g *quietGroup) newRecord(partition int32) *kgo.Record {
	return &kgo.Record{Topic: g.name, Partition: partition, Value: []byte("record")}
}

func (g *quietGroup) produce(partition int32, count int) {
	var records []*kgo.Record
	for range count {
		records = append(records, g.newRecord(partition))
	}
	rig.Check(g.T, g.producer.ProduceSync(rig.Context(g.T), records...).FirstErr())
}

func (g *quietGroup) run(command string) string {
	out, err := rig.TryCLI(g.T, strings.Fields("groups "+command+" --bootstrap "+g.addr+" "+g.name)...)
	g.Logf("%s:\n%s", command, out)
	rig.Check(g.T, err)
	return out
}

// runPartly runs a command that must exit with 3.
func (g *quietGroup) runPartly(command string) string {
	out, err := rig.TryCLI(g.T, strings.Fields("groups "+command+" --bootstrap "+g.addr+" "+g.name)...)
	g.Logf("%s:\n%s", command, out)
	if !strings.Contains(fmt.Sprint(err), "exit status 3") {
		g.Fatalf("%s: got %v, want exit code 3", command, err)
	}
	return out
}

// pause pauses the group, and then writes ten records to the quiet partition.
func (g *quietGroup) pause(flags string) string {
	defer g.produce(1, 10)
	return g.run("pause --execute " + flags)
}

// followAdvice runs the first seek in a command's output.
func (g *quietGroup) followAdvice(out string) {
	rig.CheckContains(g.T, out, "do not resume")
	g.runFirstSeek(out)
}

func (g *quietGroup) runFirstSeek(out string) {
	rig.RunCLI(g.T, strings.Fields(regexp.MustCompile(`groups seek .*`).FindString(out)))
}

// expectReadFrom checks that the consumer reads the quiet partition from exactly this offset to its end.
func (g *quietGroup) expectReadFrom(first int) {
	var want []string
	for offset := first; offset < g.oldRecords+10; offset++ {
		want = append(want, fmt.Sprint("got 1 ", offset))
	}
	wait.NoError(g.T, func() error {
		isOther := func(line string) bool { return !strings.HasPrefix(line, "got 1 ") }
		if got := slices.DeleteFunc(slices.Clone(g.consumer.Lines()), isOther); !slices.Equal(got, want) {
			return fmt.Errorf("the consumer has printed %q, want %q", got, want)
		}
		return nil
	})
}

func TestPauseSkipsNothingInQuietPartition(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t, "--start")
	k := rig.SharedLiveKafka(t)

	cases := map[string]func(*testing.T, string){
		"until": func(t *testing.T, name string) {
			g := startQuietGroup(t, k, rig.StartSidecar(t, k).Addr(), name, 0)
			g.pause("--until 30s")
			g.expectReadFrom(0)
		},
		"long-log": func(t *testing.T, name string) {
			g := startQuietGroup(t, k, rig.StartSidecar(t, k).Addr(), name, 1001)
			g.pause("")
			g.run("resume --execute")
			g.expectReadFrom(1001)
		},
		"unknown-beginning": func(t *testing.T, name string) {
			s := rig.StartSidecar(t, k)
			g := startQuietGroup(t, k, s.Addr(), name, 3)
			s.Kill()
			rig.Check(t, s.Up())
			g.pause("--until 15s")
			rig.WaitExplained(t, s, g.name, "A pause has ended, except in")
			g.followAdvice(g.runPartly("resume"))
			g.expectReadFrom(3)
		},
		"never-committed": func(t *testing.T, name string) {
			s := rig.StartSidecar(t, k)
			g := &quietGroup{T: t, name: rig.CreateTopic(t, k, name, 2), addr: s.Addr(), oldRecords: 3}
			g.producer = rig.NewClient(t, k.Addrs(), kgo.RecordPartitioner(kgo.ManualPartitioner()))
			g.produce(1, g.oldRecords)
			g.startConsumer()
			rig.WaitExplained(t, s, g.name, "1 member")
			g.pause("")
			g.followAdvice(g.runPartly("resume --execute"))
			g.expectReadFrom(3)
		},
		"added": func(t *testing.T, name string) {
			g := &quietGroup{T: t, name: rig.CreateTopic(t, k, name, 1), addr: rig.StartSidecar(t, k).Addr()}
			g.start(k)
			g.run("pause --execute")
			added, err := rig.NewAdmin(t, k.Addrs()).CreatePartitions(rig.Context(t), 1, g.name)
			rig.Check(t, errors.Join(err, added.Error()))
			wait.NoError(t, func() error {
				g.producer.ForceMetadataRefresh()
				return g.producer.ProduceSync(rig.Context(t), &kgo.Record{Topic: g.name, Partition: 1}).FirstErr()
			})
			g.produce(1, 9)
			g.run("resume --execute")
			g.expectReadFrom(0)
		},
		"lost-disk": func(t *testing.T, name string) {
			s := rig.StartSidecar(t, k)
			g := startQuietGroup(t, k, s.Addr(), name, 3)
			g.pause("")
			s.Kill()
			g.consumer.Kill()
			rig.Check(t, s.Wipe())
			rig.Check(t, s.Up())
			g.startConsumer()
			rig.WaitExplained(t, s, g.name, "paused")
			g.run("resume --execute")
			g.expectReadFrom(3)
		},
		"new-start-rule": func(t *testing.T, name string) {
			s := rig.StartSidecar(t, k)
			g := startQuietGroup(t, k, s.Addr(), name, 5)
			s.Kill()
			s.Args = append(s.Args, "--start", "*/*=2")
			rig.Check(t, s.Up())
			g.pause("")
			g.run("resume --execute")
			g.expectReadFrom(2)
		},
		"suspended-broker": func(t *testing.T, name string) {
			own := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{"broker.session.timeout.ms": "60000"}})
			g := startQuietGroup(t, own, rig.StartSidecar(t, own).Addr(), name, 3)
			rig.Check(t, own.Brokers[0].Signal(syscall.SIGSTOP))
			out := g.runPartly("pause --execute")
			rig.Check(t, own.Brokers[0].Signal(syscall.SIGCONT))
			g.produce(1, 10)
			g.followAdvice(out)
			g.run("resume --execute")
			g.expectReadFrom(3)
		},
	}
	rig.RunEach(t, cases, len(cases), func(t *testing.T, name string, test func(*testing.T, string)) {
		test(t, "quiet-"+name)
	})
}
