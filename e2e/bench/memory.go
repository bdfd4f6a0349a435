package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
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

// keys measures the cost of a commit with 10,000 and with a million stored offsets, their memory, and the restart
// time.
func (b *bench) keys() error {
	if err := b.createTopic("committed", 1); err != nil {
		return err
	}
	if err := b.createTopic("wide", manyOffsets); err != nil {
		return err
	}
	dir, err := lab.TempDir("keys")
	if err != nil {
		return err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", "keys"}}
	if err := s.Up(); err != nil {
		return err
	}
	defer func() { s.Kill() }()
	var cost []float64
	for _, groups := range []int{10, 1000} {
		load := lab.CommitLoad{Addr: s.Addr(), Topic: "wide", Prefix: "keys", Groups: groups,
			Partitions: manyOffsets, GroupsPerConn: max(1, groups/10), Rounds: 1}
		start := time.Now()
		if result := load.Run(context.Background(), 0); result.Failures() > 0 {
			return fmt.Errorf("failures among %d commits: %v", groups, result.Failed)
		}
		took := time.Since(start)
		if err := b.waitIdle(s.Cmd.Process.Pid); err != nil {
			return err
		}
		before, err := cpuTime(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		all, err := runCommitters(s.Addr(), 64, 4*b.duration)
		if err != nil {
			return err
		}
		after, err := cpuTime(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		cost = append(cost, float64((after-before).Microseconds())/float64(len(all)))
		mb, err := residentMB(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		row(fmt.Sprintf("%d offsets: CPU per OffsetCommit, p99", groups*manyOffsets), "",
			fmt.Sprintf("%.1f µs", cost[len(cost)-1]), quantile(all, 0.99).String())
		row("  RSS; time to commit them all", "", fmt.Sprintf("%.0f MB", mb), took.Round(10*time.Millisecond).String())
	}
	row("  CPU ratio, 1M to 10,000 offsets", "", "", fmt.Sprintf("× %.2f", cost[1]/cost[0]))
	if status, err := s.Terminate(); err != nil || status != 0 {
		return errors.Join(err, fmt.Errorf("the sidecar exited with status %d", status))
	}
	var starts []time.Duration
	for range 3 {
		start := time.Now()
		if err := s.Up(); err != nil {
			return err
		}
		starts = append(starts, time.Since(start))
		if len(starts) == 3 {
			break
		}
		if err := s.Signal(syscall.SIGKILL); err != nil {
			return err
		}
		_, _ = s.Wait()
	}
	mb, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("ready with 1M offsets: after SIGTERM; kill", "", starts[0].Round(10*time.Millisecond).String(),
		slices.Max(starts[1:]).Round(10*time.Millisecond).String())
	row("  RSS after the restart", "", fmt.Sprintf("%.0f MB", mb), "")
	return nil
}

// groups measures the memory left behind by 10,000 groups that are each used once, as by programs that pick a new
// group id on every start.
func (b *bench) groups() error {
	if err := b.createTopic("once", 1); err != nil {
		return err
	}
	dir, err := lab.TempDir("groups")
	if err != nil {
		return err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", "groups"}}
	if err := s.Up(); err != nil {
		return err
	}
	defer func() { s.Kill() }()
	time.Sleep(2 * b.duration)
	before, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	load := lab.CommitLoad{Addr: s.Addr(), Topic: "once", Prefix: "once", Groups: 10_000, Partitions: 1,
		GroupsPerConn: 200, Rounds: 1}
	start := time.Now()
	result := load.Run(context.Background(), 0)
	row("10,000 groups that are used once", "", time.Since(start).Round(time.Second).String(),
		fmt.Sprintf("%d failed", result.Failures()))
	time.Sleep(2 * time.Minute)
	after, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("  RSS before, and two minutes later", "", fmt.Sprintf("%.0f MB", before), fmt.Sprintf("%.0f MB", after))
	return nil
}

// waitIdle waits until a process uses almost no CPU. It sleeps first, because a compaction starts some seconds after
// the writes.
func (b *bench) waitIdle(pid int) error {
	time.Sleep(2 * b.duration)
	for range 60 {
		before, err := cpuTime(pid)
		if err != nil {
			return err
		}
		time.Sleep(time.Second)
		if after, err := cpuTime(pid); err != nil || after-before < 100*time.Millisecond {
			return err
		}
	}
	return errors.New("the sidecar did not become idle")
}
