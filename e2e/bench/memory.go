package main

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

const (
	limitMiB       = 256 // the memory limit in the example manifests
	manyGroups     = 100
	manyOffsets    = 1000 // per group
	commitInterval = 5 * time.Second
)

// memory runs groups with many partitions against a sidecar with a memory limit. Each load lasts up to twelve times
// -time.
func (b *bench) memory() error {
	if err := b.createTopic("wide", manyOffsets); err != nil {
		return err
	}

	// Each load has its own groups, or its sidecar would import those of the previous load.
	for _, load := range []struct {
		name string
		lab.CommitLoad
	}{
		{"100 groups × 1,000 partitions every 5 s",
			lab.CommitLoad{Prefix: "steady", Groups: manyGroups, Partitions: manyOffsets, Interval: commitInterval}},
		{"300 groups × 1,000 partitions, once each",
			lab.CommitLoad{Prefix: "burst", Groups: 300, Partitions: manyOffsets, GroupsPerConn: 5, Rounds: 1}},
		{"4,096 connections every second",
			lab.CommitLoad{Prefix: "crowd", Groups: 4096, Partitions: 1, Interval: time.Second}},
	} {
		if err := b.runWithMemoryLimit(load.name, load.CommitLoad); err != nil {
			return err
		}
	}
	return nil
}

// runWithMemoryLimit runs a load against a new sidecar with limitMiB of memory, and prints the results.
func (b *bench) runWithMemoryLimit(name string, load lab.CommitLoad) error {
	dir, err := lab.TempDir("cramped")
	if err != nil {
		return err
	}
	cgroup, err := lab.NewMemoryLimit("bench", limitMiB<<20)
	if err != nil {
		return err
	}
	defer cgroup.Remove()
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir,
		Args: []string{"--cluster", "cramped"}}
	cgroup.Confine(s)
	if err := s.Up(); err != nil {
		return err
	}
	defer func() { s.Kill() }()
	load.Addr = s.Addr()
	load.Topic = "wide"
	if err := firstCommit(s, "first"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 12*b.duration)
	defer cancel()
	go func() { // stop the load if the sidecar dies
		select {
		case <-s.Done():
			cancel()
		case <-ctx.Done():
		}
	}()
	start := time.Now()
	result := load.Run(ctx, 0)
	lasted := time.Since(start)
	peak, _ := cgroup.Peak()
	row(name+", 256 MiB", "", fmt.Sprintf("%d commits", result.Commits),
		fmt.Sprintf("%d failed", result.Failures()))
	if result.Failures() > 0 {
		row("  errors", "", "", fmt.Sprint(result.Failed))
	}
	row("  p50, p99, slowest", quantile(result.Latencies, 0.5).Round(time.Millisecond).String(),
		quantile(result.Latencies, 0.99).Round(time.Millisecond).String(),
		quantile(result.Latencies, 1).Round(time.Millisecond).String())
	if err := cgroup.Check(); err != nil || !s.Alive() {
		row("  died or exceeded its limit within", "", lasted.Round(time.Second).String(), fmt.Sprint(err))
		return nil
	}
	used, err := cpuTime(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	mb, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("  peak memory with page cache; RSS", "", fmt.Sprintf("%.0f MB", float64(peak)/1e6), fmt.Sprintf("%.0f MB", mb))
	row("  CPU", "", fmt.Sprintf("%.2f cores", used.Seconds()/lasted.Seconds()),
		fmt.Sprintf("%.0f µs/offset", float64(used.Microseconds())/float64(max(1, result.Commits*load.Partitions))))
	if err := load.Verify(result); err != nil {
		row("  offsets", "", "WRONG", err.Error())
	}
	start = time.Now()
	if _, err := s.Terminate(); err != nil {
		row("  SIGTERM", "", "no exit", err.Error())
		return nil
	}
	row("  SIGTERM to exit", "", time.Since(start).Round(time.Millisecond).String(), "")
	return nil
}
