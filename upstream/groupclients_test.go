package upstream

import (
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
		looksUp := func(times int) {
			for range times {
				g.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.Heartbeat), 0, 0, 0, nil)
				g.OnBrokerWrite(kgo.BrokerMetadata{}, int16(kmsg.FindCoordinator), 0, 0, 0, nil)
			}
		}
		if looksUp(maxLookups - 1); g.get() != first {
			t.Error("replaced too early")
		}
		looksUp(1)
		second := g.get()
		if second == first || g.get() != second || closed.Load() != 0 {
			t.Errorf("after many lookups: replaced is %v, %d closed", second != first, closed.Load())
		}
		time.Sleep(drainTimeout + time.Second)
		if synctest.Wait(); closed.Load() != 1 {
			t.Errorf("later %d are closed", closed.Load())
		}
		looksUp(maxLookups)
		g.get()
		if g.close(); closed.Load() != 3 {
			t.Errorf("in the end %d are closed", closed.Load())
		}
	})
}
