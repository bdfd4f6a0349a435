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

// readers measures the latency, cost and throughput of reading __consumer_offsets.
func (b *bench) readers() error {
	if err := errors.Join(b.createTopic("committed", int32(wideLoad.partitions)), b.createTopic("wide", manyOffsets)); err != nil {
		return err
	}
	if err := firstCommit(b.sidecar, "before-readers"); err != nil {
		return err
	}
	if err := b.readerDelays(); err != nil {
		return err
	}
	c, err := lab.NewCluster("readers", b.kafka.Addrs(), 1, 1)
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(1); err != nil {
		return err
	}
	return errors.Join(b.readersCost(c.Sidecars[0].Addr()), readWholeLog(c.Sidecars[0].Addr()))
}

// tailOffsetsTopic reads __consumer_offsets from its end until stop is called. It calls onRecords for each response
// that has records.
func tailOffsetsTopic(addr string, onRecords func(records int)) (stop func(), err error) {
	conn, err := lab.Dial(addr)
	if err != nil {
		return nil, err
	}
	req := lab.OffsetsTopicFetch()
	if _, err := conn.Fetch(req, true); err != nil {
		conn.Close()
		return nil, err
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		for n, err := 0, error(nil); err == nil; {
			if n, err = conn.Fetch(req, false); n > 0 {
				onRecords(n)
			}
		}
	})
	return func() { conn.Close(); reading.Wait() }, nil
}

// readerDelays measures the time from a commit's acknowledgement until a reader receives it, at each of three
// sidecars.
func (b *bench) readerDelays() error {
	c, err := lab.NewCluster("delays", b.kafka.Addrs(), 3, 3)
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
		took, err := measureReaderDelays(active.Addr(), s.Addr())
		if err != nil {
			return err
		}
		where := map[bool]string{true: "the active sidecar", false: "a follower"}[s == active]
		row("commit to reader at "+where+", p50, p99", "", quantile(took, 0.5).String(),
			quantile(took, 0.99).String())
	}
	return nil
}

func measureReaderDelays(commitAt, readAt string) (took []time.Duration, err error) {
	conn, err := lab.Dial(commitAt)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	time.Sleep(time.Second) // let every replica catch up
	const n = 500
	arrived := make(chan time.Time, n)
	stop, err := tailOffsetsTopic(readAt, func(int) { arrived <- time.Now() })
	if err != nil {
		return nil, err
	}
	defer stop()
	for i := range int64(n) {
		time.Sleep(2 * time.Millisecond)
		if err := conn.Commit("delayed", "committed", 1, i); err != nil {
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

// readersCost measures commit throughput over 64 connections, alternating between no readers and 20.
func (b *bench) readersCost(addr string) error {
	var rates [2][]float64
	var read atomic.Int64
	expected := 0
	for round := range 2 * againstRounds {
		var stops []func()
		for range round % 2 * 20 {
			stop, err := tailOffsetsTopic(addr, func(records int) { read.Add(int64(records)) })
			if err != nil {
				return err
			}
			stops = append(stops, stop)
		}
		took, err := runCommitters(addr, busyLoad, b.duration*2/5)
		time.Sleep(200 * time.Millisecond) // for the last records
		for _, stop := range stops {
			stop()
		}
		if err != nil {
			return err
		}
		rates[round%2], expected = append(rates[round%2],
			float64(len(took))/(b.duration*2/5).Seconds()), expected+len(stops)*len(took)
	}
	without, with := median(rates[0]), median(rates[1])
	row("commits without readers, and with 20", fmt.Sprintf("%.0f/s", without),
		fmt.Sprintf("%.0f/s", with), fmt.Sprintf("× %.2f", with/without))
	row("  share of commits that readers received", "", percent(float64(read.Load())/float64(expected)), "")
	return nil
}

// readWholeLog measures how long franz-go takes to read a million keys from offset 0.
func readWholeLog(addr string) error {
	load := lab.CommitLoad{Addr: addr, Topic: "wide", Prefix: "million", Groups: 1000,
		Partitions: manyOffsets, GroupsPerConn: 100, Rounds: 1}
	if result := load.Run(context.Background(), 0); result.Failures() > 0 {
		return fmt.Errorf("commits failed: %v", result.Failed)
	}
	start := time.Now()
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
	row("a million keys read from offset 0", "", time.Since(start).Round(10*time.Millisecond).String(), "")
	return nil
}
