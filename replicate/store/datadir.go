package store

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/bits"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	// FormatVersion is the newest data directory format that this version can read.
	// A new format needs a test archive like replicate/testdata/store-1.tar.gz.
	FormatVersion = 2
	// formatWithoutJournal is the format of a directory that has never had a journal.
	formatWithoutJournal = 1
)

const formatPrefix = "offset-sidecar store "

// File names in a data directory.
const (
	databaseName  = "db"
	watermarkName = "watermark"
	// FormatName is the file that marks a data directory and holds its format version.
	FormatName           = "FORMAT"
	lockName             = "LOCK"
	ballastName          = "ballast"
	incomingSnapshotName = "incoming.snapshot"

	quarantinePrefix = "quarantine-"
	maxQuarantines   = 3
)

// contentNames are the files and directories that hold a store's state.
var contentNames = []string{databaseName, journalName, watermarkName, incomingSnapshotName, FormatName}

// dataDir manages the files around the database: the lock, FORMAT, the watermark, the ballast and an incoming snapshot.
type dataDir struct {
	root      string
	log       *slog.Logger
	lock      *os.File
	watermark *watermark
	guard     *spaceGuard
}

func (f *dataDir) path(name string) string { return filepath.Join(f.root, name) }
func (f *dataDir) databasePath() string    { return f.path(databaseName) }

// openDataDir creates the directory if necessary and locks it until close.
func openDataDir(opt Options, log *slog.Logger) (*dataDir, error) {
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		if isUnwritable(err) {
			return nil, unwritableError(opt.Dir, err)
		}
		return nil, fmt.Errorf("data directory %s cannot be created: %w; choose another data directory", opt.Dir, err)
	}
	f := &dataDir{root: opt.Dir, log: log, guard: newSpaceGuard(opt, log)}
	if err := checkFilesWritable(opt.Dir); err != nil {
		return nil, err
	}

	// Check the format first, because a newer version may lock its directory differently.
	var damaged *DamagedError
	if err := f.checkFormat(); err != nil && !errors.As(err, &damaged) {
		return nil, err
	}
	lock, err := os.OpenFile(f.path(lockName), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		if isUnwritable(err) {
			return nil, unwritableError(opt.Dir, err)
		}
		return nil, fmt.Errorf("data directory %s cannot be locked: %w", opt.Dir, err)
	}
	if err := takeLock(opt.Dir, lock); err != nil {
		lock.Close()
		return nil, err
	}
	f.lock = lock
	pid := []byte(strconv.Itoa(os.Getpid()) + "\n")
	if err := errors.Join(lock.Truncate(0), writeAtStart(lock, pid)); err != nil {
		log.Debug("failed to write the process ID to the lock file", "err", err)
	}
	return f, nil
}

// takeLock locks the lock file of dir, or returns a LockedError.
func takeLock(dir string, lock *os.File) error {
	if lockFile(lock) == nil {
		return nil
	}
	holder := make([]byte, 20)
	n, _ := lock.ReadAt(holder, 0)
	return &LockedError{Dir: dir, Holder: string(bytes.TrimSpace(holder[:n]))}
}

func writeAtStart(f *os.File, b []byte) error {
	_, err := f.WriteAt(b, 0)
	return err
}

// checkFormat returns an error if FORMAT is unreadable or names a newer format. A missing file is not an error.
func (f *dataDir) checkFormat() error {
	text, err := os.ReadFile(f.path(FormatName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", f.root, err)
	}
	rest, ok := strings.CutPrefix(string(text), formatPrefix)
	first, _, _ := strings.Cut(rest, "\n")
	version, err := strconv.Atoi(strings.TrimSpace(first))
	if !ok || err != nil || version < 1 {
		if _, err := os.Stat(filepath.Join(f.databasePath(), badgerdb.ManifestName)); err == nil {
			return f.formatError(fmt.Sprintf("file %s cannot be read (it contains %q)", FormatName, text))
		}
		return fmt.Errorf("%s is not an offset-sidecar data directory, or its %s file is damaged (it contains %q); "+
			"choose another data directory", f.root, FormatName, text)
	}
	if version > FormatVersion {
		return &NewerFormatError{Dir: f.root, Version: version}
	}
	return nil
}

func formatText(version int) string { return fmt.Sprintf("%s%d\n", formatPrefix, version) }

func (f *dataDir) formatError(reason string) error {
	return &DamagedError{Dir: f.root, Reason: fmt.Sprintf(
		"%s; if this version created the directory, write the line %q to %s",
		reason, formatText(FormatVersion), FormatName)}
}

// repairFormat rewrites an invalid FORMAT file that is one bit away from a valid one.
func (f *dataDir) repairFormat() error {
	text, err := os.ReadFile(f.path(FormatName))
	var damaged *DamagedError
	if err != nil || !errors.As(f.checkFormat(), &damaged) {
		return nil
	}
	for version := FormatVersion; version > 0; version-- {
		if bitDistance(text, formatText(version)) == 1 {
			f.log.Warn("repairing a flipped bit", "file", f.path(FormatName), "was", string(text))
			return f.writeFormat(version)
		}
	}
	return nil
}

// bitDistance returns the number of bits in which text and from differ, or -1 if their lengths differ.
func bitDistance(text []byte, from string) int {
	if len(text) != len(from) {
		return -1
	}
	n := 0
	for i := range text {
		n += bits.OnesCount8(text[i] ^ from[i])
	}
	return n
}

// writeFormat replaces FORMAT atomically.
func (f *dataDir) writeFormat(version int) error {
	tmp := f.path(FormatName + ".new")
	if err := writeSynced(tmp, []byte(formatText(version))); err != nil {
		if isUnwritable(err) {
			return unwritableError(f.root, err)
		}
		return fmt.Errorf("write %s: %w", tmp, err)
	}
	if err := errors.Join(os.Rename(tmp, f.path(FormatName)), syncDir(f.root)); err != nil {
		return fmt.Errorf("write %s: %w", f.path(FormatName), err)
	}
	return nil
}

// prepare checks the format and the free space and opens the watermark. It runs before the database is opened.
func (f *dataDir) prepare() error {
	if err := f.repairFormat(); err != nil {
		return err
	}
	if err := f.checkFormat(); err != nil {
		return err
	}
	if err := f.guard.checkStartup(); err != nil {
		return err
	}
	if err := badgerdb.Preallocate(f.databasePath(), f.guard.retryAllocate); err != nil {
		return fmt.Errorf("resolve %s: %w", f.root, err)
	}
	mark, err := openWatermark(f.path(watermarkName))
	if err != nil {
		if isUnwritable(err) {
			return unwritableError(f.root, err)
		}
		return fmt.Errorf("open %s: %w", f.path(watermarkName), err)
	}
	f.watermark = mark
	_, dbErr := os.Stat(f.databasePath())
	_, formatErr := os.Stat(f.path(FormatName))
	for _, err := range []error{dbErr, formatErr} {
		if isEnvironmentError(err) {
			return fmt.Errorf("data directory %s cannot be read: %w", f.root, err)
		}
	}
	if formatErr == nil {
		if dbErr != nil && mark.index > 0 {
			return &DamagedError{Dir: f.root, Err: dbErr,
				Reason: fmt.Sprintf("the database is missing, but %d entries were acknowledged", mark.index)}
		}
		return badgerdb.RemoveEmptyLogs(f.databasePath(), f.log)
	}
	if dbErr == nil {
		return f.formatError("the database exists but file " + FormatName + " is missing")
	}
	return f.writeFormat(formatWithoutJournal) // completes a new directory
}

func writeSynced(path string, b []byte) error {
	w, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return errors.Join(err, w.Sync(), w.Close())
}

// abandonedLocks keeps the lock files of abandoned databases reachable. Otherwise the garbage collector would close
// them, and drop the lock while the database can still write.
var abandonedLocks sync.Map

// close unlocks the directory, unless its database was abandoned.
func (f *dataDir) close(abandoned bool) error {
	var err error
	if f.watermark != nil {
		err = f.watermark.close()
	}
	if abandoned {
		abandonedLocks.Store(f.lock, nil)
		return err
	}
	// Clear the process ID before unlocking, so that a LockedError never names a process that has exited.
	return errors.Join(err, f.lock.Truncate(0), unlockFile(f.lock), f.lock.Close())
}

// checkDatabase verifies the database against the watermark before badger opens and modifies it.
func (s *Store) checkDatabase() error {
	if s.dir == nil {
		return nil
	}
	err := badgerdb.Verify(s.dir.databasePath(), s.dir.watermark.version, s.dir.watermark.manifest, s.log)
	if fileErr, ok := errors.AsType[*badgerdb.DamagedFileError](err); ok {
		damaged := &DamagedError{Dir: s.opt.Dir,
			Reason: "file " + filepath.Join(databaseName, fileErr.File) + " " + fileErr.Problem}
		switch {
		case fileErr.OrphanTable != "":
			damaged.removableFiles = filepath.Join(databaseName, fileErr.OrphanTable)
		case fileErr.TailLost:
			damaged.removableFiles = watermarkName
		}
		return damaged
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", s.opt.Dir, err)
	}
	return nil
}

// syncDir makes renames and new files in dir durable.
func syncDir(dir string) error {
	d, err := os.Open(filepath.Clean(dir))
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
