//go:build e2e

package backfill

import (
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// forEachClient runs a test with every library and protocol. The long form adds manual commits.
func forEachClient(s *scene, test func(s *scene, app *exec.Cmd)) {
	workers := rig.AllWorkers()
	if !rig.Long {
		maps.DeleteFunc(workers, func(_ string, w rig.Worker) bool { return w.Commits != "auto" && w.Name != "spring" })
	}
	rig.RunEach(s.T, workers, 4, func(t *testing.T, name string, w rig.Worker) {
		// A backfill by key moves its group, so each client needs another.
		own := s.forSubtest(t)
		own.group += "-" + name
		own.writeFile()
		test(own, own.driver(w))
	})
}

// transact writes a batch and its marker.
func (s *scene) transact(partition int32, outcomes ...kgo.TransactionEndTry) {
	producer := s.producer(kgo.TransactionalID(s.name))
	for _, outcome := range outcomes {
		rig.Check(s.T, producer.BeginTransaction())
		sent := s.send(producer, partition, keyed(batchSize))
		rig.Check(s.T, producer.EndTransaction(rig.Context(s.T), outcome))
		if outcome == kgo.TryCommit {
			s.records = append(s.records, sent...)
		}
	}
}

// The ranges end inside a batch, at the end of a log, after a marker, and in and after an aborted transaction. Two
// workers share a partition, and the last partition is not in the file.
func TestEveryClientProcessesExactlyTheFile(t *testing.T) {
	s := newScene(t, rig.SharedLiveKafka(t), 6)
	s.transact(2, kgo.TryAbort, kgo.TryCommit)
	s.transact(3, kgo.TryCommit, kgo.TryAbort)
	s.transact(4, kgo.TryCommit, kgo.TryAbort, kgo.TryCommit)
	s.produce(0, values(600))
	s.produce(1, values(50))
	s.produce(5, values(50))
	s.addRange(0, 25, 480)
	s.addRange(1, 0, 50)
	s.addRange(2, 10, 102)
	s.addRange(3, 0, 102)
	s.addRange(4, 0, 70)
	rig.SeedOffset(t, s.admin(), s.name, 7, s.name)

	forEachClient(s, func(s *scene, app *exec.Cmd) { s.expectExact(s.start(app, "--workers", "2", "--retries", "0")) })
	rig.Check(t, rig.VerifyOffset(t, s.admin(), s.name, s.name, 7))
}

func TestEveryClientKeepsToTheRate(t *testing.T) {
	const count, rate = 250, 25
	s := newScene(t, rig.SharedLiveKafka(t), 1)
	s.produce(0, values(count+batchSize))
	s.addRange(0, 0, count)

	forEachClient(s, func(s *scene, app *exec.Cmd) {
		p := s.start(app, "--rate", fmt.Sprint(rate), "--retries", "0")
		s.expectExact(p)

		// The first batch is free, and a client that is still starting may take a while to process it.
		_, took := reads(p)
		s.Logf("%d records in %v", count, took)
		if least := (count - 2*batchSize) * time.Second / rate; took < least {
			s.Errorf("want at least %v", least)
		}
	})
}

// Compaction leaves only the offsets 0, 10, … 40 and 100, 110, … 140 of each partition's first 150. The ranges end in a
// hole within a batch, at the end of a batch, and between batches. One has no record at all.
func compactedScene(t *testing.T) *scene {
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Props: map[string]string{
		"log.cleanup.policy": "compact", "log.cleaner.enable": "true", "log.cleaner.backoff.ms": "200",
		"log.cleaner.min.cleanable.ratio": "0", "log.roll.ms": "500", "broker.session.timeout.ms": "60000",
	}})
	s := newScene(t, k, 4)
	producer := s.producer()
	for partition, bounds := range [][2]int64{{5, 125}, {0, 50}, {15, 80}, {60, 90}} {
		keys := values(150)
		for _, offset := range []int64{0, 10, 20, 30, 40, 100, 110, 120, 130, 140} {
			keys[offset] = fmt.Sprint(offset)
			s.records = append(s.records, record{int32(partition), offset})
		}
		for chunk := range slices.Chunk(keys, batchSize) {
			s.send(producer, int32(partition), chunk)
		}
		s.addRange(int32(partition), bounds[0], bounds[1])
		s.awaitCompaction(producer, int32(partition))
	}
	return s
}

func TestEveryClientFinishesCompactedRanges(t *testing.T) {
	s := compactedScene(t)
	refused := s.command(nil, "backfill", s.path, "--upstream", s.kafka.Addrs(), "--execute", "--", "/bin/true")
	s.expect(refused, 1, "has records with keys", "--any-order")
	forEachClient(s, func(s *scene, app *exec.Cmd) { s.expectExact(s.start(app, "--retries", "0")) })
}

// awaitCompaction overwrites the usual key until its records from offset 141 to 149 are gone.
func (s *scene) awaitCompaction(producer *kgo.Client, partition int32) {
	wait.For(s, "compaction", func() bool {
		s.send(producer, partition, values(1))
		reader := rig.NewClient(s.T, s.kafka.Addrs(),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{s.name: {partition: kgo.NewOffset().At(141)}}))
		defer reader.Close()
		first := reader.PollRecords(rig.Context(s.T), 1).Records()
		return len(first) == 1 && first[0].Offset >= 150
	})
}

func TestOldestKafka(t *testing.T) {
	s := newScene(t, rig.OwnKafka(t, lab.Oldest), 1)
	s.produce(0, values(200))
	s.addRange(0, 20, 120)
	s.expectExact(s.start(s.app("plain"), "--workers", "2"))
}
