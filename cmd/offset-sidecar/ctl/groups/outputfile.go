package groups

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// writeOutputFile is like [os.WriteFile], but a failed write leaves an existing regular file intact, unless that file
// can only be written in place.
func writeOutputFile(path string, content []byte) error {
	target, err := filepath.EvalSymlinks(path)
	// /dev/stdout and /proc/self/fd/1 can lead to a regular file, which another process has open.
	isDescriptor := target != path && (strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/proc/"))
	if old, statErr := os.Stat(target); err == nil && statErr == nil && old.Mode().IsRegular() && !isDescriptor {
		if replaced, err := replaceFile(target, old, content); replaced || err != nil {
			return err
		}
	}
	return os.WriteFile(path, content, 0o644)
}

// replaceFile renames a temporary file with the same mode and owner over path. It returns false and no error if path
// cannot be replaced, for example because it is a bind mount or its directory is read-only.
func replaceFile(path string, old fs.FileInfo, content []byte) (replaced bool, err error) {
	probe, err := os.OpenFile(path, os.O_WRONLY, 0) // a rename would ignore the file's write protection
	if err != nil {
		return false, err
	}
	_ = probe.Close()
	tmp, err := os.CreateTemp(filepath.Dir(path), ".offset-sidecar-*")
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return false, err
	} else if err != nil {
		return false, nil
	}
	defer os.Remove(tmp.Name())
	defer tmp.Close()
	owner, ok := old.Sys().(*syscall.Stat_t)
	if !ok || tmp.Chown(int(owner.Uid), int(owner.Gid)) != nil || tmp.Chmod(old.Mode()) != nil {
		return false, nil
	}
	_, err = tmp.Write(content)
	if err = errors.Join(err, tmp.Sync(), tmp.Close()); err != nil {
		return false, err
	}
	return os.Rename(tmp.Name(), path) == nil, nil
}
