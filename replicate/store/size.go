package store

import "os"

// Size returns the database files' bytes, and how many more the directory could take; zeros in memory.
func (s *Store) Size() (used, free int64) {
	if s.dir == nil {
		return 0, 0
	}
	entries, err := os.ReadDir(s.dir.database())
	if err != nil {
		return 0, 0
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // else it is gone by now
			used += info.Size()
		}
	}
	free, _, _ = s.dir.guard.space(s.opt.Dir)
	return used, free
}
