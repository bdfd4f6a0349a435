//go:build e2e

package throttle

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Each group has a member in two pods, and reads from three brokers.
func TestEveryClientKeepsTheRate(t *testing.T) {
	rig.UseDefaults(t)
	k := threeBrokers(t)
	c := rig.StartCluster(t, k, 3, 3)
	rates, atOnce := []int{20, 200}, 4
	if rig.Long {
		rates, atOnce = append(rates, 5000), 2
	}

	rig.RunEach(t, everyLibrary(), atOnce, func(t *testing.T, name string, w rig.Worker) {
		rates := rates
		if w.Name == "kafkajs" {
			// Its driver takes only 50 records of each response, and fetches the others again.
			rates = rates[:2]
		}

		g := newGroup(t, k, c.Sidecars[0].Addr(), "rate-"+name)
		g.join(w, c.Sidecars[1].Addr())
		g.join(w, c.Sidecars[2].Addr())
		g.awaitMembers()
		g.throttle(rates[0])

		began := time.Now()
		g.produce(2000+5*slices.Max(rates), allPartitions...)
		g.checkRate(began, rates[0], 15)
		for _, rate := range rates[1:] {
			g.throttle(rate)
			g.checkRate(time.Now(), rate, 15)
		}
		g.throttle("off")
		g.checkReadOnce(began)
	})
}

func TestOnePodWithABacklogKeepsTheRate(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	c := rig.StartCluster(t, k, 3, 3)
	g := newGroup(t, k, c.Sidecars[0].Addr(), "one-backlog")
	for _, s := range c.Sidecars {
		g.join(worker(t, "librdkafka-eager-auto"), s.Addr())
	}
	g.awaitMembers()
	g.throttle(1)

	began := time.Now()
	g.produce(120_000, 0)
	for _, rate := range []int{20, 200, 5000} {
		g.throttle(rate)
		g.checkRate(time.Now(), rate, 15)
	}
	g.throttle("off")
	g.checkReadOnce(began)
}

// Without a revocation, each client would work through the records that it has at 100 a second.
func TestNewLimitDropsPrefetchedRecords(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	rig.RunEach(t, everyLibrary(), 4, func(t *testing.T, name string, w rig.Worker) {
		g := newGroup(t, k, s.Addr(), "prefetch-"+name)
		records := make([]*kgo.Record, 20_000)
		for i := range records {
			records[i] = &kgo.Record{Value: []byte("record")}
		}
		rig.Check(t, g.producer().ProduceSync(t.Context(), records...).FirstErr())
		g.join(w, s.Addr())
		wait.For(t, "the first records", func() bool { return len(g.readsSince(time.Time{})) > 100 })

		rig.CheckContains(t, g.throttle(10), "revoke their partitions once")
		g.checkRate(time.Now(), 10, 10)
		next := int64(0)
		for _, r := range g.readsSince(time.Time{}) {
			if r.Offset > next {
				t.Fatalf("the worker has skipped from offset %d to %d", next, r.Offset)
			}
			next = max(next, r.Offset+1)
		}
	})
}

// A third of the transactions are aborted. Compaction has left holes in the batches, and batches without records.
func TestLimitSkipsNothingInACompactedLogWithTransactions(t *testing.T) {
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{"log.cleaner.backoff.ms": "500"}})
	s := rig.StartSidecar(t, k)
	rig.RunEach(t, everyLibrary(), 4, func(t *testing.T, name string, w rig.Worker) {
		g := newGroup(t, k, s.Addr(), "compacted-"+name)
		w.Env = append(slices.Clone(w.Env), "E2E_ISOLATION=read_committed")
		g.join(w, s.Addr())
		g.awaitMembers()
		g.run("pause", "--execute")
		g.fillCompactedLog()

		g.throttle(200)
		began := time.Now()
		g.run("resume", "--execute")
		g.checkRate(began, 200, 10)
		g.checkReadOnce(began)
	})
}

// fillCompactedLog fills partition 0, and expects the records that are left once it has been compacted.
func (g *limitedGroup) fillCompactedLog() {
	t, admin := g.t, rig.NewAdmin(g.t, g.kafka.Addrs())
	transactions := g.producer(kgo.TransactionalID(g.name))
	var replaced []*kgo.Record
	for i := range 6 {
		// An idempotent producer's last batch outlasts its records.
		replaced = append(replaced, g.send(g.producer(), 20, 0)...)

		rig.Check(t, transactions.BeginTransaction())
		records := g.send(transactions, 1200, 0)
		isCommitted := i%3 != 1
		rig.Check(t, transactions.EndTransaction(t.Context(), kgo.TransactionEndTry(isCommitted)))
		g.markers = append(g.markers, rig.Position{Offset: records[len(records)-1].Offset + 1})
		for j, r := range records {
			if isCommitted && j%3 != 1 {
				replaced = append(replaced, r)
			} else if isCommitted {
				g.expect(records[j : j+1])
			}
		}
	}

	producer := g.producer()
	var newer []*kgo.Record
	for _, r := range replaced {
		newer = append(newer, &kgo.Record{Key: r.Key, Value: r.Value})
	}
	rig.Check(t, producer.ProduceSync(t.Context(), newer...).FirstErr())
	g.expect(newer)

	_, err := admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{
		{Name: "cleanup.policy", Value: new("compact")}, {Name: "segment.ms", Value: new("100")},
		{Name: "min.cleanable.dirty.ratio", Value: new("0")},
	}, g.name)
	rig.Check(t, err)
	wait.For(t, "compaction", func() bool {
		time.Sleep(time.Second)
		g.expect(g.send(producer, 1, 0))
		reader := rig.NewCommittedReader(t, g.kafka.Addrs(), g.name)
		reader.ReadToEnd(t)
		return len(reader.Records) == len(g.written)
	})
}

// Compaction removes aborted records, so this log has none of that.
func TestLimitDeliversOnlyCommittedRecords(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	workers := map[string]rig.Worker{}
	for name, w := range everyLibrary() {
		// The other drivers read aborted records too.
		if slices.Contains([]string{"java", "librdkafka", "kafkajs"}, w.Name) {
			workers[name] = w
		}
	}

	rig.RunEach(t, workers, 3, func(t *testing.T, name string, w rig.Worker) {
		g := newGroup(t, k, s.Addr(), "aborted-"+name)
		w.Env = append(slices.Clone(w.Env), "E2E_ISOLATION=read_committed")
		g.join(w, s.Addr())
		g.awaitMembers()
		g.throttle(200)

		began := time.Now()
		producer := g.producer(kgo.TransactionalID(g.name))
		for i := range 9 {
			rig.Check(t, producer.BeginTransaction())
			records := g.send(producer, 250, 0, 1)
			rig.Check(t, producer.EndTransaction(t.Context(), kgo.TransactionEndTry(i%3 != 1)))
			if i%3 != 1 {
				g.expect(records)
			}
		}
		g.checkRate(began, 200, 10)
		g.checkReadOnce(began)
	})
}

func TestGroupThatCommitsInTransactionsCanBeLimited(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	const name, rate, records = "copier", 100, 1500
	from, to := rig.CreateTopic(t, k, name, rig.Partitions), rig.CreateTopic(t, k, "copied", rig.Partitions)
	rig.Produce(t, k.Addrs(), from, 0, 100)
	copier := rig.StartBackground(t, name, rig.JavaDriver(t, "copy", s.Addr(), from, to, name, name, "50"))
	rig.WaitCopiedCleanly(t, copier, 100)

	rig.RunCLI(t, strings.Fields(fmt.Sprint("groups throttle copier --execute --bootstrap ", s.Addr(), " --rate ", rate)),
		"not slowed, because the group commits offsets in transactions")
	began := time.Now()
	rig.Produce(t, k.Addrs(), from, 100, 100+records)
	rig.WaitCopiedCleanly(t, copier, 100+records)

	// A Fetch from before the limit may still be waiting at each broker.
	if took := time.Since(began); took < records/rate*time.Second/2 {
		t.Errorf("the records were copied in %v", took)
	}
	rig.CheckExactlyOnce(t, k.Addrs(), to, 100+records)
}

func TestKafkaStreamsIsLimitedWithoutARebalance(t *testing.T) {
	k := rig.SharedLiveKafka(t)
	s := rig.StartSidecar(t, k)
	g := newGroup(t, k, s.Addr(), "streams")
	g.join(rig.Worker{Client: rig.Client{Name: "streams", Mode: "streams", Command: rig.JavaWorker}}, s.Addr())
	g.awaitMembers()
	rig.CheckContains(t, g.throttle(100), "not slowed, because the members of a Kafka Streams group")

	began := time.Now()
	g.produce(300, allPartitions...)
	g.checkRate(began, 100, 15)
	g.checkReadOnce(began)
}
