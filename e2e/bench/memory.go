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
	mebibytes   = 256 // of the limit in our own manifests
	manyGroups  = 100
	manyOffsets = 1000 // each group's
	everyFew    = 5 * time.Second
)

// memory: groups with many partitions, in a container's memory. -time is a twelfth of how long it lasts.
func (b *bench) memory() error {
	if err := b.topic("wide", manyOffsets); err != nil {
		return err
	}
	for _, load := range []struct {
		name string
		lab.Commits
	}{
		{"100 groups × 1,000 partitions every 5 s", lab.Commits{Groups: manyGroups, Every: everyFew}},
		{"300 groups × 1,000 partitions, once each", lab.Commits{Groups: 300, Each: 5, Rounds: 1}},
	} {
		if err := b.cramped(load.name, load.Commits); err != nil {
			return err
		}
	}
	return nil
}

// cramped has a sidecar of its own bear a load, and says what became of both.
func (b *bench) cramped(name string, load lab.Commits) error {
	dir, err := lab.TempDir("cramped")
	if err != nil {
		return err
	}
	room, err := lab.NewCramped("bench", mebibytes<<20)
	if err != nil {
		return err
	}
	defer room.Remove()
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", "cramped"}}
	room.Hold(s)
	if err := s.Up(); err != nil {
		return err
	}
	defer func() { s.Kill() }()
	load.Addr, load.Topic, load.Prefix, load.Partitions = s.Addr(), "wide", "wide", manyOffsets
	if err := firstCommit(s, "first"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 12*b.seconds)
	defer cancel()
	go func() { // a load on a dead sidecar says nothing
		select {
		case <-s.Ended():
			cancel()
		case <-ctx.Done():
		}
	}()
	began := time.Now()
	o := load.Run(ctx, 0)
	lasted := time.Since(began)
	peak, _ := room.Peak()
	row(name+", 256 MiB", "", fmt.Sprintf("%d commits", o.Commits), fmt.Sprintf("%d failed", o.Failures()), "0 failed")
	row("  p50, p99, slowest", "", quantile(o.Took, 0.5).Round(time.Millisecond).String(),
		quantile(o.Took, 0.99).Round(time.Millisecond).String(), quantile(o.Took, 1).Round(time.Millisecond).String())
	if killed, _ := room.Killed(); killed > 0 || !s.Alive() {
		row("  it has died", "", lasted.Round(time.Second).String(), fmt.Sprintf("%d killed", killed), "")
		return nil
	}
	used, err := cpu(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	mb, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("  most memory with the page cache; resident", "", fmt.Sprintf("%.0f MB", float64(peak)/1e6), fmt.Sprintf("%.0f MB", mb), "")
	row("  CPU", "", fmt.Sprintf("%.2f cores", used.Seconds()/lasted.Seconds()), fmt.Sprintf("%.0f µs/offset", float64(used.Microseconds())/float64(max(1, o.Commits*manyOffsets))), "")
	if err := load.Verify(o); err != nil {
		row("  offsets", "", "WRONG", err.Error(), "")
	}
	began = time.Now()
	if _, err := s.Terminate(time.Minute); err != nil {
		row("  SIGTERM", "", "unanswered", err.Error(), "")
		return nil
	}
	row("  SIGTERM to exit", "", time.Since(began).Round(time.Millisecond).String(), "", "")
	return nil
}

// keys: what a commit costs with few and with many committed offsets, their memory, and a start with them.
func (b *bench) keys() error {
	if err := b.topic("committed", 1); err != nil {
		return err
	}
	if err := b.topic("wide", manyOffsets); err != nil {
		return err
	}
	dir, err := lab.TempDir("keys")
	if err != nil {
		return err
	}
	s := &lab.Sidecar{Upstream: b.kafka.Addrs(), Dir: dir, Args: []string{"--cluster", "keys", "--upstream-offsets", "off"}}
	if err := s.Up(); err != nil {
		return err
	}
	defer func() { s.Kill() }()
	var cost []float64
	for _, groups := range []int{10, 1000} {
		load := lab.Commits{Addr: s.Addr(), Topic: "wide", Prefix: "wide", Groups: groups, Partitions: manyOffsets, Each: max(1, groups/10), Rounds: 1}
		began := time.Now()
		if o := load.Run(context.Background(), 0); o.Failures() > 0 {
			return fmt.Errorf("of %d commits failed %v", groups, o.Failed)
		}
		took := time.Since(began)
		if err := b.calm(s.Cmd.Process.Pid); err != nil {
			return err
		}
		before, err := cpu(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		all, err := commits(s.Addr(), 64, 4*b.seconds)
		if err != nil {
			return err
		}
		after, err := cpu(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		cost = append(cost, float64((after-before).Microseconds())/float64(len(all)))
		mb, err := residentMB(s.Cmd.Process.Pid)
		if err != nil {
			return err
		}
		row(fmt.Sprintf("%d offsets: CPU per OffsetCommit, p99", groups*manyOffsets), "", fmt.Sprintf("%.1f µs", cost[len(cost)-1]), quantile(all, 0.99).String(), "")
		row("  resident; time to commit them all", "", fmt.Sprintf("%.0f MB", mb), took.Round(10*time.Millisecond).String(), "")
	}
	row("  dearer with a million", "", "", fmt.Sprintf("× %.2f", cost[1]/cost[0]), "≤ 1.5")
	if status, err := s.Terminate(time.Minute); err != nil || status != 0 {
		return errors.Join(err, fmt.Errorf("its exit status is %d", status))
	}
	var starts []time.Duration
	for range 3 {
		began := time.Now()
		if err := s.Up(); err != nil {
			return err
		}
		starts = append(starts, time.Since(began))
		if len(starts) == 3 {
			break
		}
		if err := s.Signal(syscall.SIGKILL); err != nil {
			return err
		}
		_, _ = s.Wait(time.Minute)
	}
	mb, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("ready with them, after an orderly end; killed", "", starts[0].Round(10*time.Millisecond).String(), slices.Max(starts[1:]).Round(10*time.Millisecond).String(), "≤ 3 s")
	row("  resident then", "", fmt.Sprintf("%.0f MB", mb), "", "≤ 300 MB")
	return nil
}

// groups: the memory that 10,000 groups leave behind, each used once, as by programs that take a new group id at each start.
func (b *bench) groups() error {
	if err := b.topic("once", 1); err != nil {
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
	time.Sleep(2 * b.seconds)
	before, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	load := lab.Commits{Addr: s.Addr(), Topic: "once", Prefix: "once", Groups: 10_000, Partitions: 1, Each: 200, Rounds: 1}
	began := time.Now()
	o := load.Run(context.Background(), 0)
	row("10,000 groups that are used once", "", time.Since(began).Round(time.Second).String(), fmt.Sprintf("%d failed", o.Failures()), "")
	time.Sleep(2 * time.Minute)
	after, err := residentMB(s.Cmd.Process.Pid)
	if err != nil {
		return err
	}
	row("  resident before, and two minutes later", "", fmt.Sprintf("%.0f MB", before), fmt.Sprintf("%.0f MB", after), "+ 30 MB")
	return nil
}

// calm waits until a process has done what it had begun: compactions, for example, begin only seconds after what they are for.
func (b *bench) calm(pid int) error {
	time.Sleep(2 * b.seconds)
	for range 60 {
		before, err := cpu(pid)
		if err != nil {
			return err
		}
		time.Sleep(time.Second)
		if after, err := cpu(pid); err != nil || after-before < 100*time.Millisecond {
			return err
		}
	}
	return errors.New("it does not come to rest")
}
