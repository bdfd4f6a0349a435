package badgerdb

import (
	"sync"
	"sync/atomic"
	_ "unsafe" // for go:linkname

	badger "github.com/dgraph-io/badger/v4"
)

// IdleChecks is how many successive calls of [Compactors.Check] must find nothing to do before the compactors stop.
const IdleChecks = 10

//go:linkname stopCompactions github.com/dgraph-io/badger/v4.(*DB).stopCompactions
func stopCompactions(*badger.DB)

//go:linkname startCompactions github.com/dgraph-io/badger/v4.(*DB).startCompactions
func startCompactions(*badger.DB)

// Compactors stops badger's compactors while the tables do not change, and starts them again once there is a new one.
// That is several tables before writes stall, because they stop only with fewer than LevelZeroTables in level 0.
//
// Nothing else may stop them, so DB.Flatten, DropAll, DropPrefix and stream writers must not be used.
type Compactors struct {
	db         *badger.DB
	isStopped  atomic.Bool
	tableBytes atomic.Int64 // at the last check

	mu         sync.Mutex // held while the compactors stop or start
	idleChecks int
}

// ControlCompactors returns the control of the compactors of db, which are running.
func ControlCompactors(db *badger.DB) *Compactors { return &Compactors{db: db} }

// Stopped reports whether the compactors are stopped.
func (c *Compactors) Stopped() bool { return c.isStopped.Load() }

// Check stops or starts the compactors. Call it periodically. Stopping waits for a running compaction, so mayStop must be
// false while that could block.
func (c *Compactors) Check(mayStop bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	bytes, hasWork := c.measure()
	hasChanged := c.tableBytes.Swap(bytes) != bytes
	if hasChanged || hasWork {
		c.start()
		return
	}

	c.idleChecks++
	if c.idleChecks >= IdleChecks && mayStop && !c.Stopped() {
		c.isStopped.Store(true)
		stopCompactions(c.db)
	}
}

// BeforeWrite starts the compactors if there is a new table. Call it before each commit: the caller of Check may be
// among the writers that would stall.
func (c *Compactors) BeforeWrite() {
	if !c.Stopped() {
		return
	}
	if bytes, _ := c.measure(); bytes != c.tableBytes.Load() {
		c.Start()
	}
}

// Start starts the compactors if they are stopped. Call it before DB.Close, which needs room in level 0.
func (c *Compactors) Start() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.start()
}

func (c *Compactors) start() {
	c.idleChecks = 0
	if c.isStopped.Swap(false) {
		startCompactions(c.db)
	}
}

// measure returns the size of all tables, and whether any level needs a compaction.
func (c *Compactors) measure() (bytes int64, hasWork bool) {
	for _, level := range c.db.Levels() {
		bytes += level.Size
		hasWork = hasWork || level.Score >= 1
	}
	return bytes, hasWork
}
