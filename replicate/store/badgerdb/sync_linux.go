package badgerdb

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// SyncWALs flushes every write-ahead log in dir to disk, including what was written through a mapping. It covers
// transactions that were committed without SyncWrites. DB.Sync is not enough for that: it syncs only the newest log.
func SyncWALs(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if filepath.Ext(e.Name()) != WALSuffix {
			continue
		}
		f, err := os.Open(filepath.Join(dir, e.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue // badger deletes a log only after it has synced the table that replaces it
		}
		if err != nil {
			return err
		}
		if err := errors.Join(f.Sync(), f.Close()); err != nil {
			return err
		}
	}
	return nil
}
