package lab

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// cgroup is a control group. With cgroup v1 it belongs to a single controller.
type cgroup struct {
	dir string
	v2  bool
}

const cgroupRoot = "/sys/fs/cgroup"

// newCgroup creates a control group for a controller and writes the files in v1 or v2, depending on the machine's
// cgroup version. Each entry is a file name and its content. It needs root.
func newCgroup(controller, name string, v1, v2 [][2]string) (cgroup, error) {
	name = "offset-sidecar-e2e-" + strconv.Itoa(os.Getpid()) + "-" + name
	g := cgroup{dir: filepath.Join(cgroupRoot, controller, name)}
	if _, err := os.Stat(filepath.Join(cgroupRoot, controller)); err != nil {
		g.v2, g.dir = true, filepath.Join(cgroupRoot, name)
		_ = os.WriteFile(filepath.Join(cgroupRoot, "cgroup.subtree_control"), []byte("+"+controller), 0o644) // usually enabled already
	}
	if err := os.Mkdir(g.dir, 0o755); err != nil {
		return g, fmt.Errorf("create control group (needs root): %w", err)
	}
	files := v1
	if g.v2 {
		files = v2
	}
	for _, f := range files {
		if err := os.WriteFile(filepath.Join(g.dir, f[0]), []byte(f[1]), 0o644); err != nil {
			g.Remove()
			return g, fmt.Errorf("set control group limit: %w", err)
		}
	}
	return g, nil
}

// AddProcess moves a running process into the group.
func (g *cgroup) AddProcess(p *Process) error {
	return os.WriteFile(filepath.Join(g.dir, "cgroup.procs"), []byte(strconv.Itoa(p.Cmd.Process.Pid)), 0o644)
}

// Remove deletes the group. Its processes must have exited.
func (g *cgroup) Remove() { _ = os.Remove(g.dir) }

// readInt returns the value for name from a file of "name value" lines. If name is empty, the file is a single
// number.
func (g *cgroup) readInt(file, name string) (int64, error) {
	text, err := os.ReadFile(filepath.Join(g.dir, file))
	if err != nil {
		return 0, err
	}
	for line := range strings.SplitSeq(string(text), "\n") {
		if name == "" {
			return strconv.ParseInt(line, 10, 64)
		}
		if n, ok := strings.CutPrefix(line, name+" "); ok {
			return strconv.ParseInt(n, 10, 64)
		}
	}
	return 0, fmt.Errorf("%s/%s has no entry %s", g.dir, file, name)
}

// readVersioned calls readInt on the file v1 or v2, depending on the machine's cgroup version.
func (g *cgroup) readVersioned(v1, v2, name string) (int64, error) {
	if g.v2 {
		return g.readInt(v2, name)
	}
	return g.readInt(v1, name)
}

// MemoryLimit is a control group with a memory limit. As in a container, a process that exceeds it is killed.
//
// Cgroup v1 leaves socket buffers out of the limit, whereas v2, and so Kubernetes, counts them. Check does on both.
type MemoryLimit struct {
	cgroup
	limit        int64
	stopSampling context.CancelFunc

	peakSockets atomic.Int64
	peakPinned  atomic.Int64
}

// NewMemoryLimit creates a control group that is limited to the given number of bytes. It needs root.
func NewMemoryLimit(name string, bytes int64) (*MemoryLimit, error) {
	limit := strconv.FormatInt(bytes, 10)

	// Cgroup v1 measures socket buffers only once they have a limit of their own. This one is never reached.
	v1 := [][2]string{{"memory.limit_in_bytes", limit}, {"memory.kmem.tcp.limit_in_bytes", "1024G"}}
	group, err := newCgroup("memory", name, v1, [][2]string{{"memory.max", limit}})
	if err != nil {
		return nil, err
	}
	if group.v2 {
		// A pod has no swap, but a stock CI runner does. A kernel without swap lacks the file.
		_ = os.WriteFile(filepath.Join(group.dir, "memory.swap.max"), []byte("0"), 0o644)
	}

	ctx, cancel := context.WithCancel(context.Background())
	g := &MemoryLimit{cgroup: group, limit: bytes, stopSampling: cancel}
	go g.sample(ctx)
	return g, nil
}

// Remove deletes the group. Its processes must have exited.
func (g *MemoryLimit) Remove() {
	g.stopSampling()
	g.cgroup.Remove()
}

// sample records the peaks for PeakPinned until ctx is done.
func (g *MemoryLimit) sample(ctx context.Context) {
	for ; ctx.Err() == nil; sleep.For(ctx, 50*time.Millisecond) {
		var anonymous, sockets int64
		if g.v2 {
			anonymous, _ = g.readInt("memory.stat", "anon")
			sockets, _ = g.readInt("memory.stat", "sock")
		} else {
			anonymous, _ = g.readInt("memory.stat", "rss")
			sockets, _ = g.readInt("memory.kmem.tcp.usage_in_bytes", "")
		}
		tmpfs, _ := g.readInt("memory.stat", "shmem")

		g.peakSockets.Store(max(g.peakSockets.Load(), sockets))
		g.peakPinned.Store(max(g.peakPinned.Load(), anonymous+tmpfs+sockets))
	}
}

// PeakPinned returns the peak of the memory that the kernel cannot reclaim, and that of its socket buffers alone.
func (g *MemoryLimit) PeakPinned() (total, sockets int64) {
	return g.peakPinned.Load(), g.peakSockets.Load()
}

// Check returns an error if a process was killed for its memory, or if the group has exceeded its limit with its
// socket buffers.
func (g *MemoryLimit) Check() error {
	killed, err := g.OOMKills()
	if err != nil {
		return err
	}
	if total, sockets := g.PeakPinned(); killed > 0 || total > g.limit {
		return fmt.Errorf("%d OOM kills; used %d of %d MiB, with up to %d MiB of socket buffers",
			killed, total>>20, g.limit>>20, sockets>>20)
	}
	return nil
}

// Confine makes s start inside the group. Moving it there later would not do: a sidecar reads its limit at startup.
func (g *MemoryLimit) Confine(s *Sidecar) {
	adjust := s.Command
	s.Command = func(cmd *exec.Cmd) {
		if adjust != nil {
			adjust(cmd)
		}
		g.Enter(cmd)
	}
}

// Enter makes cmd start inside the group, as 'kubectl exec' does.
func (g *MemoryLimit) Enter(cmd *exec.Cmd) {
	script := `echo $$ >"$0" && exec "$@"`
	cmd.Args = slices.Concat([]string{"sh", "-c", script, filepath.Join(g.dir, "cgroup.procs"), cmd.Path}, cmd.Args[1:])
	cmd.Path = "/bin/sh"
}

// Peak returns the group's peak memory usage in bytes, including the page cache.
func (g *MemoryLimit) Peak() (int64, error) {
	return g.readVersioned("memory.max_usage_in_bytes", "memory.peak", "")
}

// OOMKills returns how many of the group's processes the OOM killer has killed.
func (g *MemoryLimit) OOMKills() (int64, error) {
	return g.readVersioned("memory.oom_control", "memory.events", "oom_kill")
}
