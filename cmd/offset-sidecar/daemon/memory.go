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

// Of the memory that the process may have, a part is not Go's: sockets, stacks of the kernel's, and pages of files that are still to be
// written, all of which count in its control group.
const (
	foreignPart  = 8 // the eighth
	foreignLeast = 24 << 20
)

// How much garbage there may be, in percent of what is in use, under load and at rest, where collecting it more often costs next to
// nothing.
const (
	garbageLoad, garbageRest = 50, 20

	tightenEvery = 10 * time.Second
	scansPerCore = 1e9   // bytes that the collector looks through in a second of a core's
	gcIsCheap    = 0.005 // cores that it takes under garbageLoad; three times that at rest
	gcIsDear     = 0.02
)

// LimitMemory, besides BoundMemory, trades collector time for a small resident set, unless the environment says otherwise: the live heap is a
// few MB, and what is moved in bulk is spliced or pooled. It is not called before a sidecar is open: badger's first
// memtable is 10 MB that cost nothing until they are written, unless a collection before has freed memory for them, which
// Go has to clear.
func LimitMemory() {
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetGCPercent(garbageLoad)
		go tightenMemory()
	}
}

// tightenMemory has the collector run more often while it has little to do. Its work is reckoned from the heap: Go's own figures grow
// when others use the machine.
func tightenMemory() {
	samples := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/scan/total:bytes"}}
	percent, before := garbageLoad, uint64(0)
	for range time.Tick(tightenEvery) {
		metrics.Read(samples)
		cycles, scanned := samples[0].Value.Uint64(), samples[1].Value.Uint64()
		if next := garbageFor(percent, float64((cycles-before)*scanned)/scansPerCore/tightenEvery.Seconds()); next != percent {
			percent = next
			debug.SetGCPercent(percent)
		}
		before = cycles
	}
}

// garbageFor gives the percentage that follows after the collector has taken so many cores.
func garbageFor(percent int, cores float64) int {
	switch {
	case cores < gcIsCheap:
		return garbageRest
	case cores > gcIsDear:
		return garbageLoad
	}
	return percent
}

// BoundMemory has Go's collector keep to what the process may have, and gives that: GOMEMLIMIT if it is set, else what its control
// group leaves to Go; 0: nobody has set a limit. Without this Go lets its garbage grow until the kernel ends the process.
func BoundMemory(lookup func(string) (string, bool)) int64 {
	if text, _ := lookup("GOMEMLIMIT"); text == "" {
		limit := cgroupMemory(os.ReadFile)
		if limit == 0 {
			return 0
		}
		debug.SetMemoryLimit(goMemory(limit))
	}
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 {
		return limit
	}
	return 0
}

// goMemory is what a control group's limit leaves to Go.
func goMemory(limit int64) int64 {
	return max(limit-max(limit/foreignPart, foreignLeast), limit/2)
}

// cgroupMemory is the least memory that any of the control groups that the process is in may have, of version 1 or 2; 0: there is no
// limit, or none that is known. Within a container the process may be told the path that its group has outside: what is not there is passed over,
// up to the root, which is the container's own.
func cgroupMemory(read func(string) ([]byte, error)) int64 {
	groups, err := read("/proc/self/cgroup")
	if err != nil {
		return 0
	}
	least := int64(math.MaxInt64)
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
					least = min(least, n)
				}
			}
			if at == "/" {
				break
			}
		}
	}
	if least > 1<<50 { // version 1 has no word for none
		return 0
	}
	return least
}

// When pages of the program are given back that only the start, or a load, has needed. That takes a millisecond.
const (
	forgetFirst  = 2 * time.Second
	forgetGrowth = 8 // each pause is so many times the last: joining a cluster and the first clients still belong to the start
	forgetEvery  = time.Minute
)

// forgetNowAndThen gives them back until the sidecar ends.
func forgetNowAndThen(ctx context.Context) {
	for wait := forgetFirst; ; wait = min(wait*forgetGrowth, forgetEvery) {
		select {
		case <-time.After(wait):
			forgetProgram()
		case <-ctx.Done():
			return
		}
	}
}
