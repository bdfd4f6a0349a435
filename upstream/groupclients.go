package upstream

import (
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kgo caches the coordinator of every group that it has looked up, at about 250 bytes each, and cannot evict entries.
// Some applications use a new group id on every start, so the client is replaced after maxCoordinatorLookups lookups.
const (
	maxCoordinatorLookups = 1 << 13
	retireTimeout         = time.Minute      // time for a replaced client to finish its requests
	renewEvery            = 10 * time.Second // at most; some brokers limit logins
)

// groupClients holds the kgo client for group requests, and replaced clients that may still have requests in flight.
type groupClients struct {
	opts               []kgo.Opt
	client             atomic.Pointer[kgo.Client]
	coordinatorLookups atomic.Int32 // FindCoordinator requests sent by client
	needsRefresh       atomic.Bool  // a request has had no response since the last broker refresh

	mu        sync.Mutex
	seeds     []string             // if set, they replace those in opts
	departed  map[string]time.Time // when each address was removed from the broker list
	retired   []*kgo.Client
	renewedAt time.Time
	patient   bool // new clients wait for patientTimeout (slow.go)
	closed    bool
}

// OnBrokerWrite implements kgo.HookBrokerWrite. It counts coordinator lookups.
func (g *groupClients) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.FindCoordinator) {
		g.coordinatorLookups.Add(1)
	}
}

func (g *groupClients) get() *kgo.Client {
	if g.coordinatorLookups.Load() >= maxCoordinatorLookups {
		_ = g.rotate() // cannot fail: the same options worked in New
	}
	return g.client.Load()
}

// rotate creates a new client if there is none or the current one has reached maxCoordinatorLookups.
func (g *groupClients) rotate() error {
	g.mu.Lock()
	defer g.mu.Unlock()

	old := g.client.Load()
	isStillUsable := old != nil && g.coordinatorLookups.Load() < maxCoordinatorLookups
	if g.closed || isStillUsable {
		return nil
	}

	opts := g.opts
	if g.patient {
		opts = append(slices.Clone(opts), kgo.RequestTimeoutOverhead(patientTimeout), kgo.RetryTimeout(patientTimeout))
	}
	client, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	_ = client.UpdateSeedBrokers(g.seeds...) // does nothing until setSeeds has been called
	g.client.Store(client)
	g.coordinatorLookups.Store(0)

	if old != nil {
		g.retired = append(g.retired, old)
		time.AfterFunc(retireTimeout, func() { g.closeRetired(old) })
	}
	return nil
}

// renew replaces the client, so that later requests use new logins. It reports false if it has just done so.
func (g *groupClients) renew() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if time.Since(g.renewedAt) < renewEvery {
		return false
	}
	g.renewedAt = time.Now()
	g.coordinatorLookups.Store(maxCoordinatorLookups) // get rotates it
	return true
}

// setPatient replaces the client if it has the wrong timeouts, which kgo cannot change.
func (g *groupClients) setPatient(patient bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.patient != patient {
		g.patient = patient
		g.coordinatorLookups.Store(maxCoordinatorLookups) // get rotates it
	}
}

// setSeeds replaces the seeds of the current client and of later ones. A client learns of the brokers only at its first
// request, and the configured seeds may be down by then.
func (g *groupClients) setSeeds(seeds []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.seeds = seeds
	_ = g.client.Load().UpdateSeedBrokers(seeds...) // keeps the old seeds if an address is malformed
}

// refuseDepartedFor is long enough for kgo to update its own broker list, and shorter than a broker's restart.
const refuseDepartedFor = 10 * time.Second

// setDeparted is called when the broker list changes.
func (g *groupClients) setDeparted(before, after []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.departed == nil {
		g.departed = map[string]time.Time{}
	}
	for _, addr := range before {
		g.departed[addr] = time.Now()
	}
	maps.DeleteFunc(g.departed, func(addr string, at time.Time) bool {
		return slices.Contains(after, addr) || time.Since(at) >= refuseDepartedFor
	})
}

// checkDial fails for a broker that has just left its cluster. If that broker is frozen, kgo would wait for a new
// connection once for each queued request, including the Metadata request that would show that the broker is gone.
func (g *groupClients) checkDial(addr string) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if at, departed := g.departed[addr]; departed && time.Since(at) < refuseDepartedFor {
		return &net.OpError{Op: "dial", Net: "tcp", Err: fmt.Errorf("broker %s has left the upstream cluster", addr)}
	}
	return nil
}

// closeRetired closes a replaced client, unless close has already done so.
func (g *groupClients) closeRetired(old *kgo.Client) {
	g.mu.Lock()
	i := slices.Index(g.retired, old)
	if i >= 0 {
		g.retired = slices.Delete(g.retired, i, i+1)
	}
	g.mu.Unlock()
	if i >= 0 {
		old.Close()
	}
}

func (g *groupClients) close() {
	g.mu.Lock()
	all := append(g.retired, g.client.Load())
	g.retired, g.closed = nil, true
	g.mu.Unlock()
	for _, client := range all {
		client.Close()
	}
}
