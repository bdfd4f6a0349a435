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
	Dir        string // empty for an in-memory database
	Fsync      bool   // sync each transaction before Commit returns
	BypassLock bool   // the caller has locked the directory, so badger need not
	LowMemory  bool   // use fewer memtables
	MaxFiles   int    // limit on open files; 0 means no limit
	Minimal    bool   // the database will stay almost empty: use a small memtable and no compactors
	Logger     *slog.Logger
}

// Open opens or creates a database. Call Verify first. A panic or memory fault inside badger is returned as an error.
func Open(c Config) (*badger.DB, error) {
	db, err := openRecovering(c.options())
	if err != nil {
		return nil, err
	}
	emptyBuilderPool(db)
	if c.Fsync && c.Dir != "" {
		// The previous process may have left unsynced transactions, and new ones must not become durable before them.
		if err := SyncWALs(c.Dir); err != nil {
			return nil, errors.Join(err, db.Close())
		}
	}
	return db, nil
}

// openRecovering calls badger.Open, and turns a panic or memory fault into an error.
func openRecovering(opt badger.Options) (db *badger.DB, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("badger panicked: %v", p)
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
		// Compacting at 2 level 0 tables and stalling at 4 cut write throughput to a third.
		WithNumMemtables(c.memtables()).
		WithNumLevelZeroTables(LevelZeroTables).
		WithNumLevelZeroTablesStall(levelZeroStallTables).
		WithNumCompactors(2).
		WithBlockCacheSize(0).
		WithBloomFalsePositive(0). // bloom filters only help lookups of missing keys
		WithIndexCacheSize(0).
		WithCompression(options.None).
		WithChecksumVerificationMode(options.NoVerification). // Verify has done that
		// Keep all values out of the value log. Badger only logs its failed syncs, and its garbage collector has had
		// bugs that resurrected deleted keys (badger#2286, #2310).
		WithValueThreshold(1 << 20).
		WithValueLogFileSize(1 << 20).
		WithDetectConflicts(false).
		WithMetricsEnabled(false).
		WithNumVersionsToKeep(1).
		WithLogger(badgerLogger{c.Logger})
	if c.Minimal { // compactors would wake up 40 times a second for nothing
		o = o.WithMemTableSize(1 << 20).WithValueThreshold(64 << 10).WithNumCompactors(0)
	}
	// Up to this size, the tree has only level 0 and the last level. With badger's default of 10 MiB, each byte was
	// written once more for level 5, and with large commits again for level 4.
	return o.WithBaseLevelSize(baseLevelSize(o))
}

// memtables returns how many memtables may be queued for flushing. Two more can be in memory, at 10 MiB each.
func (c Config) memtables() int {
	if c.LowMemory {
		return 1
	}
	return 3
}

// badgerLogger adapts slog for badger. It logs badger's info messages at debug level.
type badgerLogger struct{ *slog.Logger }

func (l badgerLogger) logf(level slog.Level, format string, args []any) {
	if l.Enabled(context.Background(), level) {
		l.Log(context.Background(), level, "badger", "detail", strings.TrimSpace(fmt.Sprintf(format, args...)))
	}
}

func (l badgerLogger) Errorf(f string, a ...any)   { l.logf(slog.LevelError, f, a) }
func (l badgerLogger) Warningf(f string, a ...any) { l.logf(slog.LevelWarn, f, a) }
func (l badgerLogger) Infof(f string, a ...any)    { l.logf(slog.LevelDebug, f, a) }

// Debugf discards the message. Badger logs one per write, and formatting it would cost more than the write.
func (l badgerLogger) Debugf(string, ...any) {}
