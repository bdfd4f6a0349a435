package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kgo"
)

// readers: what readers of __consumer_offsets get, and what they cost.
func (b *bench) readers() error {
	if err := errors.Join(b.topic("committed", 1), b.topic("wide", manyOffsets)); err != nil {
		return err
	}
	if err := b.readerDelays(); err != nil {
		return err
	}
	c, err := lab.NewCluster("readers", b.kafka.Addrs(), 1, 1, "--upstream-offsets", "off")
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(1); err != nil {
		return err
	}
	return errors.Join(b.readersCost(c.Sidecars[0].Addr()), wholeLog(c.Sidecars[0].Addr()))
}

// follow reads the log from its end on, and calls got for each reply with records, until stop is called.
func follow(addr string, got func(records int)) (stop func(), err error) {
	w, err := lab.Dial(addr)
	if err != nil {
		return nil, err
	}
	req := lab.FetchOfLog()
	if _, err := w.Fetch(req, true); err != nil {
		w.Close()
		return nil, err
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		for n, err := 0, error(nil); err == nil; {
			if n, err = w.Fetch(req, false); n > 0 {
				got(n)
			}
		}
	})
	return func() { w.Close(); reading.Wait() }, nil
}

// readerDelays: from a commit's acknowledgement until a reader has it, at each of three sidecars.
func (b *bench) readerDelays() error {
	c, err := lab.NewCluster("delays", b.kafka.Addrs(), 3, 3, "--upstream-offsets", "off")
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(3); err != nil {
		return err
	}
	active, err := c.Active()
	if err != nil {
		return err
	}
	for _, s := range c.Sidecars {
		took, err := delays(active.Addr(), s.Addr())
		if err != nil {
			return err
		}
		where := map[bool]string{true: "the active sidecar", false: "another"}[s == active]
		row("commit to reader at "+where+", p50, p99", "", quantile(took, 0.5).String(), quantile(took, 0.99).String(), "≤ 5 ms")
	}
	return nil
}

func delays(commitAt, readAt string) (took []time.Duration, err error) {
	w, err := lab.Dial(commitAt)
	if err != nil {
		return nil, err
	}
	defer w.Close()
	time.Sleep(time.Second) // until every copy has the commits before
	const n = 500
	arrived := make(chan time.Time, n)
	stop, err := follow(readAt, func(int) { arrived <- time.Now() })
	if err != nil {
		return nil, err
	}
	defer stop()
	for i := range int64(n) {
		time.Sleep(2 * time.Millisecond)
		if err := w.Commit("delayed", "committed", 1, i); err != nil {
			return nil, err
		}
		acknowledged := time.Now()
		select {
		case at := <-arrived:
			took = append(took, max(at.Sub(acknowledged), 0))
		case <-time.After(5 * time.Second):
			return nil, errors.New("a commit has not reached the reader")
		}
	}
	return took, nil
}

// readersCost: commits over 64 connections, without readers and with 20, in turns.
func (b *bench) readersCost(addr string) error {
	var rates [2][]float64
	var read atomic.Int64
	due := 0
	for round := range 2 * againstRounds {
		var stops []func()
		for range round % 2 * 20 {
			stop, err := follow(addr, func(records int) { read.Add(int64(records)) })
			if err != nil {
				return err
			}
			stops = append(stops, stop)
		}
		took, err := commits(addr, 64, b.seconds*2/5)
		time.Sleep(200 * time.Millisecond) // for the last records
		for _, stop := range stops {
			stop()
		}
		if err != nil {
			return err
		}
		rates[round%2], due = append(rates[round%2], float64(len(took))/(b.seconds*2/5).Seconds()), due+len(stops)*len(took)
	}
	without, with := median(rates[0]), median(rates[1])
	row("commits without readers, and with 20", fmt.Sprintf("%.0f/s", without), fmt.Sprintf("%.0f/s", with), fmt.Sprintf("× %.2f", with/without), "≥ 0.9")
	row("  of the commits the readers got", "", percent(float64(read.Load())/float64(due)), "", "")
	return nil
}

// wholeLog: franz-go reads a million keys from offset 0.
func wholeLog(addr string) error {
	load := lab.Commits{Addr: addr, Topic: "wide", Prefix: "wide", Groups: 1000, Partitions: manyOffsets, Each: 100, Rounds: 1}
	if o := load.Run(context.Background(), 0); o.Failures() > 0 {
		return fmt.Errorf("commits have failed: %v", o.Failed)
	}
	began := time.Now()
	client, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ConsumeTopics("__consumer_offsets"))
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for left := load.Groups * load.Partitions; left > 0; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("%d keys are not read: %w", left, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if bytes.Contains(r.Key, []byte(load.Prefix)) {
				left--
			}
		})
	}
	row("a million keys read from offset 0", "", time.Since(began).Round(10*time.Millisecond).String(), "", "≤ 10 s")
	return nil
}
