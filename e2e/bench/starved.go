package main

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// starved measures commit latency and counts elections while three sidecars have a tenth of a core each. It runs for
// twelve times -time.
func (b *bench) starved() error {
	if err := b.createTopic("starved", 1); err != nil {
		return err
	}
	c, err := lab.NewCluster("starved", b.kafka.Addrs(), 3, 3)
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(3); err != nil {
		return err
	}
	for i, s := range c.Sidecars {
		quota, err := lab.NewCPULimit(fmt.Sprint("bench-", i), 100)
		if err != nil {
			return err
		}
		defer func() { s.Kill(); quota.Remove() }()
		if err := quota.AddProcess(s.Process); err != nil {
			return err
		}
	}
	leader, err := c.Active()
	if err != nil {
		return err
	}
	before, err := leader.Members()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 12*b.duration)
	defer cancel()
	load := lab.CommitLoad{Addr: leader.Addr(), Topic: "starved", Prefix: "starved", Groups: 3, Partitions: 1}
	result := load.Run(ctx, 0)
	after, err := leader.Members()
	if err != nil {
		return err
	}
	row("three sidecars with 0.1 cores each", "", fmt.Sprintf("%d commits", result.Commits),
		fmt.Sprintf("%d failed", result.Failures()))
	row("  p50, p99, slowest", quantile(result.Latencies, 0.5).Round(time.Millisecond).String(),
		quantile(result.Latencies, 0.99).Round(time.Millisecond).String(),
		quantile(result.Latencies, 1).Round(time.Millisecond).String())
	row("  elections", "", fmt.Sprint(after.Term-before.Term), "")
	return nil
}
