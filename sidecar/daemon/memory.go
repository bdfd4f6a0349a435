package daemon

import (
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"
)

// The part of the cgroup limit that is reserved for memory outside Go: socket buffers, kernel stacks and dirty file
// pages.
const (
	nonGoMemoryDivisor = 8 // one eighth
	minNonGoMemory     = 24 << 20
)

// socketMemoryDivisor lets socket buffers grow by an eighth of Go's memory limit, which fits that reserve.
const socketMemoryDivisor = 8

// ApplyMemoryLimit sets Go's memory limit from the cgroup limit, unless GOMEMLIMIT is set. It returns the limit in
// effect, or 0 if there is none. Without a limit, garbage can grow until the kernel kills the process.
func ApplyMemoryLimit(lookup func(string) (string, bool)) int64 {
	if text, _ := lookup("GOMEMLIMIT"); text == "" {
		limit := cgroupMemoryLimit(os.ReadFile)
		if limit == 0 {
			return 0
		}
		debug.SetMemoryLimit(goMemoryLimit(limit))
	}
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 {
		return limit
	}
	return 0
}

// goMemoryLimit returns the part of a cgroup memory limit that is available to Go.
func goMemoryLimit(limit int64) int64 {
	return max(limit-max(limit/nonGoMemoryDivisor, minNonGoMemory), limit/2)
}

// cgroupMemoryLimit returns the lowest memory limit of the process's cgroups (v1 or v2) and their ancestors, or 0 if
// none is found. In a container, /proc/self/cgroup may show the host's path. Missing directories are skipped up to the
// root, which is the container's own cgroup.
func cgroupMemoryLimit(read func(string) ([]byte, error)) int64 {
	groups, err := read("/proc/self/cgroup")
	if err != nil {
		return 0
	}
	lowest := int64(math.MaxInt64)
	for line := range strings.Lines(string(groups)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) < 3 {
			continue
		}
		mount, files := "/sys/fs/cgroup", []string{"memory.max", "memory.high"}
		switch {
		case f[0] == "0" && f[1] == "":
		case strings.Contains(","+f[1]+",", ",memory,"):
			mount, files = "/sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		default:
			continue
		}
		for at := path.Clean("/" + f[2]); ; at = path.Dir(at) {
			for _, name := range files {
				text, _ := read(path.Join(mount, at, name))
				if n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && n > 0 {
					lowest = min(lowest, n)
				}
			}
			if at == "/" {
				break
			}
		}
	}
	if lowest > 1<<50 { // cgroup v1 reports "unlimited" as a huge number
		return 0
	}
	return lowest
}
