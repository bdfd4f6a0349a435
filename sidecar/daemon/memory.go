package daemon

import (
	"math"
	"os"
	"path"
	"runtime/debug"
	"slices"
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

// responseMemory returns how much the large responses that the proxy holds may take together, given Go's memory limit
// or 0. More would not make them faster.
func responseMemory(limit int64) int64 {
	const most = 32 << 20
	if limit == 0 {
		return most
	}
	return min(limit/8, most)
}

// ApplyMemoryLimit sets Go's memory limit from the cgroup limit, unless GOMEMLIMIT is set. It returns the limit in
// effect, or 0 if there is none. Without a limit, garbage can grow until the kernel kills the process.
func ApplyMemoryLimit(lookup func(string) (string, bool)) int64 {
	if text, _ := lookup("GOMEMLIMIT"); text == "" {
		limit := findMemoryCgroup(os.ReadFile).limit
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

// memoryCgroup is the cgroup that limits this process's memory.
type memoryCgroup struct {
	limit  int64 // 0 if there is none
	dir    string
	pinned []string // the entries of memory.stat that the kernel cannot reclaim
	read   func(string) ([]byte, error)
}

// free returns the limit less the memory that the kernel cannot reclaim.
func (g memoryCgroup) free() int64 {
	stat, _ := g.read(path.Join(g.dir, "memory.stat"))
	free := g.limit
	for line := range strings.Lines(string(stat)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), " ")
		if slices.Contains(g.pinned, name) {
			used, _ := strconv.ParseInt(value, 10, 64)
			free -= used
		}
	}
	return free
}

// findMemoryCgroup returns the one with the lowest memory limit among the process's cgroups (v1 or v2) and their
// ancestors. In a container, /proc/self/cgroup may show the host's path. Missing directories are skipped up to the
// root, which is the container's own cgroup.
func findMemoryCgroup(read func(string) ([]byte, error)) memoryCgroup {
	groups, err := read("/proc/self/cgroup")
	if err != nil {
		return memoryCgroup{}
	}
	lowest := memoryCgroup{limit: math.MaxInt64}
	for line := range strings.Lines(string(groups)) {
		f := strings.SplitN(strings.TrimSpace(line), ":", 3)
		if len(f) < 3 {
			continue
		}
		mount, files := "/sys/fs/cgroup", []string{"memory.max", "memory.high"}
		pinned := []string{"anon", "shmem", "sock"}
		switch {
		case f[0] == "0" && f[1] == "":
		case strings.Contains(","+f[1]+",", ",memory,"):
			mount, files = "/sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
			pinned = []string{"total_rss", "total_shmem"}
		default:
			continue
		}
		for at := path.Clean("/" + f[2]); ; at = path.Dir(at) {
			for _, name := range files {
				text, _ := read(path.Join(mount, at, name))
				n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
				if err == nil && n > 0 && n < lowest.limit {
					lowest = memoryCgroup{limit: n, dir: path.Join(mount, at), pinned: pinned, read: read}
				}
			}
			if at == "/" {
				break
			}
		}
	}
	if lowest.limit > 1<<50 { // cgroup v1 reports "unlimited" as a huge number
		return memoryCgroup{}
	}
	return lowest
}
