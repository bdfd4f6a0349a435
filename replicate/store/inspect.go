package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Inspect calls use with a temporary copy of the store in dir, which must not be in use. Open itself would replay the
// journal and rewrite files.
func Inspect(dir string, use func(*Store) error) (err error) {
	lock, err := os.Open(filepath.Join(dir, lockName))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// A quarantine or a backup has no lock file.
	case err != nil:
		return fmt.Errorf("data directory %s cannot be read: %w", dir, err)
	default:
		defer lock.Close()
		if err := takeLock(dir, lock); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, unlockFile(lock)) }()
	}

	scratch, err := os.MkdirTemp("", "offset-sidecar-inspect-")
	if err != nil {
		// In a container, the volume is often the only writable place.
		scratch, err = os.MkdirTemp(dir, "inspect-")
	}
	if err == nil {
		defer os.RemoveAll(scratch)
		err = copyContent(dir, scratch)
	}
	if err != nil {
		return fmt.Errorf("copy data directory %s to inspect it: %w; TMPDIR selects the place for the copy", dir, err)
	}

	s, err := Open(Options{Dir: scratch})
	if damaged, ok := errors.AsType[*DamagedError](err); ok {
		damaged.Dir = dir
	}
	if newer, ok := errors.AsType[*NewerFormatError](err); ok {
		newer.Dir = dir
	}
	if err != nil {
		return err
	}
	return errors.Join(use(s), s.Close())
}

// copyContent copies the files of a store to an empty directory. It follows links, so the copy shares no file.
func copyContent(from, to string) error {
	for _, name := range contentNames {
		err := copyTree(filepath.Join(from, name), filepath.Join(to, name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func copyTree(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()

	info, err := source.Stat()
	if err != nil {
		return err
	}
	if !info.IsDir() {
		target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		_, err = io.Copy(target, source)
		return errors.Join(err, target.Close())
	}

	names, err := source.Readdirnames(0)
	err = errors.Join(err, os.Mkdir(to, 0o700))
	for _, name := range names {
		err = errors.Join(err, copyTree(filepath.Join(from, name), filepath.Join(to, name)))
	}
	return err
}
