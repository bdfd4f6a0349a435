package daemon

import (
	"fmt"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A command often runs in its sidecar's container, through 'kubectl exec'. If they exceed the limit together, the kernel
// kills the larger one, and with cgroup v2 both.

const (
	smallCommandMemory   = 32 << 20 // a command that needs no more, such as 'status', is never stopped
	maxSpareMemory       = 32 << 20 // what a command leaves free, or an eighth of a smaller limit
	commandCheckInterval = 10 * time.Millisecond
)

// ShareMemory makes a command leave memory for the other processes of its cgroup, if that has a limit. Unless GOMEMLIMIT
// is set, it sets Go's memory limit to a third of what is free. If the cgroup is nevertheless about to run out, it calls
// stop, from another goroutine.
func ShareMemory(lookup func(string) (string, bool), stop func(error)) {
	group := findMemoryCgroup(os.ReadFile)
	if group.limit == 0 {
		return
	}
	if text, _ := lookup("GOMEMLIMIT"); text == "" {
		debug.SetMemoryLimit(max(group.free()/3, smallCommandMemory))
	}

	go func() {
		for range time.Tick(commandCheckInterval) {
			if err := checkCommandMemory(group, ownMemory()); err != nil {
				stop(err)
				return
			}
		}
	}()
}

// checkCommandMemory returns an error if a command that uses own bytes must stop.
func checkCommandMemory(group memoryCgroup, own int64) error {
	if own <= smallCommandMemory || group.free() >= min(group.limit/8, maxSpareMemory) {
		return nil
	}
	return fmt.Errorf("stopped at %d MiB of memory, because this container is about to exceed its limit of %d MiB, "+
		"which could kill a sidecar in it; select fewer groups or topics, or run the command where it has more memory",
		own>>20, group.limit>>20)
}

// ownMemory returns the memory that Go has taken from the kernel.
func ownMemory() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
}
