package badgerdb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
)

const (
	// MemTableBytes is the size of a memtable. A transaction may take 15% of it: 1.2 MiB, or about 12,000 keys.
	MemTableBytes = 8 << 20
	// tableBlockBytes is the unit in which badger indexes and builds a table. It is slightly larger than the store's
	// 64 KiB record blocks, because badger needs three times the memory for a value that exceeds its block size. Reads
	// neither copy nor checksum whole blocks, so large ones cost nothing.
	tableBlockBytes = 72 << 10
)

// Config describes a database to Open.
type Config struct {
	Dir          string // empty for an in-memory database
	Fsync        bool   // sync each transaction before Commit returns
	BypassLock   bool   // the caller has locked the directory, so badger need not
	LowMemory    bool   // use fewer memtables
	MaxFiles     int    // limit on open files; 0 means no limit
	Minimal      bool   // the database will stay almost empty: use a small memtable and no compactors
	NoCompaction bool   // start no compactors; writes stall once level 0 is full
	Logger       *slog.Logger
}

// Open opens or creates a database. Call Verify first. A panic or memory fault inside badger is returned as an error.
func Open(c Config) (*badger.DB, error) {
	db, err := openRecovering(c.options())
	if err != nil {
		return nil, err
	}
	drainBuilderPool(db)
	if c.Fsync && c.Dir != "" {
		// The previous process may have left unsynced transactions, and new ones must not become durable before them.
		if err := SyncWALs(c.Dir); err != nil {
			return nil, errors.Join(err, db.Close())
		}
	}
	return db, nil
}

// openRecovering opens the database. Its remaining panics become errors.
func openRecovering(opt badger.Options) (db *badger.DB, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("badger gave up: %v", p)
		}
	}()
	return badger.Open(opt)
}

// IsLocked reports whether an error from Open means that another process holds badger's directory lock. Badger has no
// error value for this.
func IsLocked(err error) bool { return strings.Contains(err.Error(), "Another process is using") }

func (c Config) options() badger.Options {
	o := badger.DefaultOptions(c.Dir).
		WithInMemory(c.Dir == "").
		WithSyncWrites(c.Fsync).
		WithBypassLockGuard(c.BypassLock).
		WithMemTableSize(MemTableBytes).
		WithBaseTableSize(c.tableSize()).
		WithBlockSize(tableBlockBytes).
		// Fewer tables in level 0 (2, stalled at 4) made writers wait for compaction: a third of the throughput.
		WithNumMemtables(c.memtables()).
		WithNumLevelZeroTables(LevelZeroTables).
		WithNumLevelZeroTablesStall(levelZeroStallTables).
		WithNumCompactors(2).
		WithBlockCacheSize(0).
		WithBloomFalsePositive(0). // no missing key is ever looked up
		WithIndexCacheSize(0).
		WithCompression(options.None).
		WithChecksumVerificationMode(options.NoVerification). // database.check has done it
		// Nothing may reach the value log: its failed syncs are only logged, and its collector has had bugs that brought
		// deleted keys back (badger#2286, #2310).
		WithValueThreshold(1 << 20).
		WithValueLogFileSize(1 << 20).
		WithDetectConflicts(false).
		WithMetricsEnabled(false).
		WithNumVersionsToKeep(1).
		WithLogger(badgerLogger{c.Logger})
	if c.Minimal { // it stays empty, and its compactors would wake up forty times a second
		o = o.WithMemTableSize(1 << 20).WithValueThreshold(64 << 10).WithNumCompactors(0)
	}
	if c.NoCompaction {
		o = o.WithNumCompactors(0)
	}
	// Up to this size the tree is level 0 and the last one: with 10 MiB each byte was written once more for level 5, and for
	// large commits again for level 4.
	return o.WithBaseLevelSize(baseLevelSize(o))
}

// memtables is how many wait to be written; there are two more.
func (c Config) memtables() int {
	if c.LowMemory {
		return 1
	}
	return 3
}

// badgerLogger passes on badger's messages: its Info is our debug.
type badgerLogger struct{ *slog.Logger }

func (l badgerLogger) logf(level slog.Level, format string, args []any) {
	if l.Enabled(context.Background(), level) {
		l.Log(context.Background(), level, "badger: "+fmt.Sprintf(format, args...))
	}
}

func (l badgerLogger) Errorf(f string, a ...any)   { l.logf(slog.LevelError, f, a) }
func (l badgerLogger) Warningf(f string, a ...any) { l.logf(slog.LevelWarn, f, a) }
func (l badgerLogger) Infof(f string, a ...any)    { l.logf(slog.LevelDebug, f, a) }

// Debugf drops its message: there is one per write, and its arguments alone cost more than the write.
func (l badgerLogger) Debugf(string, ...any) {}
