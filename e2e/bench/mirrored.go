package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// settleTime is how long a sidecar is left idle before its memory is measured.
const settleTime = 30 * time.Second

// mirrored measures a sidecar's memory while a million offsets are committed and mirrored, and afterwards. With
// -against, it measures the other build first.
func (b *bench) mirrored() error {
	if err := b.createTopic("wide", manyOffsets); err != nil {
		return err
	}
	if b.other != "" {
		if err := b.mirrorMillion("other", func(cmd *exec.Cmd) { cmd.Path = b.other }); err != nil {
			return err
		}
	}
	return b.mirrorMillion("this", nil)
}

func (b *bench) mirrorMillion(build string, command func(*exec.Cmd)) error {
	dir, err := lab.TempDir("mirrored")
	if err != nil {
		return err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", "mirrored-" + build}, Command: command}
	if err := s.Up(); err != nil {
		return err
	}
	defer s.Kill()
	if err := firstCommit(s, "first-"+build); err != nil {
		return err
	}
	load := lab.CommitLoad{Addr: s.Addr(), Topic: "wide", Prefix: build, Groups: 1000,
		Partitions: manyOffsets, GroupsPerConn: 100, Rounds: 1}
	start := time.Now()
	result := load.Run(context.Background(), 0)
	load.Addr = b.kafka.Addrs()
	if err := wait.Until(func() error { time.Sleep(b.duration); return load.Verify(result) }); err != nil {
		return fmt.Errorf("verify the mirrored offsets: %w", err)
	}
	row(build+" build: commit and mirror 1M offsets", "", time.Since(start).Round(time.Second).String(),
		fmt.Sprintf("%d failed", result.Failures()))
	time.Sleep(settleTime)
	for _, stat := range [][2]string{{"peak RSS", "VmHWM:"}, {"RSS when idle", "VmRSS:"}, {"of which file-backed", "RssFile:"}} {
		mb, err := statusMB(s.Cmd.Process.Pid, stat[1])
		if err != nil {
			return err
		}
		row("  "+stat[0], "", fmt.Sprintf("%.0f MB", mb), "")
	}
	return nil
}

// firstCommit waits until a commit succeeds. A new Kafka first has to create __consumer_offsets.
func firstCommit(s *lab.Sidecar, prefix string) error {
	return wait.Until(func() error {
		first := lab.CommitLoad{Addr: s.Addr(), Topic: "wide", Prefix: prefix, Groups: 1, Partitions: 1, Rounds: 1}
		if result := first.Run(context.Background(), 0); result.Failures() > 0 {
			return fmt.Errorf("the first commit: %v", result.Failed)
		}
		return nil
	})
}
