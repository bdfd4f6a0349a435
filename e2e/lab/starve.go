package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"
)

// Starved is a control group whose processes get a part of a core.
type Starved struct{ cgroup }

// NewStarved makes a control group with so many thousandths of a core, given out in steps of 100 ms as Kubernetes does.
// It needs root.
func NewStarved(name string, millicores int) (*Starved, error) {
	const period = 100_000 // microseconds
	quota := period * millicores / 1000
	// The largest weight: what they are given they get at once, whatever else the machine does.
	g, err := newCgroup("cpu", name,
		[][2]string{{"cpu.cfs_period_us", strconv.Itoa(period)}, {"cpu.cfs_quota_us", strconv.Itoa(quota)}, {"cpu.shares", "262144"}},
		[][2]string{{"cpu.max", fmt.Sprintf("%d %d", quota, period)}, {"cpu.weight", "10000"}})
	return &Starved{g}, err
}

// Throttled is how often its processes had to wait.
func (g *Starved) Throttled() (int64, error) { return g.number("cpu.stat", "nr_throttled") }

// Standstill watches a process until the context is done. The function gives the longest time so far in which none of its threads has run.
func (p *Process) Standstill(ctx context.Context) func() time.Duration {
	var longest atomic.Int64
	go func() {
		for had, since := int64(0), time.Now(); ctx.Err() == nil; pause(ctx, 10*time.Millisecond) {
			longest.Store(max(longest.Load(), int64(time.Since(since)))) // a machine that pauses stops this loop, too
			if has := p.timeRun(); has != had {
				had, since = has, time.Now()
			}
		}
	}()
	return func() time.Duration { return time.Duration(longest.Load()) }
}

// timeRun is how many nanoseconds its threads have run.
func (p *Process) timeRun() (sum int64) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.Cmd.Process.Pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file) // a thread may end
		ran := int64(0)
		_, _ = fmt.Sscan(string(text), &ran)
		sum += ran
	}
	return sum
}
