//go:build e2e

package frameworks

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// replayWorkers returns an application for each client library, and the frameworks that commit in ways of their own.
func replayWorkers(t *testing.T) map[string]rig.Worker {
	frameworks, workers := rig.Frameworks(t), rig.AllWorkers()
	return map[string]rig.Worker{
		"java": frameworks["java-auto"], "librdkafka": frameworks["librdkafka"],
		"franz-go": workers["franz-go-cooperative-auto"], "sarama": workers["sarama-eager-auto"],
		"kafka-go": workers["kafka-go-eager-auto"], "kafkajs": workers["kafkajs-eager-auto"],
		"pekko": frameworks["pekko"], "arroyo": frameworks["arroyo"], "connect": frameworks["connect"],
	}
}

// newQuietApplication returns an application without instances, whose group is at the end of a topic that gets no records.
func newQuietApplication(t *testing.T, addr, name string, w rig.Worker) *application {
	a := &application{LiveGroup: rig.NewLiveGroup(t, rig.SharedLiveKafka(t), addr, name), worker: w}
	a.stopFlow(t)
	a.startAfter(t, 1)
	return a
}

// Each client is rewound to a transaction's marker, with a backlog ahead. Its progress must reach Kafka, and outlast it.
func TestReplayKeepsItsProgress(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	addr := rig.StartSidecar(t, k, "--cluster", groupName(t)).Addr()

	rig.RunEach(t, replayWorkers(t), 5, func(t *testing.T, name string, w rig.Worker) {
		a := newQuietApplication(t, addr, groupName(t), w)
		marker, committed := writeTransactions(t, k, a.Name)
		backlog := a.Append(t, 0, 1, "backlog")
		instance := a.Join(t, w)
		a.Monitors[0].WaitWithin(t, 0, time.Now(), backlog+1, rig.NoLimit)
		a.Append(t, 0, 40_000, "backlog")
		a.WaitRead(t, 0, time.Time{}, backlog, backlog+10)

		began := time.Now()
		t.Log(a.Run(t, "seek", a.SeekFlags(0, marker)...))
		replay := a.awaitReplay(t, began, committed)
		if held := replay[1].At.Sub(replay[0].At); name == "arroyo" || name == "connect" {
			rig.CheckTime(t, "the wait at the first gate, without a commit", held, 2*group.GateWait)
		} else {
			rig.CheckTime(t, "the wait at the first gate", held, group.GateWait-time.Second)
		}

		// The old offset is no sign of progress, so this waits for a later one.
		reached := slices.MaxFunc(a.Reads(0, time.Time{}), func(x, y rig.Read) int { return int(x.Offset - y.Offset) }).Offset
		stored := a.Monitors[1].WaitWithin(t, 0, time.Now(), reached+1, rig.NoLimit)
		t.Logf("Kafka has offset %d after %v", stored, time.Since(began).Round(time.Second))
		instance.Kill()

		restarted := time.Now()
		a.Join(t, w)
		if first := a.firstRead(t, 0, restarted); first < stored {
			t.Errorf("offset %d was stored, but the next instance begins at %d", stored, first)
		}
	})
}

// writeTransactions adds some to partition 0, of which the second is aborted. It returns the offset of the first marker,
// and those of the committed records after it.
func writeTransactions(t *testing.T, k *lab.Kafka, topic string) (marker int64, committed []int64) {
	producer := rig.NewClient(t, k.Addrs(), kgo.TransactionalID(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.GzipCompression())) // kafkajs has no other codec
	for i := range 6 {
		rig.Check(t, producer.BeginTransaction())
		var records []*kgo.Record
		for range 5 {
			records = append(records, &kgo.Record{Topic: topic, Key: []byte("key"), Value: []byte("record")})
		}
		rig.Check(t, producer.ProduceSync(rig.Context(t), records...).FirstErr())
		rig.Check(t, producer.EndTransaction(rig.Context(t), kgo.TransactionEndTry(i != 1)))

		for _, r := range records {
			if i == 0 {
				marker = r.Offset + 1
			} else if i > 1 {
				committed = append(committed, r.Offset)
			}
		}
	}

	// The last marker is written after EndTransaction has returned.
	admin := kadm.NewClient(producer)
	wait.For(t, "the last marker", func() bool {
		ends, _ := admin.ListEndOffsets(rig.Context(t), topic)
		end, _ := ends.Lookup(topic, 0)
		return end.Offset == committed[len(committed)-1]+2
	})
	return marker, committed
}

// awaitReplay waits until some offsets of partition 0 have been read again, and returns the reads up to the last of them.
func (a *application) awaitReplay(t *testing.T, since time.Time, offsets []int64) (replay []rig.Read) {
	t.Helper()
	wait.NoError(t, func() error {
		replay = slices.DeleteFunc(a.Reads(0, since), func(r rig.Read) bool { return r.Offset > offsets[len(offsets)-1] })
		for _, offset := range offsets {
			if !slices.ContainsFunc(replay, func(r rig.Read) bool { return r.Offset == offset }) {
				return fmt.Errorf("offset %d was not replayed", offset)
			}
		}
		return nil
	})
	return replay
}

// kafka-go rejoins and fetches the whole replay while its application hangs, so both gates open. The application then
// commits its old record.
func TestApplicationThatHangsDuringARewindSkipsNothing(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	addr := rig.StartSidecar(t, rig.SharedLiveKafka(t), "--cluster", groupName(t)).Addr()
	a := newQuietApplication(t, addr, groupName(t), rig.AllWorkers()["kafka-go-eager-batch"])
	target := a.End(0)
	a.Append(t, 0, 30, "slow")
	a.startAfter(t, 1)
	outage := a.Append(t, 0, 1, "outage")
	instance := a.Join(t, a.worker)
	a.WaitRead(t, 0, time.Time{}, outage, outage+1)

	began := time.Now()
	rig.CheckContains(t, a.Run(t, "seek", a.SeekFlags(0, target)...), "waiting for a commit", "no commit has confirmed the replay")
	a.WaitRead(t, 0, began, target, target+3)
	instance.Kill()

	restarted := time.Now()
	a.Join(t, a.worker)
	if first := a.firstRead(t, 0, restarted); first != target {
		t.Errorf("no record of the replay from %d was committed, but it continues at %d", target, first)
	}
}

// kafkajs applies auto.offset.reset by committing -2, and would fetch the expired offset forever if that were dropped.
func TestKafkajsResetsATargetThatHasExpired(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	k := rig.SharedLiveKafka(t)
	addr := rig.StartSidecar(t, k, "--cluster", groupName(t)).Addr()
	a := newQuietApplication(t, addr, groupName(t), rig.AllWorkers()["kafkajs-eager-auto"])
	last := a.Append(t, 0, 20, "record")
	a.Join(t, a.worker)
	a.WaitCommitted(t)

	a.Run(t, "pause")
	a.Run(t, "seek", a.SeekFlags(0, 1)...)
	var expired kadm.Offsets
	expired.AddOffset(a.Name, 0, last-10, -1)
	_, err := rig.NewAdmin(t, k.Addrs()).DeleteRecords(rig.Context(t), expired)
	rig.Check(t, err)

	began := time.Now()
	a.Run(t, "resume")
	a.CheckReplayed(t, 0, began, last-10)
	a.WaitCommitted(t)
}

// 0.10.0 has deferred a true commit in one group, and a stale one in the other.
func TestRewindsOfTheLastReleaseEndSafelyInARollingUpgrade(t *testing.T) {
	t.Parallel()
	c := rig.OlderCluster(t, rig.SharedLiveKafka(t), rig.VersionLatest)
	rewind := func(name string, w rig.Worker, replay, ahead int) (a *application, instance *lab.Process, target int64) {
		a = newQuietApplication(t, rig.BootstrapAddrs(c), "upgraded-"+name, w)
		target = a.End(0)
		a.startAfter(t, replay)
		next := a.End(0)
		a.Append(t, 0, ahead, "backlog")
		instance = a.Join(t, w)
		a.WaitRead(t, 0, time.Time{}, next, next+10)

		a.Background(t, "seek", a.SeekFlags(0, target)...)
		a.WaitRead(t, 0, time.Time{}, target, target+1)
		wait.For(t, "a deferred commit", func() bool { return a.describe(t).Offsets[0].Stored != nil })
		return a, instance, target
	}
	honest, _, _ := rewind("true", rig.Frameworks(t)["librdkafka"], 5, 40_000)
	stale, instance, target := rewind("stale", rig.Frameworks(t)["franz-go"], 20_000, 300)

	for _, s := range c.Sidecars {
		rig.Upgrade(t, c, s)
	}
	reads := honest.Reads(0, time.Time{})
	honest.Monitors[1].WaitWithin(t, 0, time.Now(), reads[len(reads)-1].Offset, rig.NoLimit)

	instance.Kill()
	reads = stale.Reads(0, time.Time{})
	reached, restarted := reads[len(reads)-1].Offset, time.Now()
	stale.Join(t, stale.worker)
	if first := stale.firstRead(t, 0, restarted); first < target || first > reached+1 {
		t.Errorf("the replay from %d had reached offset %d, and continues at %d", target, reached, first)
	}
}
