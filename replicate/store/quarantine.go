package store

import (
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"
)

// Quarantine moves the contents of a data directory that is not in use to a new subdirectory, as Open does with a
// damaged one, and returns that subdirectory. Only the three newest quarantines are kept.
func Quarantine(dir string) (destination string, err error) {
	log := slog.New(slog.DiscardHandler)
	f, err := openDataDir(Options{Dir: dir, Logger: log}, log)
	if err != nil {
		return "", err
	}
	destination, err = f.quarantine(time.Now())
	return destination, errors.Join(err, f.close(false))
}

// Quarantined reports whether the directory contains quarantined data. If so, a fresh store has had state before.
func (s *Store) Quarantined() bool {
	if s.dir == nil {
		return false
	}
	quarantines, err := filepath.Glob(s.dir.path(quarantinePrefix + "*"))
	return err == nil && len(quarantines) > 0
}

// quarantine moves the database, the journal, the watermark, FORMAT and any incoming snapshot to a new subdirectory,
// and returns its path.
func (f *dataDir) quarantine(now time.Time) (string, error) {
	if f.watermark != nil {
		f.watermark.close()
		f.watermark = nil
	}
	// Delete the oldest quarantines, so that a disk that keeps damaging data does not fill up.
	older, err := filepath.Glob(f.path(quarantinePrefix + "*"))
	if err != nil {
		return "", err
	}
	for len(older) >= maxQuarantines {
		if err := os.RemoveAll(older[0]); err != nil {
			return "", err
		}
		older = older[1:]
	}
	destination := f.path(quarantinePrefix + now.UTC().Format("20060102T150405.000Z"))
	if err := os.Mkdir(destination, 0o700); err != nil {
		return "", err
	}
	for _, name := range contentNames {
		err := os.Rename(f.path(name), filepath.Join(destination, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return destination, syncDir(f.root)
}
