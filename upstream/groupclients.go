package upstream

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// kgo remembers the coordinator of every group that it was ever asked for, some 250 bytes each, and programs may take a new group
// id at each start. There is no way to make it forget, so a new client takes the place of one that has looked up many.
const (
	maxLookups   = 1 << 13
	drainTimeout = time.Minute // of a client that was replaced
)

// groupClients is the client for group requests, and those before it that may still wait for an answer.
type groupClients struct {
	opts    []kgo.Opt
	client  atomic.Pointer[kgo.Client]
	lookups atomic.Int32 // of client

	mu      sync.Mutex
	retired []*kgo.Client
	closed  bool
}

// OnBrokerWrite is kgo's hook for requests.
func (g *groupClients) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.FindCoordinator) {
		g.lookups.Add(1)
	}
}

func (g *groupClients) get() *kgo.Client {
	if g.lookups.Load() >= maxLookups {
		_ = g.rotate() // the options have been right before
	}
	return g.client.Load()
}

// rotate replaces the client if it has looked up many coordinators, or if there is none.
func (g *groupClients) rotate() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	old := g.client.Load()
	if g.closed || old != nil && g.lookups.Load() < maxLookups {
		return nil
	}
	client, err := kgo.NewClient(g.opts...)
	if err != nil {
		return err
	}
	g.client.Store(client)
	g.lookups.Store(0)
	if old != nil {
		g.retired = append(g.retired, old)
		time.AfterFunc(drainTimeout, func() { g.closeRetired(old) })
	}
	return nil
}

// closeRetired closes a client that was replaced.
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
