package coordinator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership/mirror"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"
)

// abandoned is a log of imported groups, left by sidecars that have all stopped.
type abandoned struct {
	instantLog
	groups int
}

func (a *abandoned) Latest(yield func(replicate.Record) error) error {
	s, then := group.NewState(group.DefaultConfig()), time.Now().Add(-time.Hour)
	for i := range a.groups {
		id := fmt.Sprintf("group-%07d", i)
		for _, r := range s.Edit(then, func(ed group.Editor) {
			ed.Import(id, group.Offset{Partition: group.Partition{Topic: "orders"}, Offset: int64(i), LeaderEpoch: -1})
			ed.Put(group.ImportRecord, id, append([]byte{0, 1, 13: 1}, "kafka"...)) // one offset was imported
		}).Records {
			if err := yield(replicate.Record(r)); err != nil {
				return err
			}
		}
	}
	return nil
}

// unreachable is an upstream that fails every request.
type unreachable struct{}

var errUnreachable = errors.New("unreachable")

func (unreachable) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	return nil, errUnreachable
}

func (unreachable) Relay(context.Context, string, string, kmsg.Request, time.Time) (kmsg.Response, error) {
	return nil, errUnreachable
}

// BenchmarkActivateAfterLapse activates a coordinator after all claims have lapsed. It reports the longest time for
// which the event loop was blocked, and the total time to mark every group as stale.
func BenchmarkActivateAfterLapse(b *testing.B) {
	const groups = 300_000
	for b.Loop() {
		log := &abandoned{instantLog{events: make(chan replicate.Event, 16), entries: make(chan replicate.Entry)}, groups}
		c := New(Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second}, log, &onlyOrders{}, slog.New(slog.DiscardHandler), new(tracing.Metrics))
		m := NewMirror(c, mirror.Config{
			Modes:        ownership.Modes{Other: ownership.MirrorOffsets},
			Every:        time.Hour,
			Cluster:      "shop",
			PeerIsActive: func() bool { return true },
			Until:        func() time.Time { return time.Time{} },
			ClusterID:    func() string { return "cluster" },
			KafkaID:      func() string { return "" },
		}, unreachable{})
		ctx, cancel := context.WithCancel(b.Context())
		var running sync.WaitGroup
		thread := make(chan int, 1)
		running.Go(func() {
			runtime.LockOSThread()
			thread <- unix.Gettid()
			if err := c.Run(ctx); err != nil {
				b.Error(err)
			}
		})
		loop := <-thread
		log.events <- replicate.Event{Kind: replicate.Reset}
		for there := 0; there < groups; {
			c.readState(func(s *group.State) { there = s.Size().Groups })
		}
		runtime.GC()
		before, began := threadTime(loop), time.Now()
		log.events <- replicate.Event{Kind: replicate.Active, Term: 1}
		running.Go(func() { log.apply(ctx, true) })
		for status := c.Status(); !status.Active; status = c.Status() {
			<-status.Changed
		}
		longest := threadTime(loop) - before // it was idle until then
		running.Go(func() { m.Run(ctx) })
		for marked := 0; marked < groups; time.Sleep(time.Millisecond) {
			at := threadTime(loop)
			c.readState(func(*group.State) { longest = max(longest, threadTime(loop)-at) })
			marked = int(c.metrics.Value(tracing.RaftAppendRecords))
		}
		b.ReportMetric(float64(longest.Microseconds())/1000, "ms-longest")
		b.ReportMetric(time.Since(began).Seconds(), "s-all")
		cancel()
		running.Wait()
	}
}
