package store

const (
	busyBytes    = 128 << 10 // of raft's log in a second: some hundred commits
	quietBytes   = busyBytes / 8
	loadBytes    = 2 << 20 // since memory was last given back: a slow load leaves as much behind as a fast one
	calmFirst    = 5       // seconds after the last busy one
	calmAndAgain = 20      // badger's last compaction has ended by then
	restsEvery   = 10      // seconds between two times that tables leave the memory: starts and compactions read them at rest, too
)

// calm detects the end of a load. Badger's memtables and table builders are Go memory of some MiB each: after a burst five
// times the live memory, which would stay without a collection, and only allocation triggers one.
type calm struct {
	seen  int64 // bytes ever stored, at the last tick
	freed int64 // the same when memory was last given back
	most  int64 // in a second since then
	quiet int   // ticks since the last busy one
	armed bool
	rest  int // ticks since the last with busyBytes
}

// tick is called each second with the bytes ever stored, and says whether to give memory back now. After a load it says so
// twice; while idle, never. A load is over when an eighth of it is left.
func (c *calm) tick(stored int64) bool {
	now := stored - c.seen
	c.seen, c.most = stored, max(c.most, now)
	if c.rest++; now >= busyBytes {
		c.rest = 0
	}
	if now >= min(max(c.most/8, quietBytes), busyBytes) {
		c.quiet = 0
		c.armed = c.armed || now >= busyBytes || stored-c.freed >= loadBytes
		return false
	}
	if !c.armed {
		return false
	}
	if c.quiet++; c.quiet == calmAndAgain {
		c.armed, c.freed, c.most = false, stored, 0
		return true
	}
	return c.quiet == calmFirst
}

// rests says, after a tick, whether the tables should leave the memory now. Under load they would be read again at once.
func (c *calm) rests() bool { return c.rest > 0 && c.rest%restsEvery == 0 }
