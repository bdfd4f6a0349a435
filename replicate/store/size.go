package store

import "os"

// Size returns the total size of the database files and the free space on their filesystem, in bytes. Both are 0 for an
// in-memory store.
func (s *Store) Size() (used, free int64) {
	if s.dir == nil {
		return 0, 0
	}
	entries, err := os.ReadDir(s.dir.database())
	if err != nil {
		return 0, 0
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // badger may have deleted it meanwhile
			used += info.Size()
		}
	}
	free, _, _ = s.dir.guard.space(s.opt.Dir)
	return used, free
}
