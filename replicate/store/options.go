package store

import (
	"log/slog"
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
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

func (o *Options) lowMemory() bool { return o.Memory > 0 && o.Memory < LittleMemory }

// journalBytes is how large each of the journal's files is.
func (o *Options) journalBytes() int {
	switch {
	case o.journal > 0:
		return o.journal
	case o.lowMemory():
		return journalBytes / 2
	}
	return journalBytes
}

// tailLimits returns the size at which it is flushed, and above which Append waits for that.
func (o *Options) tailLimits() (flush, most int) {
	if o.lowMemory() {
		return flushBytes / 2, maxTailBytes / 2
	}
	return flushBytes, maxTailBytes
}

func (s *Store) badgerConfig() badgerdb.Config {
	c := badgerdb.Config{
		Fsync:        s.opt.Fsync,
		BypassLock:   useOwnLock,
		LowMemory:    s.opt.lowMemory(),
		MaxFiles:     s.opt.Files,
		Minimal:      s.opt.LocalOnly,
		NoCompaction: s.idle.Load(),
		Logger:       s.log,
	}
	if s.dir != nil {
		c.Dir = s.dir.database()
	}
	return c
}
