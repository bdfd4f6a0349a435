//go:build e2e

// Package backfill tests 'backfill' and its workers. What was processed is taken from the applications' own output.
package backfill

import (
	"cmp"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestMain(m *testing.M) { rig.Main(m) }

// batchSize is the number of records in each batch that a test produces.
const batchSize = 50

type record struct {
	partition int32
	offset    int64
}

// scene is a topic, a group of the same name, and a range file.
type scene struct {
	*testing.T
	kafka    *lab.Kafka
	name     string // of the topic, and normally of the group
	group    string
	upstream []string // flags
	path     string
	ranges   rangefile.Ranges
	records  []record          // those that a consumer must receive
	keys     map[record]string // of all that were sent; "" stands for none
}

var sceneCount atomic.Int32

func newScene(t *testing.T, k *lab.Kafka, partitions int32) *scene {
	name := rig.CreateTopic(t, k, fmt.Sprint("orders", sceneCount.Add(1)), partitions)
	return &scene{
		group: name,
		T:     t, kafka: k, name: name, upstream: []string{"--upstream", k.Addrs()},
		path: filepath.Join(t.TempDir(), "gap.json"), keys: map[record]string{},
	}
}

// forSubtest returns the same scene with a range file of its own.
func (s scene) forSubtest(t *testing.T) *scene {
	s.T = t
	s.path = filepath.Join(t.TempDir(), "gap.json")
	s.writeFile()
	return &s
}

func (s *scene) admin() *kadm.Client { return rig.NewAdmin(s.T, s.kafka.Addrs()) }

func (s *scene) producer(opts ...kgo.Opt) *kgo.Client {
	usual := []kgo.Opt{
		kgo.DefaultProduceTopic(s.name), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.GzipCompression()),
	}
	return rig.NewClient(s.T, s.kafka.Addrs(), append(usual, opts...)...)
}

// send writes one batch, and returns its records. Their keys equal their values, and an empty one has no key.
func (s *scene) send(producer *kgo.Client, partition int32, values []string) (sent []record) {
	var results kgo.FirstErrPromise
	var all []*kgo.Record
	for _, value := range values {
		r := &kgo.Record{Partition: partition, Key: []byte(value), Value: []byte(value)}
		if value == "" {
			r.Key = nil
		}
		all = append(all, r)
		producer.Produce(s.Context(), r, results.Promise())
	}
	rig.Check(s.T, producer.Flush(rig.Context(s.T)))
	rig.Check(s.T, results.Err())

	for _, r := range all {
		sent = append(sent, record{partition, r.Offset})
		s.keys[record{partition, r.Offset}] = string(r.Key)
	}
	return sent
}

func values(n int) []string { return slices.Repeat([]string{"value"}, n) }

func (s *scene) produce(partition int32, values []string) {
	producer := s.producer()
	for chunk := range slices.Chunk(values, batchSize) {
		s.records = append(s.records, s.send(producer, partition, chunk)...)
	}
}

func (s *scene) addRange(partition int32, start, stop int64) {
	topics, err := s.admin().ListTopics(rig.Context(s.T), s.name)
	rig.Check(s.T, err)
	s.ranges = append(s.ranges, rangefile.Range{
		Topic: s.name, TopicID: rangefile.TopicID(topics[s.name].ID), Partition: partition, Start: start, Stop: stop,
	})
	s.writeFile()
}

func (s *scene) writeFile() {
	rig.Check(s.T, rangefile.Write(s.path, rangefile.File{Group: s.group, Ranges: s.ranges}))
}

// simpleScene has 300 records, and the range from 20 to 120.
func simpleScene(t *testing.T) *scene {
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, values(300))
	s.addRange(0, 20, 120)
	return s
}

// app returns the command of backfill.py.
func (s *scene) app(habit string) *exec.Cmd {
	return rig.PythonScript("backfill.py")(s.T, habit, s.name, s.name)
}

// driver returns a command that runs a client's subcommand "work" at the address in the environment.
func (s *scene) driver(w rig.Worker) *exec.Cmd {
	driver := w.Command(s.T, "work")
	script := fmt.Sprintf(`exec "$@" "$KAFKA_BOOTSTRAP_SERVERS" %s %s '%s' %s`,
		s.name, s.group, strings.ReplaceAll(w.Mode, "#", "fixed"), w.Commits)
	cmd := exec.Command("sh", append([]string{"-c", script, "sh"}, driver.Args...)...)
	cmd.Env = append(driver.Environ(), w.Env...)
	return cmd
}

// noLocalSidecar keeps a command from asking another test's sidecar, which may have the default ports.
var noLocalSidecar = []string{"OFFSET_SIDECAR_LISTEN=127.0.0.1:0", "OFFSET_SIDECAR_ADMIN=off"}

func (s *scene) command(env []string, args ...string) *lab.Process {
	binary, err := lab.Binary()
	rig.Check(s.T, err)
	cmd := exec.Command(binary, args...)
	cmd.Env = slices.Concat(noLocalSidecar, env, []string{"TMPDIR=" + rig.TempDir(s.T, "backfill")})
	return rig.StartBackground(s.T, args[0], cmd)
}

func (s *scene) hasKeys() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(s.keys)), func(key string) bool { return key != "" })
}

// start executes a backfill, in any order unless that is by key. It needs --force because another test may have a sidecar
// on the default port.
func (s *scene) start(app *exec.Cmd, flags ...string) *lab.Process {
	always := []string{"backfill", s.path, "--execute", "--force", "--final-wait", "2s"}
	if s.hasKeys() && !slices.Contains(flags, "--by-key") {
		always = append(always, "--any-order")
	}
	return s.command(app.Environ(), slices.Concat(always, s.upstream, flags, []string{"--"}, app.Args)...)
}

// expect waits for a process to exit, and checks its exit code and output.
func (s *scene) expect(p *lab.Process, wantCode int, wants ...string) {
	s.Helper()
	code, err := p.Wait()
	messages := strings.Join(slices.DeleteFunc(p.Lines(), isRead), "\n")
	if err != nil || code != wantCode {
		s.Fatalf("exit code %d, want %d (%v):\n%s", code, wantCode, err, messages)
	}
	rig.CheckContains(s.T, messages, wants...)
}

func (s *scene) await(p *lab.Process, text string) {
	s.Helper()
	_, err := p.WaitLine(0, func(line string) bool { return strings.HasPrefix(withoutPrefix(line), text) })
	rig.Check(s.T, err)
}

var workerPrefix = regexp.MustCompile(`^\[worker \d+\] `)

func withoutPrefix(line string) string { return workerPrefix.ReplaceAllString(line, "") }

func isRead(line string) bool { return strings.HasPrefix(withoutPrefix(line), "read ") }

// reads returns how often each record was processed, and the time from the first to the last.
func reads(processes ...*lab.Process) (counts map[record]int, took time.Duration) {
	counts = map[record]int{}
	var first, micros int64
	for _, p := range processes {
		for _, line := range p.Lines() {
			var r record
			if _, err := fmt.Sscanf(withoutPrefix(line), "read %d %d %d", &micros, &r.partition, &r.offset); err == nil {
				counts[r]++
				first = cmp.Or(first, micros)
			}
		}
	}
	return counts, time.Duration(micros-first) * time.Microsecond
}

func (s *scene) isInFile(r record) bool {
	return slices.ContainsFunc(s.ranges, func(in rangefile.Range) bool {
		return in.Partition == r.partition && in.Start <= r.offset && r.offset < in.Stop
	})
}

func (s *scene) checkNoneMissing(processes ...*lab.Process) {
	s.Helper()
	counts, _ := reads(processes...)
	for _, r := range s.records {
		if s.isInFile(r) && counts[r] == 0 {
			s.Fatalf("record %+v was not processed", r)
		}
	}
}

// expectExact checks that a backfill succeeds, and processes each record of the file once, and no other.
func (s *scene) expectExact(p *lab.Process, wants ...string) {
	s.Helper()
	s.expect(p, 0, wants...)
	s.checkNoneMissing(p)
	counts, _ := reads(p)
	for r, count := range counts {
		if count > 1 || !s.isInFile(r) {
			s.Fatalf("record %+v was processed %d times; the ranges are %v:\n%s", r, count, s.ranges, p.Tail(20))
		}
	}
}
