package store

const (
	busyBytes          = 128 << 10 // of raft's log in a second: some hundred commits
	quietBytes         = busyBytes / 8
	releaseAfterBytes  = 2 << 20 // since memory was last given back: a slow load leaves as much behind as a fast one
	firstReleaseTicks  = 5       // seconds after the last busy one
	secondReleaseTicks = 20      // badger's last compaction has ended by then
	pageOutTicks       = 10      // seconds between two times that tables leave the memory: starts and compactions read them at rest, too
)

// loadTracker detects the end of a load. Badger's memtables and table builders are Go memory of some MiB each: after a burst five
// times the live memory, which would stay without a collection, and only allocation triggers one.
type loadTracker struct {
	lastTotal      int64 // bytes ever stored, at the last tick
	totalAtRelease int64 // the same when memory was last given back
	peak           int64 // in a second since then
	quietTicks     int   // ticks since the last busy one
	armed          bool
	idleTicks      int // ticks since the last with busyBytes
}

// tick is called each second with the bytes ever stored, and says whether to give memory back now. After a load it says so
// twice; while idle, never. A load is over when an eighth of it is left.
func (c *loadTracker) tick(stored int64) bool {
	now := stored - c.lastTotal
	c.lastTotal, c.peak = stored, max(c.peak, now)
	if c.idleTicks++; now >= busyBytes {
		c.idleTicks = 0
	}
	if now >= min(max(c.peak/8, quietBytes), busyBytes) {
		c.quietTicks = 0
		c.armed = c.armed || now >= busyBytes || stored-c.totalAtRelease >= releaseAfterBytes
		return false
	}
	if !c.armed {
		return false
	}
	if c.quietTicks++; c.quietTicks == secondReleaseTicks {
		c.armed, c.totalAtRelease, c.peak = false, stored, 0
		return true
	}
	return c.quietTicks == firstReleaseTicks
}

// shouldPageOut says, after a tick, whether the tables should leave the memory now. Under load they would be read again at once.
func (c *loadTracker) shouldPageOut() bool { return c.idleTicks > 0 && c.idleTicks%pageOutTicks == 0 }
