package mirror_test

import (
	"fmt"
	"os"
	"runtime"
	"runtime/metrics"
	"runtime/pprof"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// This measures steady and peak memory while a million offsets are mirrored, including the simulated upstream's state.
// Set MIRROR_MEMORY to groups x partitions (1000x1000 or 100000x10) to run it, and MIRROR_PROFILE to write a heap
// profile.
func TestMemoryUsageOfMillionOffsets(t *testing.T) {
	groups, partitions := 1000, 1000
	if n, _ := fmt.Sscanf(os.Getenv("MIRROR_MEMORY"), "%dx%d", &groups, &partitions); n != 2 && os.Getenv("E2E_LONG") == "" {
		t.Skip("E2E_LONG is not set, nor MIRROR_MEMORY: this is a measurement")
	}
	heap := func() uint64 {
		s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
		metrics.Read(s)
		return s[0].Value.Uint64() >> 20
	}
	live := func() uint64 {
		runtime.GC()
		runtime.GC()
		return heap()
	}
	var peak atomic.Uint64
	stop := make(chan struct{})
	defer close(stop)
	go func() { // outside of the bubble, where time is real
		for {
			select {
			case <-stop:
				return
			case <-time.After(2 * time.Millisecond):
				peak.Store(max(peak.Load(), heap()))
			}
		}
	}()
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Log.Mutex.Lock()
		w.Log.DiscardHistory = true
		w.Log.Mutex.Unlock()
		w.UseWideTopics(int32(partitions))
		began := time.Now()
		s := w.Session(200)
		settles := func(offset int64) {
			for i := range groups {
				s.Submit(coordinatortest.CommitWide(fmt.Sprint("group-", i), partitions, offset))
			}
			for wanted := int64(groups) * int64(partitions) * offset; w.Metrics.Value(tracing.MirroredOffsets) < wanted; {
				time.Sleep(time.Second)
				if time.Since(began) > 24*time.Hour {
					t.Fatal("it is never written", w.Metrics.Value(tracing.MirroredOffsets))
				}
			}
		}
		for offset := int64(1); offset <= 3; offset++ {
			settles(offset)
			time.Sleep(20 * time.Second)
			t.Logf("%d x %d, offset %d: live %d MiB, peak %d MiB, after %v", groups, partitions, offset, live(), peak.Swap(0), time.Since(began))
		}
		if name := os.Getenv("MIRROR_PROFILE"); name != "" {
			f, err := os.Create(name)
			if err != nil {
				t.Fatal(err)
			}
			if err := pprof.WriteHeapProfile(f); err != nil {
				t.Fatal(err)
			}
			_ = f.Close()
		}
	})
}
