//go:build e2e

package throttle

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

const partitions = 6

var allPartitions = []int32{0, 1, 2, 3, 4, 5}

// limitedGroup is a group of workers that take no time for a record, and a topic of the same name.
type limitedGroup struct {
	t          *testing.T
	name, addr string
	kafka      *lab.Kafka
	workers    []*lab.Process
	written    map[rig.Position]bool // the records that the workers must read
	markers    []rig.Position        // kafka-go takes those for records, also on Kafka alone

	mu    sync.Mutex
	reads []rig.Read
}

// newGroup returns a group without members, with the offset 0 in Kafka. addr is the sidecar for its commands.
func newGroup(t *testing.T, k *lab.Kafka, addr, name string) *limitedGroup {
	g := &limitedGroup{t: t, name: name, addr: addr, kafka: k, written: map[rig.Position]bool{}}
	rig.CreateTopic(t, k, name, partitions)
	rig.RunCLI(t, []string{"groups", "seek", name, "--topic", name, "--to", "0", "--bootstrap", k.Addrs(), "--execute"})
	return g
}

func (g *limitedGroup) producer(options ...kgo.Opt) *kgo.Client {
	return rig.NewClient(g.t, g.kafka.Addrs(), append(options, kgo.DefaultProduceTopic(g.name), kgo.MaxBufferedRecords(1<<20),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(100*time.Millisecond),
		kgo.ProducerBatchCompression(kgo.GzipCompression()))...)
}

// send writes n records with distinct keys to each of some partitions, in batches that are as large as Kafka allows.
func (g *limitedGroup) send(producer *kgo.Client, n int, to ...int32) (records []*kgo.Record) {
	for _, p := range to {
		for range n {
			key := fmt.Appendf(nil, "%x-%x-%x", rand.Uint64(), rand.Uint64(), rand.Uint64())
			records = append(records, &kgo.Record{Partition: p, Key: key, Value: []byte("instant")})
		}
	}
	rig.Check(g.t, producer.ProduceSync(g.t.Context(), records...).FirstErr())
	return records
}

// produce is send for records that the workers must read.
func (g *limitedGroup) produce(n int, to ...int32) { g.expect(g.send(g.producer(), n, to...)) }

func (g *limitedGroup) expect(records []*kgo.Record) {
	for _, r := range records {
		g.written[rig.Position{Partition: int(r.Partition), Offset: r.Offset}] = true
	}
}

func (g *limitedGroup) join(w rig.Worker, addr string) {
	cmd := w.Command(g.t, "work", addr, g.name, g.name, strings.Replace(w.Mode, "#", fmt.Sprint(len(g.workers)), 1), w.Commits)
	cmd.Env = slices.Concat(cmd.Environ(), w.Env, []string{"E2E_STATE_DIR=" + rig.TempDir(g.t, "state")})
	p := rig.StartBackground(g.t, w.Name, cmd)
	worker := len(g.workers)
	g.workers = append(g.workers, p)
	go p.Follow(func(line string) {
		r, micros := rig.Read{Worker: worker}, int64(0)
		if n, _ := fmt.Sscanf(line, "read %d %d %d", &micros, &r.Partition, &r.Offset); n == 3 {
			r.At = time.UnixMicro(micros)
			g.mu.Lock()
			defer g.mu.Unlock()
			g.reads = append(g.reads, r)
		}
	})
}

// awaitMembers waits until each worker has partitions.
func (g *limitedGroup) awaitMembers() {
	g.t.Helper()
	wait.For(g.t, "each worker to have partitions", func() bool {
		time.Sleep(time.Second)
		out, _ := rig.TryCLI(g.t, "groups", "describe", g.name, "--bootstrap", g.addr, "-o", "json")
		var d group.Description
		_ = json.Unmarshal([]byte(out), &d) // it fails until the group exists
		isIdle := func(m group.MemberDescription) bool { return len(m.Partitions) == 0 }
		return d.State == "Stable" && len(d.Members) == len(g.workers) && !slices.ContainsFunc(d.Members, isIdle)
	})
}

func (g *limitedGroup) run(subcommand string, flags ...string) string {
	g.t.Helper()
	out, err := rig.TryCLI(g.t, append([]string{"groups", subcommand, g.name, "--bootstrap", g.addr}, flags...)...)
	if err != nil {
		g.t.Fatalf("%v:\n%s", err, out)
	}
	return out
}

func (g *limitedGroup) throttle(rate any) string {
	g.t.Helper()
	return g.run("throttle", "--rate", fmt.Sprint(rate), "--execute")
}

// readsSince returns the records that the workers have read since a time, oldest read first.
func (g *limitedGroup) readsSince(since time.Time) []rig.Read {
	g.mu.Lock()
	reads := slices.DeleteFunc(slices.Clone(g.reads), func(r rig.Read) bool { return r.At.Before(since) })
	g.mu.Unlock()
	slices.SortStableFunc(reads, func(a, b rig.Read) int { return a.At.Compare(b.At) })
	return reads
}

// checkRate waits until the workers have read as many records since a time as a rate allows in some seconds, and checks
// that they were not too fast. A busy machine bunches records, so the figures for shorter periods are only logged.
func (g *limitedGroup) checkRate(since time.Time, rate, seconds int) {
	g.t.Helper()
	var reads []rig.Read
	time.Sleep(time.Until(since.Add(time.Duration(seconds) * time.Second)))
	wait.For(g.t, fmt.Sprint(rate*seconds, " records"), func() bool {
		time.Sleep(time.Second)
		reads = g.readsSince(since)
		return len(reads) >= rate*seconds
	})

	last := reads[len(reads)-1].At
	if allowed := float64(rate) * (last.Sub(since).Seconds() + 1); float64(len(reads)) > allowed {
		g.t.Errorf("at a limit of %d, the workers have read %d records in %v", rate, len(reads), last.Sub(since))
	}
	g.t.Logf("limit %d: most in 1 s %d, most in 10 s %d, mean %.1f", rate,
		mostWithin(reads, time.Second), mostWithin(reads, 10*time.Second), float64(len(reads))/last.Sub(reads[0].At).Seconds())
}

func mostWithin(reads []rig.Read, period time.Duration) (most int) {
	first := 0
	for last, r := range reads {
		for r.At.Sub(reads[first].At) >= period {
			first++
		}
		most = max(most, last-first+1)
	}
	return most
}

// checkReadOnce waits until the workers have read exactly the expected records since a time, each once and in order.
func (g *limitedGroup) checkReadOnce(since time.Time) {
	g.t.Helper()
	var reads []rig.Read
	wait.NoError(g.t, func() error {
		time.Sleep(time.Second)
		reads = g.readsSince(since)
		missing := maps.Clone(g.written)
		for _, r := range reads {
			delete(missing, r.Position)
		}
		for position := range missing {
			return fmt.Errorf("%d records were not read, such as %+v", len(missing), position)
		}
		return nil
	})

	next := map[int]int64{}
	for _, r := range reads {
		isExpected := g.written[r.Position] || slices.Contains(g.markers, r.Position)
		if r.Offset < next[r.Partition] || !isExpected {
			g.t.Fatalf("worker %d has read %+v at %s, when the next offset was %d", r.Worker, r.Position, rig.Clock(r.At),
				next[r.Partition])
		}
		next[r.Partition] = r.Offset + 1
	}
}

// threeBrokers starts a cluster that, unlike rig.ThreeBrokers, keeps the connection of a long poll open.
func threeBrokers(t *testing.T) *lab.Kafka { return rig.OwnKafkaWith(t, lab.KafkaConfig{Brokers: 3}) }

// worker returns one of rig.AllWorkers.
func worker(t *testing.T, name string) rig.Worker {
	w, exists := rig.AllWorkers()[name]
	if !exists {
		t.Fatalf("there is no worker %s", name)
	}
	return w
}

// everyLibrary returns a worker with automatic commits for each client library, and for each with KIP-848.
func everyLibrary() map[string]rig.Worker {
	all := rig.AllWorkers()
	maps.DeleteFunc(all, func(_ string, w rig.Worker) bool {
		return w.Commits != "auto" || w.Mode != "eager" && w.Mode != rig.KIP848
	})
	return all
}
