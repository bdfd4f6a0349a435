package upstream

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// closeCounter counts closed clients.
type closeCounter struct{ atomic.Int32 }

func (e *closeCounter) OnClientClosed(*kgo.Client) { e.Add(1) }

// Replacing a client frees its coordinator cache, but only after its last requests have had time to finish.
func TestGroupClientIsReplacedAfterManyLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed := new(closeCounter)
		var g groupClients
		g.opts = []kgo.Opt{kgo.SeedBrokers("nowhere:9092"), kgo.DisableClientMetrics(), kgo.WithHooks(&g, closed)}
		if err := g.rotate(); err != nil {
			t.Fatal(err)
		}
		first := g.get()
		lookUp := func(times int) {
			for range times {
				g.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Heartbeat), 0, 0, 0, nil)
				g.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.FindCoordinator), 0, 0, 0, nil)
			}
		}
		if lookUp(maxCoordinatorLookups - 1); g.get() != first {
			t.Error("replaced too early")
		}
		lookUp(1)
		second := g.get()
		if second == first || g.get() != second || closed.Load() != 0 {
			t.Errorf("after many lookups: replaced %v, %d clients closed", second != first, closed.Load())
		}
		time.Sleep(retireTimeout + time.Second)
		if synctest.Wait(); closed.Load() != 1 {
			t.Errorf("%d clients are closed, want 1", closed.Load())
		}
		lookUp(maxCoordinatorLookups)
		g.get()
		if g.close(); closed.Load() != 3 {
			t.Errorf("after close: %d clients are closed, want 3", closed.Load())
		}
	})
}

func TestDialsAreRefusedForEachDepartedBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g groupClients
		expectRefused := func(want ...string) {
			t.Helper()
			got := slices.DeleteFunc([]string{"a", "b", "c"}, func(addr string) bool { return g.checkDial(addr) == nil })
			if !slices.Equal(got, want) {
				t.Errorf("dials to %v are refused, want %v", got, want)
			}
		}
		g.setDeparted([]string{"a", "b", "c"}, []string{"b", "c"})
		time.Sleep(refuseDepartedFor / 2)
		g.setDeparted([]string{"b", "c"}, []string{"c"})
		expectRefused("a", "b")
		time.Sleep(refuseDepartedFor / 2)
		expectRefused("b")
		g.setDeparted([]string{"c"}, []string{"b", "c"})
		expectRefused()
	})
}
