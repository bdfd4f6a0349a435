package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// copies measures the memory of three replicas while a million offsets are committed twice, afterwards, and after a
// restart.
func (b *bench) copies() error {
	if err := b.createTopic("wide", manyOffsets); err != nil {
		return err
	}
	c, err := lab.NewCluster("copies", b.kafka.Addrs(), 3, 3)
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(3); err != nil {
		return err
	}
	memoryRow := func(what string, read func(int) (float64, error)) error {
		var all []float64
		for _, s := range c.Sidecars {
			mb, err := read(s.Cmd.Process.Pid)
			if err != nil {
				return err
			}
			all = append(all, mb)
		}
		row(what, "", fmt.Sprintf("%.0f MB", slices.Min(all)), fmt.Sprintf("%.0f MB", slices.Max(all)))
		return nil
	}
	row("three sidecars", "", "min", "max")
	active, err := c.Active()
	if err != nil {
		return err
	}
	load := lab.CommitLoad{Addr: active.Addr(), Topic: "wide", Prefix: "wide", Groups: 1000,
		Partitions: manyOffsets, GroupsPerConn: 100, Rounds: 2}
	start := time.Now()
	result := load.Run(context.Background(), 0)
	if err := memoryRow(fmt.Sprintf("2M offsets in %v, %d failed: peak RSS", time.Since(start).Round(time.Second), result.Failures()), peakMB); err != nil {
		return err
	}
	if err := b.waitIdle(active.Cmd.Process.Pid); err != nil {
		return err
	}
	time.Sleep(settleTime)
	if err := memoryRow("  RSS when idle", residentMB); err != nil {
		return err
	}
	for _, s := range c.Sidecars {
		s.Kill()
	}
	if err := c.Up(3); err != nil {
		return err
	}
	time.Sleep(2 * b.duration)
	return memoryRow("  RSS after a restart", residentMB)
}
