package replicate

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// chaosNet is the network between the sidecars of a fleet. Each slot is a host, so a restarted sidecar has the same
// faults whatever its ID and ports.
type chaosNet struct {
	network *memnet.Network
	hosts   []*memnet.Host // by slot

	mu    sync.Mutex
	slots map[string]int // by node ID
	ways  map[slotLink]linkFaults
}

type slotLink struct{ from, to int }

// linkFaults are the faults in one direction. drop and double are percentages of raft requests.
type linkFaults struct {
	cut          bool
	delay        time.Duration
	drop, double int
}

func newChaosNet(network *memnet.Network, size int) *chaosNet {
	c := &chaosNet{network: network, slots: map[string]int{}, ways: map[slotLink]linkFaults{}}
	for range size {
		c.hosts = append(c.hosts, network.AddHost())
	}
	return c
}

// name assigns a node ID to a slot.
func (c *chaosNet) name(slot int, id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.slots[id] = slot
}

func (c *chaosNet) slot(id string) (int, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	slot, known := c.slots[id]
	return slot, known
}

// set changes the faults of a link. The zero value restores it.
func (c *chaosNet) set(w slotLink, f linkFaults) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ways[w] = f
	c.network.SetLink(c.hosts[w.from], c.hosts[w.to], memnet.Link{Cut: f.cut, Delay: f.delay})
}

func (c *chaosNet) healAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.ways)
	c.network.Heal()
}

func (c *chaosNet) faults(w slotLink) linkFaults {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ways[w]
}

// chaosFaults drops or duplicates a slot's raft requests and drops responses. Cuts and delays apply to connections
// instead.
type chaosFaults struct {
	*chaosNet
	from int
}

func (f chaosFaults) request(to raft.ServerID) int {
	slot, known := f.slot(string(to))
	if !known {
		return 1
	}
	faults := f.faults(slotLink{f.from, slot})
	switch {
	case rand.IntN(100) < faults.drop:
		return 0
	case rand.IntN(100) < faults.double:
		return 2
	}
	return 1
}

func (f chaosFaults) response(from raft.ServerID) bool {
	slot, known := f.slot(string(from))
	if !known {
		return true
	}
	faults := f.faults(slotLink{slot, f.from})
	return rand.IntN(100) >= faults.drop
}

// chaosDisk simulates the disk under a slot's raft log.
type chaosDisk struct {
	mu   sync.Mutex
	slow time.Duration // delay per write
	hung chan struct{} // if set, writes block until it is closed
}

func (d *chaosDisk) set(slow time.Duration, hang bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = slow
	switch {
	case hang && d.hung == nil:
		d.hung = make(chan struct{})
	case !hang && d.hung != nil:
		close(d.hung)
		d.hung = nil
	}
}

func (d *chaosDisk) write() {
	d.mu.Lock()
	slow, hung := d.slow, d.hung
	d.mu.Unlock()
	time.Sleep(slow)
	if hung != nil {
		<-hung
	}
}

// chaosLog writes through a chaosDisk.
type chaosLog struct {
	raft.LogStore
	disk *chaosDisk
}

func (l chaosLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

func (l chaosLog) StoreLogs(entries []*raft.Log) error {
	l.disk.write()
	return l.LogStore.StoreLogs(entries)
}

func (l chaosLog) DeleteRange(low, high uint64) error {
	l.disk.write()
	return l.LogStore.DeleteRange(low, high)
}

func (l chaosLog) IsMonotonic() bool {
	m, ok := l.LogStore.(raft.MonotonicLogStore)
	return ok && m.IsMonotonic()
}
