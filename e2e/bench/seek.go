package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	seekRounds, seekPartitions = 9, 4
	seekRecordInterval         = 20 * time.Millisecond // in each partition
)

// seek measures the time from the start of 'groups seek --live' and of 'groups resume' to the first record, in groups
// of two franz-go members with default settings. The groups are mostly idle, so they run at the same time.
func (b *bench) seek() error {
	cases := []struct {
		name string
		opts []kgo.Opt
		seekTimes
	}{
		{name: "KIP-848", opts: []kgo.Opt{kgo.ServerSideBalancer()}},
		{name: "cooperative"},
		{name: "eager", opts: []kgo.Opt{kgo.Balancers(kgo.RangeBalancer())}},
	}
	var running sync.WaitGroup
	errs := make([]error, len(cases))
	for i := range cases {
		c := &cases[i]
		running.Go(func() { c.seekTimes, errs[i] = b.measureSeeks("seek-"+c.name, c.opts) })
	}
	running.Wait()
	if err := errors.Join(errs...); err != nil {
		return err
	}
	show := func(all []time.Duration) string {
		return fmt.Sprintf("%.2f / %.2f s", quantile(all, 0.5).Seconds(), quantile(all, 1).Seconds())
	}
	for _, c := range cases {
		row(c.name+": seek to first record, p50 / max", "", show(c.seeks), "")
		row("  longest gap in the other partitions", "", show(c.gaps), "")
		row("  resume to first record", "", show(c.resumes), "")
	}
	return nil
}

type seekTimes struct{ seeks, gaps, resumes []time.Duration }

// measureSeeks moves and pauses partition 0 of a group and topic with the given name.
func (b *bench) measureSeeks(name string, opts []kgo.Opt) (took seekTimes, err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var seen arrivals
	if err = errors.Join(b.createTopic(name, seekPartitions), b.feed(ctx, name),
		seen.consume(ctx, b.sidecar.Addr(), name, opts), seen.consume(ctx, b.sidecar.Addr(), name, opts)); err != nil {
		return took, err
	}
	binary, err := lab.Binary()
	if err != nil {
		return took, err
	}
	run := func(subcommand string, flags ...string) error {
		args := []string{"groups", subcommand, name, "--topic", name + ":0", "--bootstrap", b.sidecar.Addr(),
			"--execute"}
		_, err := lab.Run(nil, binary, append(args, flags...)...)
		return err
	}
	measure := func(isFirst func(offset int64) bool, subcommand string, flags ...string) (time.Duration, error) {
		time.Sleep(time.Second + rand.N(3*time.Second)) // start anywhere between two heartbeats
		start, arrived := time.Now(), seen.watch(isFirst)
		if err := run(subcommand, flags...); err != nil {
			return 0, err
		}
		select {
		case at := <-arrived:
			return at.Sub(start), nil
		case <-time.After(time.Minute):
			return 0, fmt.Errorf("%s: no record arrived after %s", name, subcommand)
		}
	}
	time.Sleep(10 * time.Second) // until the group is stable and has committed
	for range seekRounds {
		seek, err := measure(func(offset int64) bool { return offset == 1 }, "seek", "--to", "1", "--live")
		took.seeks, took.gaps = append(took.seeks, seek), append(took.gaps, seen.longestGap())
		if err = errors.Join(err, run("pause")); err != nil {
			return took, err
		}
		resume, err := measure(func(int64) bool { return true }, "resume")
		if took.resumes = append(took.resumes, resume); err != nil {
			return took, err
		}
	}
	return took, nil
}

// feed writes records to every partition until ctx ends.
func (b *bench) feed(ctx context.Context, topic string) error {
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.kafka.Addrs()), kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	go func() {
		defer cl.Close()
		for ; ctx.Err() == nil; time.Sleep(seekRecordInterval) {
			for p := range int32(seekPartitions) {
				cl.Produce(ctx, &kgo.Record{Partition: p}, nil)
			}
		}
	}()
	return nil
}

// arrivals records when a group's members receive records.
type arrivals struct {
	mu      sync.Mutex
	last    [seekPartitions]time.Time
	gap     time.Duration           // the longest outside partition 0, since watch
	isFirst func(offset int64) bool // nil once that record has arrived
	arrived chan time.Time
}

// consume runs a member until ctx ends.
func (a *arrivals) consume(ctx context.Context, addr, name string, opts []kgo.Opt) error {
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name)},
		opts...)...)
	if err != nil {
		return err
	}
	go func() {
		defer cl.Close()
		for ctx.Err() == nil {
			cl.PollFetches(ctx).EachRecord(a.add)
		}
	}()
	return nil
}

func (a *arrivals) add(r *kgo.Record) {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	if r.Partition != 0 {
		a.gap, a.last[r.Partition] = max(a.gap, now.Sub(a.last[r.Partition])), now
	} else if a.isFirst != nil && a.isFirst(r.Offset) {
		a.isFirst = nil
		a.arrived <- now
	}
}

// watch returns a channel that gets the time at which the next matching record of partition 0 arrives.
func (a *arrivals) watch(isFirst func(offset int64) bool) <-chan time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.gap, a.isFirst, a.arrived = 0, isFirst, make(chan time.Time, 1)
	return a.arrived
}

func (a *arrivals) longestGap() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.gap
}
