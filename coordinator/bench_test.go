package coordinator

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/replicate"
	"github.com/offset-sidecar/offset-sidecar/tracing"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// instantLog is a log that replicates each entry as soon as it is offered.
type instantLog struct {
	events  chan replicate.Event
	entries chan replicate.Entry
}

func (i *instantLog) Events() <-chan replicate.Event                             { return i.events }
func (i *instantLog) Entries() chan<- replicate.Entry                            { return i.entries }
func (i *instantLog) Latest(func(replicate.Record) error) error                  { return nil }
func (i *instantLog) Read(int32, int64, func(replicate.StoredRecord) bool) error { return nil }
func (i *instantLog) ReadBarrier(_ uint64, done func(error))                     { done(nil) }
func (i *instantLog) Resign(uint64)                                              {}
func (i *instantLog) CheckDir() error                                            { return nil }
func (i *instantLog) Full() bool                                                 { return false }

// replicate applies offered entries, and reports them as stored either immediately or one event later.
func (i *instantLog) replicate(ctx context.Context, stored bool) {
	i.events <- replicate.Event{Kind: replicate.Reset}
	i.events <- replicate.Event{Kind: replicate.Active, Term: 1}
	i.apply(ctx, stored)
}

func (i *instantLog) apply(ctx context.Context, stored bool) {
	for index := uint64(1); ; index++ {
		select {
		case e := <-i.entries:
			i.events <- replicate.Event{Kind: replicate.Applied, Term: 1, Sequence: e.Sequence, Index: index, Records: e.Records, Stored: stored}
			if !stored {
				i.events <- replicate.Event{Kind: replicate.Stored, Term: 1, Index: index}
			}
		case <-ctx.Done():
			return
		}
	}
}

// BenchmarkCommit measures the cost of a commit in the coordinator and package group, without the log, using 64 clients
// in a closed loop.
func BenchmarkCommit(b *testing.B) {
	b.Run("alone", func(b *testing.B) { benchmarkCommit(b, true) })
	b.Run("replicated", func(b *testing.B) { benchmarkCommit(b, false) })
}

func benchmarkCommit(b *testing.B, stored bool) {
	i := &instantLog{events: make(chan replicate.Event, 16), entries: make(chan replicate.Entry)}
	c := New(Config{Group: group.DefaultConfig(), CommitTimeout: 5 * time.Second}, i, &onlyOrders{}, slog.New(slog.DiscardHandler), new(tracing.Metrics))
	ctx, cancel := context.WithCancel(b.Context())
	var running sync.WaitGroup
	running.Go(func() { i.replicate(ctx, stored) })
	running.Go(func() {
		if err := c.Run(ctx); err != nil {
			b.Error(err)
		}
	})
	for !c.Status().Active {
		<-c.Status().Changed
	}
	b.ReportAllocs()
	b.ResetTimer()
	var clients sync.WaitGroup
	for n := range 64 {
		clients.Go(func() {
			s := newSession(c, byte(n))
			body, answered := commit("orders", 5), make(chan error, 1)
			for range b.N/64 + 1 {
				s.Ordinal++
				client := s.Client
				client.Ordinal = s.Ordinal
				c.Submit(&Request{Body: body, Client: client, Term: 1, Done: func(_ kmsg.Response, err error) { answered <- err }})
				if err := <-answered; err != nil {
					b.Error(err)
				}
			}
		})
	}
	clients.Wait()
	b.StopTimer()
	cancel()
	running.Wait()
}
