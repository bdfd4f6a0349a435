package replicate

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// chaosNet is the network between the sidecars of a fleet. Faults apply to slots rather than sidecars, so a restarted
// sidecar has the same faults whatever its ID and address.
//
// A cut link behaves like packet loss. TCP data arrives late but in order once it is restored, a close goes unnoticed,
// and new connections, which need both directions, cannot be established. Gossip packets are dropped.
type chaosNet struct {
	stop chan struct{}

	mu      sync.Mutex
	changed chan struct{} // closed when any field below changes
	slots   map[string]int
	ways    map[slotLink]linkFaults
	open    map[*chaosConn]struct{}
}

type slotLink struct{ from, to int }

// linkFaults are the faults in one direction. drop and double are percentages of raft requests.
type linkFaults struct {
	cut          bool
	delay        time.Duration
	drop, double int
}

// chaosConn is a proxied connection.
type chaosConn struct {
	slotLink  // from the dialer to the listener
	near, far net.Conn
}

func newChaosNet() *chaosNet {
	return &chaosNet{
		stop: make(chan struct{}), changed: make(chan struct{}),
		slots: map[string]int{}, ways: map[slotLink]linkFaults{}, open: map[*chaosConn]struct{}{},
	}
}

// name assigns addresses and node ids to a slot.
func (c *chaosNet) name(slot int, names ...string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range names {
		c.slots[n] = slot
	}
}

func (c *chaosNet) slot(name string) (int, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	slot, known := c.slots[name]
	return slot, known
}

// set changes the faults of a link. The zero value restores it.
func (c *chaosNet) set(w slotLink, f linkFaults) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ways[w] = f
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *chaosNet) healAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.ways)
	close(c.changed)
	c.changed = make(chan struct{})
}

func (c *chaosNet) faults(w slotLink) (f linkFaults, changed <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ways[w], c.changed
}

// pass waits until a link is open. It returns false if the test ends or done is closed.
func (c *chaosNet) pass(w slotLink, done <-chan struct{}) bool {
	for {
		f, changed := c.faults(w)
		if !f.cut {
			return true
		}
		select {
		case <-changed:
		case <-done:
			return false
		case <-c.stop:
			return false
		}
	}
}

// reset breaks every connection between two slots, like a middlebox that has lost its state.
func (c *chaosNet) reset(a, b int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.slotLink == (slotLink{a, b}) || conn.slotLink == (slotLink{b, a}) {
			_ = conn.near.Close()
			_ = conn.far.Close()
		}
	}
}

// dialer returns the dial function for a slot.
func (c *chaosNet) dialer(from int) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		to, known := c.slot(addr)
		there, back := slotLink{from, to}, slotLink{to, from}
		if known && !(c.pass(there, ctx.Done()) && c.pass(back, ctx.Done())) {
			return nil, &net.OpError{Op: "dial", Net: network, Err: context.DeadlineExceeded}
		}
		var d net.Dialer
		far, err := d.DialContext(ctx, network, addr)
		if err != nil || !known {
			return far, err
		}
		ours, theirs, err := loopbackPair(ctx)
		if err != nil {
			_ = far.Close()
			return nil, err
		}
		conn := &chaosConn{slotLink: there, near: ours, far: far}
		c.mu.Lock()
		c.open[conn] = struct{}{}
		c.mu.Unlock()
		var pumps sync.WaitGroup
		pumps.Go(func() { c.pump(there, ours, far) })
		pumps.Go(func() { c.pump(back, far, ours) })
		go func() {
			pumps.Wait()
			c.mu.Lock()
			delete(c.open, conn)
			c.mu.Unlock()
		}()
		return theirs, nil
	}
}

// loopbackPair returns both ends of a loopback connection.
func loopbackPair(ctx context.Context) (ours, theirs net.Conn, err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, nil, err
	}
	defer l.Close()
	var d net.Dialer
	if theirs, err = d.DialContext(ctx, "tcp", l.Addr().String()); err != nil {
		return nil, nil, err
	}
	if ours, err = l.Accept(); err != nil {
		_ = theirs.Close()
		return nil, nil, err
	}
	return ours, theirs, nil
}

// pump copies one direction of a connection. When the source ends, it waits for the link to be open and closes the sink
// completely, since peers have no use for a half-open connection. Write errors are left for the opposite pump to
// notice.
func (c *chaosNet) pump(w slotLink, from, to net.Conn) {
	defer to.Close()
	defer c.pass(w, nil)
	buf := make([]byte, 64<<10)
	for dead := false; ; {
		n, err := from.Read(buf)
		if n > 0 && !dead {
			if !c.pass(w, nil) {
				return
			}
			if f, _ := c.faults(w); f.delay > 0 {
				select {
				case <-time.After(f.delay):
				case <-c.stop:
				}
			}
			_, werr := to.Write(buf[:n])
			dead = werr != nil
		}
		if err != nil {
			return
		}
	}
}

// gossipCut returns the gossip partition function for a slot.
func (c *chaosNet) gossipCut(from int) func(addr string) bool {
	return func(addr string) bool {
		to, known := c.slot(addr)
		f, _ := c.faults(slotLink{from, to})
		return known && f.cut
	}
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
	faults, _ := f.chaosNet.faults(slotLink{f.from, slot})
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
	faults, _ := f.chaosNet.faults(slotLink{slot, f.from})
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
