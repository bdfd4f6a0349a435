package store

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
)

// Options of a Store.
type Options struct {
	// Dir holds everything; "" keeps everything in memory.
	Dir string
	// Fsync false leaves appended entries to the page cache: they survive kill -9, not a power cut.
	Fsync bool
	// LocalOnly, with an empty Dir, is for a node that never has a copy: only local keys are written.
	LocalOnly bool
	// Idle is for a node that may never have a copy: an almost empty database is not compacted before Wake. Badger's compactors
	// wake up forty times a second, two thirds of a sidecar's cost at rest.
	Idle bool
	// MinFree is how many bytes must stay free on the filesystem for appends to work; 0: no guard.
	MinFree int64
	// Memory is what the process may take; 0: as much as it needs.
	Memory int64
	// Files is how many the database may have open; 0: as many as it needs.
	Files int
	// Quarantine moves damaged parts aside within Dir and starts as a new, empty node instead of failing.
	Quarantine bool
	Logger     *slog.Logger
	// OnFatal is called once, on its own goroutine, when the store must no longer be used.
	OnFatal func(error)
	// Dated says which records have a past worth keeping; nil: none has.
	Dated Dated
	// OnCompacted is told how long each pass of compaction took; may be nil.
	OnCompacted func(took time.Duration)

	// Space gives the free bytes under dir and the filesystem's size; nil asks the filesystem.
	Space func(dir string) (free, total int64, err error)

	// In tests:
	hook    func(point string) // told of a restore's steps
	journal int                // bytes of each journal file; below 0: there is none
}

// LittleMemory: below it memory use is halved: memtables of 10 MiB each, and the tail.
const LittleMemory = 512 << 20

func (o *Options) little() bool { return o.Memory > 0 && o.Memory < LittleMemory }

// memtables is how many wait to be written; there are two more.
func (o *Options) memtables() int {
	if o.little() {
		return 1
	}
	return 3
}

// journalBytes is how large each of the journal's files is.
func (o *Options) journalBytes() int {
	switch {
	case o.journal > 0:
		return o.journal
	case o.little():
		return journalBytes / 2
	}
	return journalBytes
}

// tail returns the size at which it is flushed, and above which Append waits for that.
func (o *Options) tail() (flush, most int) {
	if o.little() {
		return flushBytes / 2, tailMaxBytes / 2
	}
	return flushBytes, tailMaxBytes
}

func (s *Store) badgerOptions() badger.Options {
	dir := ""
	if s.files != nil {
		dir = s.files.database()
	}
	o := badger.DefaultOptions(dir).
		WithInMemory(dir == "").
		WithSyncWrites(s.opt.Fsync).
		WithBypassLockGuard(ownLock).
		WithMemTableSize(memTableBytes).
		WithBaseTableSize(s.opt.tableSize()).
		WithBlockSize(tableBlockBytes).
		// Fewer tables in level 0 (2, stalled at 4) made writers wait for compaction: a third of the throughput.
		WithNumMemtables(s.opt.memtables()).
		WithNumLevelZeroTables(levelZeroTables).
		WithNumLevelZeroTablesStall(levelZeroMost).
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
		WithLogger(badgerLogger{s.log})
	if s.opt.LocalOnly { // it stays empty, and its compactors would wake up forty times a second
		o = o.WithMemTableSize(1 << 20).WithValueThreshold(64 << 10).WithNumCompactors(0)
	}
	if s.idle.Load() {
		o = o.WithNumCompactors(0)
	}
	// Up to this size the tree is level 0 and the last one: with 10 MiB each byte was written once more for level 5, and for
	// large commits again for level 4.
	return o.WithBaseLevelSize(baseLevel(o))
}

// badgerLogger passes on badger's messages: its Info is our debug.
type badgerLogger struct{ *slog.Logger }

func (l badgerLogger) at(level slog.Level, format string, args []any) {
	if l.Enabled(context.Background(), level) {
		l.Log(context.Background(), level, "badger: "+fmt.Sprintf(format, args...))
	}
}

func (l badgerLogger) Errorf(f string, a ...any)   { l.at(slog.LevelError, f, a) }
func (l badgerLogger) Warningf(f string, a ...any) { l.at(slog.LevelWarn, f, a) }
func (l badgerLogger) Infof(f string, a ...any)    { l.at(slog.LevelDebug, f, a) }

// Debugf drops its message: there is one per write, and its arguments alone cost more than the write.
func (l badgerLogger) Debugf(string, ...any) {}
