package lab

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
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
type MemoryLimit struct{ cgroup }

// NewMemoryLimit creates a control group that is limited to the given number of bytes. It needs root.
func NewMemoryLimit(name string, bytes int64) (*MemoryLimit, error) {
	limit := strconv.FormatInt(bytes, 10)
	g, err := newCgroup("memory", name, [][2]string{{"memory.limit_in_bytes", limit}}, [][2]string{{"memory.max", limit}})
	return &MemoryLimit{g}, err
}

// Confine makes s start inside the group. Moving it there later would not do: a sidecar reads its limit at startup.
func (g *MemoryLimit) Confine(s *Sidecar) {
	s.Command = func(cmd *exec.Cmd) {
		script := `echo $$ >"$0" && exec "$@"`
		cmd.Args = slices.Concat([]string{"sh", "-c", script, filepath.Join(g.dir, "cgroup.procs"), cmd.Path}, cmd.Args[1:])
		cmd.Path = "/bin/sh"
	}
}

// Peak returns the group's peak memory usage in bytes, including the page cache.
func (g *MemoryLimit) Peak() (int64, error) {
	return g.readVersioned("memory.max_usage_in_bytes", "memory.peak", "")
}

// OOMKills returns how many of the group's processes the OOM killer has killed.
func (g *MemoryLimit) OOMKills() (int64, error) {
	return g.readVersioned("memory.oom_control", "memory.events", "oom_kill")
}
