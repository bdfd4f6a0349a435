package daemon

import (
	"context"
	"math"
	"os"
	"path"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"
)

// The part of the cgroup limit that is reserved for memory outside Go: socket buffers, kernel stacks and dirty file
// pages.
const (
	nonGoMemoryDivisor = 8 // one eighth
	minNonGoMemory     = 24 << 20
)

// GOGC values under load and when idle. An idle process can collect more often at almost no cost.
const (
	gcPercentBusy, gcPercentIdle = 50, 20

	gcTuneInterval         = 10 * time.Second
	scanBytesPerCoreSecond = 1e9   // estimated scan rate of the collector
	gcCheapCores           = 0.005 // cores used at gcPercentBusy; about three times as much at gcPercentIdle
	gcCostlyCores          = 0.02
)

// TuneGC trades collector time for a smaller resident set, unless GOGC or GOMEMLIMIT is set. This is cheap because the
// live heap is a few MB and bulk data is spliced or pooled.
//
// Call it only after the sidecar is open. Badger's first 10 MB memtable is not resident until it is written, unless it
// reuses memory from an earlier collection, which Go must zero.
func TuneGC() {
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetGCPercent(gcPercentBusy)
		go tuneGCLoop()
	}
}

// tuneGCLoop lowers GOGC while collection is cheap. It estimates the cost from the bytes scanned, because the runtime's
// CPU metrics grow with unrelated load on the machine.
func tuneGCLoop() {
	samples := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/scan/total:bytes"}}
	percent, before := gcPercentBusy, uint64(0)
	for range time.Tick(gcTuneInterval) {
		metrics.Read(samples)
		cycles, scanned := samples[0].Value.Uint64(), samples[1].Value.Uint64()
		cores := float64((cycles-before)*scanned) / scanBytesPerCoreSecond / gcTuneInterval.Seconds()
		if next := nextGCPercent(percent, cores); next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		before = cycles
	}
}

// nextGCPercent returns the GOGC value to use, given the current one and the cores that the collector has used.
func nextGCPercent(percent int, cores float64) int {
	switch {
	case cores < gcCheapCores:
		return gcPercentIdle
	case cores > gcCostlyCores:
		return gcPercentBusy
	}
	return percent
}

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

// The schedule for releasing executable pages that only startup or a burst of load needed. A release takes about 1 ms.
const (
	firstReleaseDelay    = 2 * time.Second
	releaseBackoffFactor = 8 // the second release follows joining the cluster and the first clients
	maxReleaseInterval   = time.Minute
)

// releaseMemoryLoop releases unused executable pages until ctx is done.
func releaseMemoryLoop(ctx context.Context) {
	for wait := firstReleaseDelay; ; wait = min(wait*releaseBackoffFactor, maxReleaseInterval) {
		select {
		case <-time.After(wait):
			releaseExecutablePages()
		case <-ctx.Done():
			return
		}
	}
}
