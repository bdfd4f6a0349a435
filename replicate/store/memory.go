package store

const (
	busyBytes       = 128 << 10 // raft log bytes per second that count as load: a few hundred commits
	quietBytes      = busyBytes / 8
	freeAfterBytes  = 2 << 20 // also counts as load, because slow writes leave as much garbage as fast ones
	firstFreeTicks  = 5       // seconds after the load ends
	secondFreeTicks = 20      // badger has finished compacting by then
)

// loadTracker detects the end of a burst of writes. Badger's memtables and table builders are heap objects of several
// MiB each, so a burst leaves five times the live heap behind. Only allocation triggers a garbage collection, so an
// idle process would keep that memory.
type loadTracker struct {
	lastTotal   int64 // total bytes written at the previous tick
	totalAtFree int64 // total bytes written when memory was last freed
	peakPerTick int64 // highest bytes per tick since then
	quietTicks  int   // ticks since the load ended
	freePending bool
}

// tick takes the total bytes written, once a second, and reports whether to free memory now. It returns true twice
// after each burst and never otherwise. A burst ends when the rate drops below an eighth of its peak.
func (c *loadTracker) tick(stored int64) bool {
	now := stored - c.lastTotal
	c.lastTotal, c.peakPerTick = stored, max(c.peakPerTick, now)
	if now >= min(max(c.peakPerTick/8, quietBytes), busyBytes) {
		c.quietTicks = 0
		c.freePending = c.freePending || now >= busyBytes || stored-c.totalAtFree >= freeAfterBytes
		return false
	}
	if !c.freePending {
		return false
	}
	if c.quietTicks++; c.quietTicks == secondFreeTicks {
		c.freePending, c.totalAtFree, c.peakPerTick = false, stored, 0
		return true
	}
	return c.quietTicks == firstFreeTicks
}
