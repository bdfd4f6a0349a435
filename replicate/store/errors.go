package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

// LockedError reports that another process has locked the data directory.
type LockedError struct {
	Dir, Holder string // Holder is the process ID, or empty if unknown
}

func (e *LockedError) Error() string {
	who := "another process"
	if e.Holder != "" {
		who = "process " + e.Holder
	}
	return fmt.Sprintf("data directory %s is in use by %s; stop it, or choose another data directory",
		e.Dir, who)
}

// NewerFormatError reports that a newer version wrote the data directory.
type NewerFormatError struct {
	Dir     string
	Version int
}

func (e *NewerFormatError) Error() string {
	return fmt.Sprintf("data directory %s was written by a newer version (format %d; this version supports up to %d); "+
		"run the newer version, or choose another data directory",
		e.Dir, e.Version, FormatVersion)
}

// DamagedError reports that acknowledged data is missing or unreadable. No data has been changed or deleted.
type DamagedError struct {
	Dir, Reason    string
	Err            error
	removableFiles string // files to delete in order to open an older state; empty if there is none
}

func (e *DamagedError) Error() string {
	msg := fmt.Sprintf("data directory %s is damaged: %s", e.Dir, e.Reason)
	if e.Err != nil {
		msg += ": " + e.Err.Error()
	}
	msg += "; nothing was moved or deleted. Restore the directory from a backup; or, "
	if e.removableFiles != "" {
		msg += fmt.Sprintf("to keep the intact data and lose the writes after it, delete %s; or, ", e.removableFiles)
	}
	return msg + fmt.Sprintf("to start empty and lose all data, move %s, %s and (if present) %s out of the directory",
		databaseName, watermarkName, journalName)
}

func (e *DamagedError) Unwrap() error { return e.Err }

func (s *Store) damaged(reason string) error {
	return &DamagedError{Dir: s.opt.Dir, Reason: reason}
}

// openError adds the directory and a fix to an error from opening badger. That is never a DamagedError: checkDatabase
// has found the files intact.
func (s *Store) openError(err error) error {
	switch {
	case s.dir == nil:
		return fmt.Errorf("open store: %w", err)
	case isUnwritable(err):
		return unwritableError(s.opt.Dir, err)
	case badgerdb.IsLocked(err):
		return &LockedError{Dir: s.opt.Dir}
	}

	// Badger flattens most errors to text, so the cause must be found again.
	if cause := CheckFileSystem(s.opt.Dir); cause != nil {
		return cause
	}
	return fmt.Errorf("open the database in %s: %w; its files passed their checks, and nothing was moved or deleted. "+
		"Check the disk and the limits on memory and open files, or choose another data directory", s.opt.Dir, err)
}

// isEnvironmentError reports whether a system call has failed, which says nothing about the data unless a file is missing.
func isEnvironmentError(err error) bool {
	return errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist)
}

func isUnwritable(err error) bool {
	return errors.Is(err, fs.ErrPermission) || isReadOnly(err)
}

func unwritableError(dir string, err error) error {
	if isReadOnly(err) {
		return fmt.Errorf("data directory %s cannot be written: %w; "+
			"make it writable by mounting it read-write, or choose another data directory", dir, err)
	}
	return fmt.Errorf("data directory %s cannot be written by user %d: %w; "+
		"make it and its files writable (chown -R %[2]d %[1]s), or choose another data directory", dir, os.Getuid(), err)
}
