package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// givenBack is the time after a load in which a sidecar returns its memory.
const givenBack = 30 * time.Second

// mirrored: the memory of a sidecar while a million offsets are committed and written to Kafka, and afterwards. With -against, the
// other build comes first.
func (b *bench) mirrored() error {
	if err := b.topic("wide", manyOffsets); err != nil {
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
	load := lab.Commits{Addr: s.Addr(), Topic: "wide", Prefix: build, Groups: 1000, Partitions: manyOffsets, Each: 100, Rounds: 1}
	began := time.Now()
	o := load.Run(context.Background(), 0)
	load.Addr = b.kafka.Addrs()
	if err := lab.Eventually(5*time.Minute, func() error { time.Sleep(b.seconds); return load.Verify(o) }); err != nil {
		return fmt.Errorf("at Kafka: %w", err)
	}
	row(build+" build: a million offsets, until Kafka has them", "", time.Since(began).Round(time.Second).String(), fmt.Sprintf("%d failed", o.Failures()), "")
	time.Sleep(givenBack)
	for _, of := range [][3]string{{"resident at most", "VmHWM:"}, {"resident at rest", "VmRSS:", "≤ 300 MB"}, {"of that, pages of files", "RssFile:"}} {
		mb, err := statusMB(s.Cmd.Process.Pid, of[1])
		if err != nil {
			return err
		}
		row("  "+of[0], "", fmt.Sprintf("%.0f MB", mb), "", of[2])
	}
	return nil
}

// firstCommit waits until a commit succeeds: a new Kafka makes its topic of offsets first.
func firstCommit(s *lab.Sidecar, prefix string) error {
	return lab.Eventually(time.Minute, func() error {
		first := lab.Commits{Addr: s.Addr(), Topic: "wide", Prefix: prefix, Groups: 1, Partitions: 1, Rounds: 1}
		if o := first.Run(context.Background(), 0); o.Failures() > 0 {
			return fmt.Errorf("the first commit: %v", o.Failed)
		}
		return nil
	})
}
