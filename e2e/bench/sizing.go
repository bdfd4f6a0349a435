package main

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// sizing measures the cost of storing and mirroring offsets. Each measurement lasts twelve times -time.
func (b *bench) sizing() error {
	if err := b.createTopic("wide", manyOffsets); err != nil {
		return err
	}
	for _, mode := range []string{"off", "mirror"} {
		if err := b.steadyCommits(mode); err != nil {
			return err
		}
	}
	return nil
}

// steadyCommits prints the CPU use of a single sidecar while 10,000 offsets change every 5 s.
func (b *bench) steadyCommits(mode string) error {
	dir, err := lab.TempDir("steady")
	if err != nil {
		return err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir,
		Args: []string{"--cluster", mode, "--upstream-offsets", mode}}
	if err := s.Up(); err != nil {
		return err
	}
	defer s.Kill()
	if err := firstCommit(s, "first-"+mode); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	load := lab.CommitLoad{Addr: s.Addr(), Topic: "wide", Prefix: mode, Groups: 10, Partitions: manyOffsets,
		Interval: commitInterval}
	done := make(chan *lab.LoadResult, 1)
	go func() { done <- load.Run(ctx, 0) }()
	time.Sleep(3 * commitInterval) // until the groups are imported
	cores, err := b.coresUsed(s)
	if err != nil {
		return err
	}
	cancel()
	row("10,000 offsets every 5 s, "+mode, "", fmt.Sprintf("%.4f cores", cores[0]),
		fmt.Sprintf("%d failed", (<-done).Failures()))
	return nil
}

// coresUsed returns each sidecar's average CPU use over the next twelve times -time.
func (b *bench) coresUsed(sidecars ...*lab.Sidecar) ([]float64, error) {
	before := make([]time.Duration, len(sidecars))
	for i, s := range sidecars {
		var err error
		if before[i], err = cpuTime(s.Cmd.Process.Pid); err != nil {
			return nil, err
		}
	}
	period := 12 * b.duration
	time.Sleep(period)
	var cores []float64
	for i, s := range sidecars {
		after, err := cpuTime(s.Cmd.Process.Pid)
		if err != nil {
			return nil, err
		}
		cores = append(cores, (after-before[i]).Seconds()/period.Seconds())
	}
	return cores, nil
}
