package store

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// Options configures a Store.
type Options struct {
	// Dir is the data directory. If empty, everything is kept in memory.
	Dir string
	// Fsync makes writes wait for the disk. Without it they survive kill -9, but not a power loss.
	Fsync bool
	// LocalOnly is for a node that never becomes a replica and uses only Local. Dir must be empty.
	LocalOnly bool
	// MinFree is the free space, in bytes, below which appends fail. 0 disables the check.
	MinFree int64
	// Memory is the memory limit of the process in bytes. 0 means no limit.
	Memory int64
	// Files is the number of files that the database may keep open. 0 means no limit.
	Files int
	// Quarantine makes Open move damaged data to a subdirectory of Dir and start as a new, empty node instead of
	// failing.
	Quarantine bool
	Logger     *slog.Logger
	// OnFatal, if set, is called once, on its own goroutine, when the store becomes unusable.
	OnFatal func(error)
	// RecordTime, if set, selects the records whose history is kept long term.
	RecordTime RecordTimeFunc
	// OnCompacted, if set, is called with the duration of each background compaction pass.
	OnCompacted func(took time.Duration)

	// Space, if set, replaces statfs. It returns the free and total bytes of the filesystem that contains dir.
	Space func(dir string) (free, total int64, err error)

	// For tests only.
	testHook    func(point string) // called at the steps of a restore or a journal replay
	journalSize int                // size of each journal file; negative disables the journal
}

// LowMemoryLimit is the value of Options.Memory below which the store uses fewer memtables and halves the tail and the
// journal.
const LowMemoryLimit = 512 << 20

func (o *Options) lowMemory() bool { return o.Memory > 0 && o.Memory < LowMemoryLimit }

// journalBytes returns the size of each journal file.
func (o *Options) journalBytes() int {
	switch {
	case o.journalSize > 0:
		return o.journalSize
	case o.lowMemory():
		return journalBytes / 2
	}
	return journalBytes
}

// tailLimits returns the tail size that triggers a flush, and the size above which Append blocks.
func (o *Options) tailLimits() (flushAt, limit int) {
	if o.lowMemory() {
		return flushBytes / 2, maxTailBytes / 2
	}
	return flushBytes, maxTailBytes
}

func (s *Store) badgerConfig() badgerdb.Config {
	c := badgerdb.Config{
		Fsync:      s.opt.Fsync,
		BypassLock: useOwnLock,
		LowMemory:  s.opt.lowMemory(),
		MaxFiles:   s.opt.Files,
		Minimal:    s.opt.LocalOnly,
		Logger:     s.log,
	}
	if s.dir != nil {
		c.Dir = s.dir.databasePath()
	}
	return c
}
