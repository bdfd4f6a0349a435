//go:build e2e

package seek

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

const livenessStall = 30 * time.Second

// probed is a group with its own sidecar, and a topic of the same name.
type probed struct {
	*testing.T
	kafka   *lab.Kafka
	sidecar *lab.Sidecar
	name    string
}

// await waits for a status, and for a verdict with the given words.
func (p probed) await(status string, words ...string) {
	p.Helper()
	p.awaitReport(func(r *report.Report) bool {
		isMissing := func(word string) bool { return !strings.Contains(r.Verdict+r.Evidence, word) }
		return r.Status == status && !slices.ContainsFunc(words, isMissing)
	})
}

// keepsPassing checks the probe for longer than a hung consumer takes to fail it.
func (p probed) keepsPassing() {
	p.Helper()
	for range (livenessStall + 15*time.Second) / time.Second {
		if passes, body := probeConsumers(p.T, p.sidecar); !passes {
			p.Fatal(body)
		}
		time.Sleep(time.Second)
	}
}

func (p probed) awaitFailure() {
	p.Helper()
	wait.For(p.T, "the probe fails", func() bool { passes, _ := probeConsumers(p.T, p.sidecar); return !passes })
}

// consume starts a consumer that commits each record for which handle returns true.
func (p probed) consume(handle func(*kgo.Record) bool) *kgo.Client {
	c := rig.NewClient(p.T, p.sidecar.Addr(), kgo.ConsumerGroup(p.name), kgo.ConsumeTopics(p.name), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	var running sync.WaitGroup
	running.Go(func() {
		for ctx := p.Context(); ctx.Err() == nil; {
			fetches := c.PollRecords(ctx, 1)
			if fetches.IsClientClosed() {
				return
			}
			for r := range fetches.RecordsAll() {
				if handle(r) {
					_ = c.CommitRecords(ctx, r)
				}
			}
		}
	})
	p.Cleanup(running.Wait)
	return c
}

func (p probed) quietTopic() {
	rig.Produce(p.T, p.kafka.Addrs(), rig.CreateTopic(p.T, p.kafka, p.name, 1), 0, 10)
}

func (p probed) busyTopic() *rig.LiveGroup {
	return rig.NewLiveGroup(p.T, p.kafka, p.sidecar.Addr(), p.name)
}

// aborter lets a consumer read a quiet topic, and returns a function that aborts 20 kB after 2 s.
func (p probed) aborter() (abort func()) {
	p.quietTopic()
	p.consume(func(*kgo.Record) bool { return true })
	p.await("idle")
	c := rig.NewClient(p.T, p.kafka.Addrs(), kgo.TransactionalID(p.name), kgo.DefaultProduceTopic(p.name),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	return func() {
		err := c.BeginTransaction()
		for i := 0; i < 20 && err == nil; i++ {
			err = c.ProduceSync(p.Context(), kgo.SliceRecord(make([]byte, 1000))).FirstErr()
		}
		if time.Sleep(2 * time.Second); err == nil {
			err = c.EndTransaction(p.Context(), kgo.TryAbort)
		}
		if err != nil && p.Context().Err() == nil {
			p.Error(err)
		}
	}
}

// stopsAt starts a worker, and waits until a record with the given value has made it drop out or leave.
func (p probed) stopsAt(value, worker string) {
	g, w := p.busyTopic(), rig.AllWorkers()[worker]
	w.Client = w.WithMode(w.Mode, "E2E_MAX_POLL_MS=20000")
	g.Start(p.T, w)
	g.Append(p.T, 3, 1, value)
	p.await("unread")
}

var probedConsumers = map[string]func(p probed){
	"commits-last-offset": func(p probed) {
		p.quietTopic()
		p.consume(func(r *kgo.Record) bool { r.Offset--; return true })
		p.await("idle", "is healthy", "commits the last record's offset")
		p.keepsPassing()
	},
	"aborted-once": func(p probed) {
		p.aborter()()
		p.keepsPassing()
		p.await("idle", "is healthy")
	},
	"keeps-aborting": func(p probed) {
		rig.Repeat(p.T, p.aborter())
		p.keepsPassing()
		p.await("idle", "is healthy")
	},
	"position-elsewhere": func(p probed) {
		g := p.busyTopic()
		old := p.consume(func(*kgo.Record) bool { return true })
		g.WaitCommitted(p.T)
		p.await("moving", "is healthy")
		old.Close()
		p.consume(func(*kgo.Record) bool { return false })
		p.keepsPassing()
		p.await("uncommitted", "not known yet")
	},
	"fills-first-batch": func(p probed) {
		var full atomic.Bool
		p.quietTopic()
		old := p.consume(func(*kgo.Record) bool { return true })
		p.await("idle")
		old.Close()
		p.consume(func(*kgo.Record) bool { return full.Load() })
		rig.Produce(p.T, p.kafka.Addrs(), p.name, 10, 50)
		p.keepsPassing()
		p.await("uncommitted", "first batch")
		full.Store(true)
		rig.Produce(p.T, p.kafka.Addrs(), p.name, 50, 100)
		p.await("idle", "is healthy")
	},
	"kafkajs-hangs":    func(p probed) { p.stopsAt("hang", "kafkajs-eager-auto"); p.awaitFailure() },
	"librdkafka-hangs": func(p probed) { p.stopsAt("hang", "librdkafka-eager-auto"); p.awaitFailure() },
	"kip848-hangs":     func(p probed) { p.stopsAt("hang", "librdkafka-kip848-batch"); p.awaitFailure() },
	"unsubscribes":     func(p probed) { p.stopsAt("unsubscribe", "librdkafka-eager-auto"); p.keepsPassing() },
	"goes-silent":      func(p probed) { p.stopsAt("unsubscribe", "librdkafka-eager-batch"); p.keepsPassing() },
	"stuck-then-hangs": func(p probed) {
		var stuck, hung atomic.Bool
		g := p.busyTopic()
		p.consume(func(r *kgo.Record) bool { return !hung.Load() && (r.Partition > 0 || !stuck.Load()) })
		g.WaitCommitted(p.T)
		stuck.Store(true)
		p.await("stalled", "1 of 4 partitions")
		p.awaitFailure()
		hung.Store(true)
		p.await("stalled", "4 of 4 partitions")
		p.awaitFailure()
	},
	"slow": func(p probed) {
		g := p.busyTopic()
		for partition := range rig.Partitions {
			g.Append(p.T, partition, 1200, "record")
		}
		p.consume(func(*kgo.Record) bool { time.Sleep(time.Second / 3); return true })
		p.keepsPassing()
		p.await("behind", "too slow", "records a second, while", "More consumers could help", "without a commit")
	},
}

func TestStatusVerdictAndProbeOfConsumers(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "each consumer needs more than a minute")
	k := rig.SharedLiveKafka(t)
	rig.RunEach(t, probedConsumers, len(probedConsumers), func(t *testing.T, name string, test func(probed)) {
		s := rig.StartSidecar(t, k, "--liveness-stall", livenessStall.String(), "--lag-every", "3s")
		test(probed{t, k, s, "probed-" + name})
	})
}
