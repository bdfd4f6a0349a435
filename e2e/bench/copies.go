package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// copies: the memory of three sidecars that keep a million offsets: while these are committed, twice, and after a new start.
func (b *bench) copies() error {
	if err := b.topic("wide", manyOffsets); err != nil {
		return err
	}
	c, err := lab.NewCluster("copies", b.kafka.Addrs(), 3, 3, "--upstream-offsets", "off")
	if err != nil {
		return err
	}
	defer c.Kill()
	if err := c.Up(3); err != nil {
		return err
	}
	each := func(what string, read func(int) (float64, error)) error {
		var all []float64
		for _, s := range c.Sidecars {
			mb, err := read(s.Cmd.Process.Pid)
			if err != nil {
				return err
			}
			all = append(all, mb)
		}
		row(what, "", fmt.Sprintf("%.0f MB", slices.Min(all)), fmt.Sprintf("%.0f MB", slices.Max(all)), "")
		return nil
	}
	row("three sidecars", "", "the least", "the most", "")
	active, err := c.Active()
	if err != nil {
		return err
	}
	load := lab.Commits{Addr: active.Addr(), Topic: "wide", Prefix: "wide", Groups: 1000, Partitions: manyOffsets, Each: 100, Rounds: 2}
	began := time.Now()
	o := load.Run(context.Background(), 0)
	if err := each(fmt.Sprintf("two million commits in %v, %d failed: at most", time.Since(began).Round(time.Second), o.Failures()), peakMB); err != nil {
		return err
	}
	if err := b.calm(active.Cmd.Process.Pid); err != nil {
		return err
	}
	time.Sleep(givenBack)
	if err := each("  at rest after them", residentMB); err != nil {
		return err
	}
	for _, s := range c.Sidecars {
		s.Kill()
	}
	if err := c.Up(3); err != nil {
		return err
	}
	time.Sleep(2 * b.seconds)
	return each("  after a new start", residentMB)
}
