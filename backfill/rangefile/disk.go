package rangefile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/internal/atomicfile"
	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// Read reads the range file at path. If there is none, the error matches [fs.ErrNotExist].
func Read(path string) (File, error) { return read(path, Parse) }

// ReadPrinted is like Read, and also accepts the saved output of 'groups seek --save' in a container.
func ReadPrinted(path string) (File, error) { return read(path, parsePrinted) }

func read(path string, parse func(name string, content []byte) (File, error)) (File, error) {
	content, err := input.Ranges.ReadFile(path)
	if err != nil {
		return File{}, err
	}
	return parse(path, content)
}

// Widened returns what [Add] would write, and changes nothing.
func Widened(path string, more File) (File, error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		_, err = os.Stat(filepath.Dir(path))
		return more, err
	case err != nil:
		return File{}, err
	case !info.Mode().IsRegular():
		return File{}, fmt.Errorf("%s is not a regular file", path)
	case info.Size() == 0:
		// mktemp leaves an empty file, in which there is nothing to lose.
		return more, nil
	}

	old, err := Read(path)
	if err != nil {
		return File{}, err
	}
	widened, err := old.Widen(more)
	if err != nil {
		return File{}, fmt.Errorf("cannot add to %s: %w", path, err)
	}
	return widened, nil
}

// Add widens the range file at path, or creates it, and returns its new content. It refuses any other kind of file.
func Add(path string, more File) (File, error) {
	return update(path, func() (File, error) { return Widened(path, more) })
}

// Remove takes offsets out of the range file at path, and returns its new content.
func Remove(path string, ranges Ranges) (File, error) {
	return update(path, func() (File, error) {
		file, err := Read(path)
		file.Ranges = file.Ranges.Without(ranges)
		return file, err
	})
}

// update writes what change returns. Concurrent calls take turns, also between processes, if the file system supports locks.
func update(path string, change func() (File, error)) (File, error) {
	// The lock is on the directory, because the file itself is replaced.
	dir, err := os.Open(filepath.Dir(followLinks(path)))
	if err != nil {
		return File{}, err
	}
	defer dir.Close()
	_ = syscall.Flock(int(dir.Fd()), syscall.LOCK_EX)

	file, err := change()
	if err != nil {
		return File{}, err
	}
	return file, Write(path, file)
}

// Write creates or replaces the file at path atomically. When it returns, the file survives a power failure.
func Write(path string, file File) error {
	content := file.Encode()
	if _, err := Parse(path, content); err != nil {
		return fmt.Errorf("cannot write a valid range file: %w", err)
	}

	if err := store(followLinks(path), content); err != nil {
		// The name of the temporary file would only confuse.
		if errno, ok := errors.AsType[syscall.Errno](err); ok {
			err = errno
		}
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// followLinks returns the file that path leads to, or path if there is none.
func followLinks(path string) string {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return path
	}
	return target
}

// store writes a regular file durably, and keeps its mode.
func store(path string, content []byte) error {
	mode := fs.FileMode(0o644)
	if old, err := os.Stat(path); err == nil {
		if !old.Mode().IsRegular() {
			return errors.New("not a regular file")
		}
		mode = old.Mode()
	}

	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer dir.Close()

	err = atomicfile.Replace(path, content, func(tmp *os.File) error {
		// Some file systems have no modes.
		_ = tmp.Chmod(mode)
		return nil
	})
	if err != nil {
		return err
	}
	return dir.Sync()
}
