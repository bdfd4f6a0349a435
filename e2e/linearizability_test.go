//go:build e2e

package e2e

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// startHistoryClients starts n clients per sidecar that commit and fetch until stop is called. A client whose sidecar
// is down waits for it. nextKeys switches them to new keys.
func startHistoryClients(t *testing.T, topic string, n int, sidecars ...*lab.Sidecar) (h *history, nextKeys func(), stop func()) {
	t.Helper()
	h = newHistory()
	var keys atomic.Pointer[[]string]
	var generation atomic.Int64
	nextKeys = func() { // a key's history must stay below maxConns connections
		var names []string
		for i := range 4 {
			names = append(names, fmt.Sprintf("history-%s-%d-%d", t.Name(), generation.Load(), i))
		}
		generation.Add(1)
		keys.Store(&names)
	}
	nextKeys()
	end := make(chan struct{})
	var running sync.WaitGroup
	for _, s := range sidecars {
		for range n {
			hc := &historyClient{history: h, topic: topic, stop: end, addr: s.Addr, keys: func() []string {
				return *keys.Load()
			}}
			running.Go(hc.run)
		}
	}
	var once sync.Once
	stop = func() { once.Do(func() { close(end); running.Wait() }) }
	t.Cleanup(stop)
	return h, nextKeys, stop
}

// waitForCalls waits until n more calls have succeeded, which shows that the clients have recovered.
func (h *history) waitForCalls(t *testing.T, n int) {
	t.Helper()
	count := func() (all int) {
		h.mu.Lock()
		defer h.mu.Unlock()
		for _, ops := range h.calls {
			all += len(ops)
		}
		return all
	}
	from := count()
	wait.NoError(t, func() error {
		if now := count(); now < from+n {
			return fmt.Errorf("%d calls succeeded, want %d", now-from, n)
		}
		return nil
	})
}

// Commits and fetches are linearizable while a single sidecar is killed and restarted.
func TestHistoryOfOneSidecarIsLinearizable(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	h, _, stop := startHistoryClients(t, createTopic(t, k, "history-one", 1), 4, s)
	for range 4 {
		h.waitForCalls(t, 300)
		time.Sleep(time.Duration(rand.IntN(50)) * time.Millisecond) // kill at a random moment
		s.Kill()
		check(t, s.Up())
	}
	h.waitForCalls(t, 300)
	stop()
	h.checkLinearizable(t)
}
