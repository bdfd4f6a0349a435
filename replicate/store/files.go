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
	"time"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	// FormatVersion is the newest directory format that this version reads.
	FormatVersion = 2
	// formatWithoutJournal is that of a directory without a journal: a new one, and each that was closed.
	formatWithoutJournal = 1
)

const formatPrefix = "offset-sidecar store "

// LockedError says that another process holds the directory.
type LockedError struct {
	Dir, Holder string // Holder is its process id, if it could be read
}

func (e *LockedError) Error() string {
	who := "another process"
	if e.Holder != "" {
		who = "process " + e.Holder
	}
	return fmt.Sprintf("data directory %s is in use by %s: stop that one, or give this one a data directory of its own", e.Dir, who)
}

// NewerFormatError says that a newer version wrote the directory.
type NewerFormatError struct {
	Dir     string
	Version int
}

func (e *NewerFormatError) Error() string {
	return fmt.Sprintf("data directory %s was written by a newer version (store format %d; this one knows up to %d): run that version, or choose another data directory",
		e.Dir, e.Version, FormatVersion)
}

// DamagedError says that acknowledged data are missing or unreadable. Nothing has been changed.
type DamagedError struct {
	Dir, Reason string
	Err         error
	removable   string // without this file the rest can be used, in an earlier state; "": there is none
}

func (e *DamagedError) Error() string {
	msg := fmt.Sprintf("data directory %s is damaged: %s", e.Dir, e.Reason)
	if e.Err != nil {
		msg += ": " + e.Err.Error()
	}
	msg += "; nothing was moved or deleted. Restore the directory from a copy; or, "
	if e.removable != "" {
		msg += fmt.Sprintf("to go on with what is left and lose what was acknowledged after it, delete %s; or, ", e.removable)
	}
	return msg + fmt.Sprintf("to start empty and lose what it held, move %s, %s and, if it is there, %s out of it", databaseName, watermarkName, journalName)
}

func (e *DamagedError) Unwrap() error { return e.Err }

func (s *Store) damaged(reason string) error {
	return &DamagedError{Dir: s.opt.Dir, Reason: reason}
}

// openError adds place and way out to badger's error.
func (s *Store) openError(err error) error {
	for e := err; e != nil; e = errors.Unwrap(e) {
		if isUnwritable(e) {
			return unwritableError(s.opt.Dir, err)
		}
	}
	if badgerdb.IsLocked(err) {
		return &LockedError{Dir: s.opt.Dir}
	}
	// The remaining errors of badger at Open are bad manifests, tables and logs; those of the disk come as PathError.
	var path *fs.PathError
	if s.dir != nil && (!errors.As(err, &path) || errors.Is(err, fs.ErrNotExist)) {
		return &DamagedError{Dir: s.opt.Dir, Reason: "its database cannot be opened", Err: err}
	}
	return fmt.Errorf("opening store in %s: %w", s.opt.Dir, err)
}

func isUnwritable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || isReadOnly(err)
}

func unwritableError(dir string, err error) error {
	return fmt.Errorf("data directory %s cannot be written by user %d: make it writable, or choose another data directory: %w", dir, os.Getuid(), err)
}

// The names within a data directory.
const (
	databaseName  = "db"
	watermarkName = "watermark"
	// FormatName is the last file written of a new directory, and marks a data directory.
	FormatName   = "FORMAT"
	lockName     = "LOCK"
	ballastName  = "ballast"
	incomingName = "incoming.snapshot"

	quarantinePrefix = "quarantine-"
	maxQuarantines   = 3
)

// dataDir are those around the database: lock, format, watermark, ballast, a snapshot being received.
type dataDir struct {
	root  string
	log   *slog.Logger
	lock  *os.File
	mark  *watermark
	guard *spaceGuard
}

func (f *dataDir) path(name string) string { return filepath.Join(f.root, name) }
func (f *dataDir) database() string        { return f.path(databaseName) }

// openDataDir takes the lock, and keeps it until close.
func openDataDir(opt Options, log *slog.Logger) (*dataDir, error) {
	if err := os.MkdirAll(opt.Dir, 0o700); err != nil {
		if isUnwritable(err) {
			return nil, unwritableError(opt.Dir, err)
		}
		return nil, fmt.Errorf("data directory %s cannot be created: choose another data directory: %w", opt.Dir, err)
	}
	f := &dataDir{root: opt.Dir, log: log, guard: newSpaceGuard(opt, log)}
	// The format comes before the lock: we may be unable to lock a newer version's directory.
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
	if err := lockFile(lock); err != nil {
		holder := make([]byte, 20)
		n, _ := lock.ReadAt(holder, 0)
		lock.Close()
		return nil, &LockedError{Dir: opt.Dir, Holder: string(bytes.TrimSpace(holder[:n]))}
	}
	f.lock = lock
	pid := []byte(strconv.Itoa(os.Getpid()) + "\n")
	if err := errors.Join(lock.Truncate(0), writeAtStart(lock, pid)); err != nil {
		log.Debug("writing the process id into the lock", "err", err)
	}
	return f, nil
}

func writeAtStart(f *os.File, b []byte) error {
	_, err := f.WriteAt(b, 0)
	return err
}

// checkFormat refuses a directory written by a newer version.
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
		if _, err := os.Stat(filepath.Join(f.database(), badgerdb.ManifestName)); err == nil {
			return f.formatError(fmt.Sprintf("its file %s cannot be read (%q)", FormatName, text))
		}
		return fmt.Errorf("data directory %s is not one of this program's, or its file %s is damaged (%q): choose another data directory", f.root, FormatName, text)
	}
	if version > FormatVersion {
		return &NewerFormatError{Dir: f.root, Version: version}
	}
	return nil
}

func formatText(version int) string { return fmt.Sprintf("%s%d\n", formatPrefix, version) }

func (f *dataDir) formatError(reason string) error {
	return &DamagedError{Dir: f.root, Reason: fmt.Sprintf("%s; if this version wrote it, write the line %q into %s", reason, formatText(FormatVersion), FormatName)}
}

// repairFormat corrects one flipped bit, unless that gives another version of ours.
func (f *dataDir) repairFormat() error {
	text, err := os.ReadFile(f.path(FormatName))
	var damaged *DamagedError
	if err != nil || !errors.As(f.checkFormat(), &damaged) {
		return nil
	}
	for version := FormatVersion; version > 0; version-- {
		if bitDistance(text, formatText(version)) == 1 {
			f.log.Warn("one bit of a file was flipped: it is corrected", "file", f.path(FormatName), "was", string(text))
			return f.writeFormat(version)
		}
	}
	return nil
}

// bitDistance counts the bits in which a text differs, -1 if its length does.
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

// writeFormat replaces the file, or changes nothing.
func (f *dataDir) writeFormat(version int) error {
	tmp := f.path(FormatName + ".new")
	if err := writeSynced(tmp, []byte(formatText(version))); err != nil {
		if isUnwritable(err) {
			return unwritableError(f.root, err)
		}
		return fmt.Errorf("writing %s: %w", tmp, err)
	}
	if err := errors.Join(os.Rename(tmp, f.path(FormatName)), syncDir(f.root)); err != nil {
		return fmt.Errorf("writing %s: %w", f.path(FormatName), err)
	}
	return nil
}

// prepare checks format, space and watermark before the database is opened.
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
	if err := badgerdb.Preallocate(f.database(), f.guard.retryAllocate); err != nil {
		return fmt.Errorf("resolving %s: %w", f.root, err)
	}
	mark, err := openWatermark(f.path(watermarkName))
	if err != nil {
		if isUnwritable(err) {
			return unwritableError(f.root, err)
		}
		return fmt.Errorf("opening %s: %w", f.path(watermarkName), err)
	}
	f.mark = mark
	_, dbErr := os.Stat(f.database())
	_, formatErr := os.Stat(f.path(FormatName))
	if formatErr == nil {
		if dbErr != nil && mark.index > 0 {
			return &DamagedError{Dir: f.root, Reason: fmt.Sprintf("its database is gone, but %d entries were acknowledged", mark.index), Err: dbErr}
		}
		return badgerdb.RemoveEmptyLogs(f.database(), f.log)
	}
	if dbErr == nil {
		return f.formatError("it has a database but no file " + FormatName)
	}
	return f.writeFormat(formatWithoutJournal) // the last thing written of a new directory and the first that is read
}

func writeSynced(path string, b []byte) error {
	w, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return errors.Join(err, w.Sync(), w.Close())
}

// quarantine moves database, watermark and an incoming snapshot into a directory of their own.
func (f *dataDir) quarantine(now time.Time) (string, error) {
	if f.mark != nil {
		f.mark.close()
		f.mark = nil
	}
	// A disk that keeps damaging data must not fill up with it.
	before, err := filepath.Glob(f.path(quarantinePrefix + "*"))
	if err != nil {
		return "", err
	}
	for len(before) >= maxQuarantines {
		if err := os.RemoveAll(before[0]); err != nil {
			return "", err
		}
		before = before[1:]
	}
	aside := f.path(quarantinePrefix + now.UTC().Format("20060102T150405.000Z"))
	if err := os.Mkdir(aside, 0o700); err != nil {
		return "", err
	}
	for _, name := range []string{databaseName, journalName, watermarkName, incomingName, FormatName} {
		if err := os.Rename(f.path(name), filepath.Join(aside, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return aside, syncDir(f.root)
}

// abandonedLocks has the locks of abandoned databases, which write until the process ends. The collector would close a forgotten file.
var abandonedLocks sync.Map

// close unlocks the directory, unless its database was abandoned.
func (f *dataDir) close(abandoned bool) error {
	var err error
	if f.mark != nil {
		err = f.mark.close()
	}
	if abandoned {
		abandonedLocks.Store(f.lock, nil)
		return err
	}
	// Truncate before unlocking: a reader that fails to lock must not blame a process that is gone.
	return errors.Join(err, f.lock.Truncate(0), unlockFile(f.lock), f.lock.Close())
}

// canIdle says that badger's compactors have no work: few tables, and no restore to be finished.
func (f *dataDir) canIdle() bool {
	_, err := os.Stat(f.path(incomingName))
	return badgerdb.FewTables(f.database()) && errors.Is(err, fs.ErrNotExist)
}

// checkDatabase looks for damage before badger changes anything.
func (s *Store) checkDatabase() error {
	if s.dir == nil {
		return nil
	}
	err := badgerdb.Verify(s.dir.database(), s.dir.mark.version, s.dir.mark.manifest, s.log)
	var corrupt *badgerdb.CorruptError
	if errors.As(err, &corrupt) {
		damaged := &DamagedError{Dir: s.opt.Dir, Reason: "file " + filepath.Join(databaseName, corrupt.File) + " " + corrupt.Problem}
		switch {
		case corrupt.OrphanTable != "":
			damaged.removable = filepath.Join(databaseName, corrupt.OrphanTable)
		case corrupt.TailLost:
			damaged.removable = watermarkName
		}
		return damaged
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", s.opt.Dir, err)
	}
	return nil
}
