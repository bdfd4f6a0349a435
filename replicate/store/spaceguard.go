package store

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// ErrNoSpace is returned by writes while the filesystem has less than Options.MinFree free. The store stops early
// because badger writes through mmap, where a full disk raises SIGBUS (badger#1199, #1801).
var ErrNoSpace = errors.New("too little free disk space")

const (
	ballastBytes = 32 << 20 // capped at an eighth of the filesystem
	// ballastHeadroom is how many times the ballast's size must be free, above the floor, to create it.
	ballastHeadroom = 3

	// allocateRetryInterval is the delay between attempts to preallocate a file on a full disk. Once they have failed
	// for maxBlockedTime, Close no longer waits for the database.
	allocateRetryInterval = 20 * time.Millisecond
	maxBlockedTime        = time.Second
	// openCloseBytes is the most that opening or closing the database writes, when it turns memtables into tables.
	openCloseBytes = 24 << 20
	// spaceCacheTTL is how long a statfs result is reused, less the store's own writes. Other processes cannot use up
	// MinFree that quickly.
	spaceCacheTTL = 5 * time.Millisecond
	// FullMargin is the margin by which Full reports true before appends fail. It covers what can be written before the
	// caller checks again.
	FullMargin = 8 << 20
)

const msgBallastDeleted = "deleted the ballast file to free disk space"

// spaceGuard watches the free space of the data directory's filesystem. It also owns the ballast, a file that reserves
// space and is deleted when the disk is nearly full.
type spaceGuard struct {
	dir         string
	minFree     int64 // 0 disables the checks
	ballastPath string
	log         *slog.Logger
	// diskSpace returns the bytes available to this process and the size of the filesystem.
	diskSpace func(dir string) (free, total int64, err error)
	cacheTTL  time.Duration // 0 if Options.Space is set

	mu           sync.Mutex
	cachedFree   int64     // bytes above the floor
	cachedUntil  time.Time // expiry of cachedFree
	lowOnSpace   bool
	blockedCount int       // goroutines blocked in retryAllocate
	blockedSince time.Time // when the first of them blocked
}

func newSpaceGuard(opt Options, log *slog.Logger) *spaceGuard {
	g := &spaceGuard{dir: opt.Dir, minFree: opt.MinFree, ballastPath: filepath.Join(opt.Dir, ballastName),
		log: log, diskSpace: opt.Space}
	if g.diskSpace == nil {
		g.diskSpace, g.cacheTTL = diskSpace, spaceCacheTTL
	}
	return g
}

func (g *spaceGuard) floor(total int64) int64 { return Floor(g.minFree, total) }

// checkStartup returns ErrNoSpace if there is too little space to open the database. It deletes the ballast first if
// space is low.
func (g *spaceGuard) checkStartup() error {
	if g.minFree <= 0 {
		return nil
	}
	free, total, err := g.diskSpace(g.dir)
	if err != nil {
		return fmt.Errorf("get free space of %s: %w", g.dir, err)
	}
	if free < g.floor(total) {
		if os.Remove(g.ballastPath) == nil {
			g.log.Warn(msgBallastDeleted, "dir", g.dir, "reason", "opening the database", "free", free)
		}
		if free, _, err = g.diskSpace(g.dir); err != nil {
			return fmt.Errorf("get free space of %s: %w", g.dir, err)
		}
	}
	if need := min(g.floor(total), openCloseBytes); free < need {
		return fmt.Errorf("data directory %s: %w (%d MiB free, %d MiB needed to start); "+
			"free some space, or choose another data directory", g.dir, ErrNoSpace, free>>20, need>>20)
	}
	return nil
}

// check returns ErrNoSpace if fewer than size bytes are free above the floor. It logs each change between low and
// sufficient space.
func (g *spaceGuard) check(size int64) error {
	if g.minFree <= 0 {
		return nil
	}
	now := time.Now()
	if g.takeCached(now, size) {
		return nil
	}

	free, total, err := g.diskSpace(g.dir)
	if err != nil {
		return fmt.Errorf("get free space of %s: %w", g.dir, err)
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	need := g.floor(total) + size
	g.cachedFree = free - need
	g.cachedUntil = now.Add(g.cacheTTL)
	if free >= need {
		if g.lowOnSpace {
			g.log.Warn("disk space recovered; accepting writes", "dir", g.dir, "free", free)
		}
		g.lowOnSpace = false
		return nil
	}

	if !g.lowOnSpace {
		g.log.Error("disk space is low; rejecting writes", "dir", g.dir, "free", free, "needed", need,
			"hint", "free some space or enlarge the volume")
	}
	g.lowOnSpace = true
	if free < need/4 && os.Remove(g.ballastPath) == nil {
		g.log.Warn(msgBallastDeleted, "dir", g.dir, "reason", "disk space is very low", "free", free)
	}
	return fmt.Errorf("%w: %d MiB free in %s, %d MiB needed", ErrNoSpace, free>>20, g.dir, need>>20)
}

// takeCached deducts size from the cached free space, and reports whether the cache is still valid and had enough.
func (g *spaceGuard) takeCached(now time.Time, size int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cachedFree -= size
	return g.cachedFree >= 0 && now.Before(g.cachedUntil)
}

// hasFree reports whether size bytes are free above the floor. Unlike check, it has no side effects.
func (g *spaceGuard) hasFree(size int64) bool {
	if g.minFree <= 0 {
		return true
	}
	free, total, err := g.diskSpace(g.dir)
	return err == nil && free >= g.floor(total)+size
}

// hasReserve reports whether an eighth of the floor is free, which is enough for raft's small, essential writes.
func (g *spaceGuard) hasReserve() bool {
	if g.minFree <= 0 {
		return true
	}
	free, total, err := g.diskSpace(g.dir)
	return err == nil && free >= g.floor(total)/8
}

// waitForReserve blocks until a small write is safe and returns true, or returns false once stop is closed.
func (g *spaceGuard) waitForReserve(stop <-chan struct{}) bool {
	return g.waitFor(stop, 0)
}

// waitFor blocks until size bytes are free and returns true, or returns false once stop is closed. The size is clamped
// between an eighth of the floor and the floor.
func (g *spaceGuard) waitFor(stop <-chan struct{}, size int64) bool {
	if g.minFree <= 0 {
		return true
	}
	for {
		free, total, err := g.diskSpace(g.dir)
		if err == nil && free >= max(g.floor(total)/8, min(size, g.floor(total))) {
			return true
		}
		g.deleteBallast("a write is waiting for space")
		select {
		case <-stop:
			return false
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkClose returns an error if the database cannot be closed now, which requires writing a table. It deletes the
// ballast if that helps.
func (g *spaceGuard) checkClose() error {
	if isReadOnlyDir(g.dir) {
		return errors.New("the filesystem is read-only")
	}
	if g.minFree <= 0 {
		return nil
	}
	for {
		free, _, err := g.diskSpace(g.dir)
		if err != nil || free >= openCloseBytes {
			return err
		}
		if !g.deleteBallast("closing the database") {
			return fmt.Errorf("%w: %d MiB free in %s", ErrNoSpace, free>>20, g.dir)
		}
	}
}

// createBallast creates the ballast if it is missing and the filesystem has plenty of free space.
func (g *spaceGuard) createBallast() {
	if g.minFree <= 0 {
		return
	}
	free, total, err := g.diskSpace(g.dir)
	if err != nil {
		return
	}

	size := min(ballastBytes, total/8)
	if info, err := os.Stat(g.ballastPath); err == nil && info.Size() == size {
		return
	}
	if free < g.floor(total)+ballastHeadroom*size {
		return
	}

	f, err := os.OpenFile(g.ballastPath, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		g.log.Debug("failed to create the ballast file", "err", err)
		return
	}
	if err := errors.Join(allocate(f, size), f.Close()); err != nil {
		g.log.Debug("failed to create the ballast file", "err", err)
		os.Remove(g.ballastPath)
	}
}

// retryAllocate is the store's badgerdb.RetryFunc. It blocks until allocateBlocks succeeds, because badger cannot
// handle a failure safely.
func (g *spaceGuard) retryAllocate(allocateBlocks func() error) error {
	err := allocateBlocks()
	if err == nil {
		return nil
	}

	g.mu.Lock()
	g.blockedCount++
	if g.blockedCount == 1 {
		g.blockedSince = time.Now()
		g.log.Error("disk is full; database is blocked", "dir", g.dir, "hint", "free some space or enlarge the volume")
	}
	g.mu.Unlock()

	for ; err != nil; err = allocateBlocks() {
		if !g.deleteBallast("the disk is full") {
			time.Sleep(allocateRetryInterval)
		}
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.blockedCount--
	if g.blockedCount == 0 {
		g.log.Warn("database is no longer blocked", "dir", g.dir,
			"after", time.Since(g.blockedSince).Round(time.Millisecond))
	}
	return nil
}

func (g *spaceGuard) blockedTooLong() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.blockedCount > 0 && time.Since(g.blockedSince) > maxBlockedTime
}

// deleteBallast deletes the ballast and reports whether there was one.
func (g *spaceGuard) deleteBallast(reason string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if os.Remove(g.ballastPath) != nil {
		return false
	}
	g.log.Warn(msgBallastDeleted, "dir", g.dir, "reason", reason)
	return true
}
