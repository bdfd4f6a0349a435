package store

import "os"

// Space returns the free and total bytes of the filesystem that contains dir.
func Space(dir string) (free, total int64, err error) { return diskSpace(dir) }

// Floor returns the number of bytes that must stay free on a filesystem of size total. It is minFree, capped at a
// quarter of the filesystem or 24 MiB, whichever is larger.
func Floor(minFree, total int64) int64 { return min(minFree, max(total/4, openCloseBytes)) }

// Size returns the total size of the database files and the free space on their filesystem, in bytes. Both are 0 for an
// in-memory store.
func (s *Store) Size() (used, free int64) {
	if s.dir == nil {
		return 0, 0
	}
	entries, err := os.ReadDir(s.dir.databasePath())
	if err != nil {
		return 0, 0
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // badger may have deleted it meanwhile
			used += info.Size()
		}
	}
	free, _, _ = s.dir.guard.diskSpace(s.opt.Dir)
	return used, free
}

// CheckFreeSpace returns ErrNoSpace if an append of size bytes would fail. A leader calls it to reject an entry up
// front, because a raft leader becomes a follower when its log store fails.
func (s *Store) CheckFreeSpace(size int64) error {
	if s.dir == nil {
		return nil
	}
	return s.dir.guard.check(size)
}

// HasReserve reports whether there is space for the small writes that raft needs to elect a leader.
func (s *Store) HasReserve() bool { return s.dir == nil || s.dir.guard.hasReserve() }

// Full reports whether appends fail, or are about to, for lack of disk space or file descriptors.
func (s *Store) Full() bool {
	return s.dir != nil && (s.nearFileLimit.Load() || !s.dir.guard.hasFree(FullMargin))
}

// CheckDir returns an error if the data directory is gone, or cannot be examined. The store then counts as Full.
func (s *Store) CheckDir() error {
	if s.dir == nil {
		return nil
	}
	_, err := os.Stat(s.opt.Dir)
	return err
}

// HasHeadroom reports whether the store is comfortably short of Full. A node checks it before it accepts leadership, so
// that it need not transfer it again immediately.
func (s *Store) HasHeadroom() bool {
	if s.dir == nil {
		return true
	}
	return !s.nearFileLimit.Load() && s.dir.guard.hasFree(2*FullMargin)
}

// BlockedOnDisk reports whether the database has been blocked on a full disk for over a second. It cannot be closed
// until space is freed.
func (s *Store) BlockedOnDisk() bool { return s.dir != nil && s.dir.guard.blockedTooLong() }

func (s *Store) checkSpace() error {
	return s.CheckFreeSpace(0)
}
