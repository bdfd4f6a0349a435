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

// ErrNoSpace is an append's error while the filesystem has less free space than MinFree. Badger would be killed by SIGBUS
// when it touches a page that the filesystem cannot give (badger#1199, #1801).
var ErrNoSpace = errors.New("too little free disk space")

const (
	ballastBytes = 32 << 20 // or an eighth of a small filesystem
	// ballastHeadroom: if less than so many ballasts beyond MinFree is free, the filesystem is too small for one.
	ballastHeadroom = 3

	// allocateRetryInterval is how often to check for blocks for a new file; after starvedAfter without any, closing does not wait for
	// the database.
	allocateRetryInterval = 20 * time.Millisecond
	starvedAfter          = time.Second
	// openBytes is what opening the database may write: its memtables become tables.
	openBytes = 24 << 20
	// spaceCacheTTL is for how long the free space is assumed unchanged, except for our own writes: others cannot fill MinFree
	// within that.
	spaceCacheTTL = 5 * time.Millisecond
	// FullAhead is how much earlier than an append Full looks ahead: what can be written before the next check.
	FullAhead = 8 << 20
)

// spaceGuard watches the free space under the data directory.
type spaceGuard struct {
	dir     string
	minFree int64 // 0: no guard
	ballast string
	log     *slog.Logger
	// space is statfs: free bytes for us, and the filesystem's size.
	space    func(dir string) (free, total int64, err error)
	cacheTTL time.Duration // spaceKept, or 0 where Space reports what is free

	mu           sync.Mutex
	cachedFree   int64     // bytes, beyond the floor,
	cachedUntil  time.Time // certainly free until
	tripped      bool
	waiting      int       // badger's goroutines that wait for blocks
	waitingSince time.Time // since when the first does
}

func newSpaceGuard(opt Options, log *slog.Logger) *spaceGuard {
	g := &spaceGuard{dir: opt.Dir, minFree: opt.MinFree, ballast: filepath.Join(opt.Dir, ballastName), log: log, space: opt.Space}
	if g.space == nil {
		g.space, g.cacheTTL = diskSpace, spaceCacheTTL
	}
	return g
}

func (g *spaceGuard) floor(total int64) int64 { return Floor(g.minFree, total) }

// checkStartup is called before the database is opened. When space is low it removes the ballast.
func (g *spaceGuard) checkStartup() error {
	if g.minFree <= 0 {
		return nil
	}
	free, total, err := g.space(g.dir)
	if err != nil {
		return fmt.Errorf("asking for the free space of %s: %w", g.dir, err)
	}
	if free < g.floor(total) {
		if os.Remove(g.ballast) == nil {
			g.log.Warn("disk space is low: the ballast was given up to be able to start", "dir", g.dir, "free", free)
		}
		if free, _, err = g.space(g.dir); err != nil {
			return fmt.Errorf("asking for the free space of %s: %w", g.dir, err)
		}
	}
	if need := min(g.floor(total), openBytes); free < need {
		return fmt.Errorf("data directory %s is on a filesystem with %d MiB free, and %d MiB are needed to start: free some space, or choose another data directory: %w",
			g.dir, free>>20, need>>20, ErrNoSpace)
	}
	return nil
}

// check fails while fewer than floor + size bytes are free.
func (g *spaceGuard) check(size int64) error {
	if g.minFree <= 0 {
		return nil
	}
	now := time.Now()
	if g.takeCached(now, size) {
		return nil
	}
	free, total, err := g.space(g.dir)
	if err != nil {
		return fmt.Errorf("asking for the free space of %s: %w", g.dir, err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	need := g.floor(total) + size
	if g.cachedFree, g.cachedUntil = free-need, now.Add(g.cacheTTL); free >= need {
		if g.tripped {
			g.log.Warn("disk space is back: appends work again", "dir", g.dir, "free", free)
		}
		g.tripped = false
		return nil
	}
	if !g.tripped {
		g.log.Error("disk space is low: appends are refused until some is freed", "dir", g.dir, "free", free, "needed", need)
	}
	g.tripped = true
	if free < need/4 && os.Remove(g.ballast) == nil {
		g.log.Warn("disk space is very low: the ballast was given up", "dir", g.dir)
	}
	return fmt.Errorf("%w: %d MiB free under %s, %d MiB must stay free", ErrNoSpace, free>>20, g.dir, need>>20)
}

// takeCached says whether size more bytes have room, as of the last check of the filesystem.
func (g *spaceGuard) takeCached(now time.Time, size int64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.cachedFree -= size
	return g.cachedFree >= 0 && now.Before(g.cachedUntil)
}

// hasFree says whether size bytes beyond the floor are free: for optional work, so it trips nothing.
func (g *spaceGuard) hasFree(size int64) bool {
	if g.minFree <= 0 {
		return true
	}
	free, total, err := g.space(g.dir)
	return err == nil && free >= g.floor(total)+size
}

// hasReserve says whether there is space for a few important bytes.
func (g *spaceGuard) hasReserve() bool {
	if g.minFree <= 0 {
		return true
	}
	free, total, err := g.space(g.dir)
	return err == nil && free >= g.floor(total)/8
}

// waitForReserve returns when a few bytes can be written safely, or stop is closed. Raft panics when its stable store fails.
func (g *spaceGuard) waitForReserve(stop <-chan struct{}) bool {
	return g.waitFor(stop, 0)
}

// waitFor returns true when size bytes are free, and an eighth of the floor; false when stop is closed.
func (g *spaceGuard) waitFor(stop <-chan struct{}, size int64) bool {
	if g.minFree <= 0 {
		return true
	}
	for {
		free, total, err := g.space(g.dir)
		if err == nil && free >= max(g.floor(total)/8, min(size, g.floor(total))) {
			return true
		}
		g.releaseBallast("disk space is very low: the ballast was given up")
		select {
		case <-stop:
			return false
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// checkClose says whether the database can be closed, which writes a table; it may cost the ballast.
func (g *spaceGuard) checkClose() error {
	if isReadOnlyDir(g.dir) {
		return errors.New("the filesystem is read-only")
	}
	if g.minFree <= 0 {
		return nil
	}
	for {
		free, _, err := g.space(g.dir)
		if err != nil || free >= openBytes {
			return err
		}
		if !g.releaseBallast("disk space is low: the ballast was given up to be able to close") {
			return fmt.Errorf("%w: %d MiB", ErrNoSpace, free>>20)
		}
	}
}

// createBallast creates the ballast if the filesystem has plenty of room.
func (g *spaceGuard) createBallast() {
	if g.minFree <= 0 {
		return
	}
	free, total, err := g.space(g.dir)
	size := min(ballastBytes, total/8)
	if info, serr := os.Stat(g.ballast); serr == nil && info.Size() == size || err != nil {
		return
	}
	if free < g.floor(total)+ballastHeadroom*size {
		return
	}
	f, err := os.OpenFile(g.ballast, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		g.log.Debug("creating the ballast", "err", err)
		return
	}
	if err := errors.Join(allocate(f, size), f.Close()); err != nil {
		g.log.Debug("creating the ballast", "err", err)
		os.Remove(g.ballast)
	}
}

// retryAllocate returns when give has found blocks for a new file. Until then badger waits: it has no other way, and continues when
// there is space.
func (g *spaceGuard) retryAllocate(allocateBlocks func() error) error {
	err := allocateBlocks()
	if err == nil {
		return nil
	}
	g.mu.Lock()
	if g.waiting++; g.waiting == 1 {
		g.waitingSince = time.Now()
		g.log.Error("the disk is full: the database waits until some space is freed", "dir", g.dir)
	}
	g.mu.Unlock()
	for ; err != nil; err = allocateBlocks() {
		if !g.releaseBallast("the disk is full: the ballast was given up") {
			time.Sleep(allocateRetryInterval)
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting--; g.waiting == 0 {
		g.log.Warn("the database resumes", "dir", g.dir, "after", time.Since(g.waitingSince).Round(time.Millisecond))
	}
	return nil
}

// Starved says that the database has waited for space for a while: it cannot be closed until there is some.
func (s *Store) Starved() bool { return s.dir != nil && s.dir.guard.starved() }

// starved says that the database has waited for space for a while.
func (g *spaceGuard) starved() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.waiting > 0 && time.Since(g.waitingSince) > starvedAfter
}

// releaseBallast removes the ballast, if there is one.
func (g *spaceGuard) releaseBallast(why string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if os.Remove(g.ballast) != nil {
		return false
	}
	g.log.Warn(why, "dir", g.dir)
	return true
}

// Room fails with ErrNoSpace while appends of size bytes would. A leader that asks first can refuse an entry and keep
// leading: raft gives up leadership when its log fails.
func (s *Store) Room(size int64) error {
	if s.dir == nil {
		return nil
	}
	return s.dir.guard.check(size)
}

// Spare says whether the few bytes that raft itself writes to be able to lead have room.
func (s *Store) Spare() bool { return s.dir == nil || s.dir.guard.hasReserve() }

// Full says that appends fail for lack of space or files, or are about to.
func (s *Store) Full() bool {
	return s.dir != nil && (s.nearFileLimit.Load() || !s.dir.guard.hasFree(FullAhead))
}

// Roomy says that Full is still some way off: a node that takes over work must not give it back at once.
func (s *Store) Roomy() bool {
	return s.dir == nil || !s.nearFileLimit.Load() && s.dir.guard.hasFree(2*FullAhead)
}

func (s *Store) checkSpace() error {
	return s.Room(0)
}
