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
	if err := b.topic("starved", 1); err != nil {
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
		quota, err := lab.NewStarved(fmt.Sprint("bench-", i), 100)
		if err != nil {
			return err
		}
		defer func() { s.Kill(); quota.Remove() }()
		if err := quota.Take(s.Process); err != nil {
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
	ctx, cancel := context.WithTimeout(context.Background(), 12*b.seconds)
	defer cancel()
	load := lab.Commits{Addr: leader.Addr(), Topic: "starved", Prefix: "starved", Groups: 3, Partitions: 1}
	o := load.Run(ctx, 0)
	after, err := leader.Members()
	if err != nil {
		return err
	}
	row("three sidecars with 0.1 cores each", "", fmt.Sprintf("%d commits", o.Commits), fmt.Sprintf("%d failed", o.Failures()), "0 failed")
	row("  p50, p99, slowest", "", quantile(o.Took, 0.5).Round(time.Millisecond).String(),
		quantile(o.Took, 0.99).Round(time.Millisecond).String(), quantile(o.Took, 1).Round(time.Millisecond).String())
	row("  elections", "", fmt.Sprint(after.Term-before.Term), "", "0")
	return nil
}
