package lab

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// CPULimit is a control group with a CPU quota.
type CPULimit struct{ cgroup }

// NewCPULimit creates a control group with a quota in millicores, enforced per 100ms period as in Kubernetes. It
// needs root.
func NewCPULimit(name string, millicores int) (*CPULimit, error) {
	const period = 100_000 // microseconds
	quota := period * millicores / 1000
	// Use the maximum weight, so that other load on the machine does not delay the processes further.
	g, err := newCgroup("cpu", name,
		[][2]string{{"cpu.cfs_period_us", strconv.Itoa(period)},
			{"cpu.cfs_quota_us", strconv.Itoa(quota)}, {"cpu.shares", "262144"}},
		[][2]string{{"cpu.max", fmt.Sprintf("%d %d", quota, period)}, {"cpu.weight", "10000"}})
	return &CPULimit{g}, err
}

// NewCPUShare creates a control group without a quota, and with the weight that Kubernetes gives a CPU request.
func NewCPUShare(name string, millicores int) (*CPULimit, error) {
	shares := millicores * 1024 / 1000
	g, err := newCgroup("cpu", name, [][2]string{{"cpu.shares", strconv.Itoa(shares)}},
		[][2]string{{"cpu.weight", strconv.Itoa(max(1, shares*100/1024))}})
	return &CPULimit{g}, err
}

// Throttled returns the number of periods in which the group was throttled.
func (g *CPULimit) Throttled() (int64, error) { return g.readInt("cpu.stat", "nr_throttled") }

// WatchStalls watches the process until ctx is done. The returned function reports the longest time so far during
// which none of its threads ran.
func (p *Process) WatchStalls(ctx context.Context) func() time.Duration {
	var longest atomic.Int64
	go func() {
		for previous, since := int64(0), time.Now(); ctx.Err() == nil; sleep.For(ctx, 10*time.Millisecond) {
			longest.Store(max(longest.Load(), int64(time.Since(since)))) // also counts a pause of the whole machine
			if current := p.cpuTime(); current != previous {
				previous, since = current, time.Now()
			}
		}
	}()
	return func() time.Duration { return time.Duration(longest.Load()) }
}

// cpuTime returns the total run time of the process's threads in nanoseconds.
func (p *Process) cpuTime() (sum int64) {
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", p.Cmd.Process.Pid))
	for _, file := range threads {
		text, _ := os.ReadFile(file) // the thread may have exited
		ran := int64(0)
		_, _ = fmt.Sscan(string(text), &ran)
		sum += ran
	}
	return sum
}
