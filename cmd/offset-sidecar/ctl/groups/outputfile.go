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
	if target, old := regularFileAt(path); old != nil {
		replaced, err := replaceFile(target, old, content)
		if replaced || err != nil {
			return err
		}
	}
	return os.WriteFile(path, content, 0o644)
}

// regularFileAt follows symbolic links to the regular file that path names. info is nil if there is none to replace.
func regularFileAt(path string) (target string, info fs.FileInfo) {
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", nil
	}

	// /dev/stdout and /proc/self/fd/1 can lead to a regular file, which another process has open.
	isSystemPath := strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/proc/")
	if isSystemPath && target != path {
		return "", nil
	}

	info, err = os.Stat(target)
	if err != nil || !info.Mode().IsRegular() {
		return "", nil
	}
	return target, info
}

// replaceFile renames a temporary file with the same mode and owner over path. It returns false and no error if path
// cannot be replaced, for example because it is a bind mount or its directory is read-only.
func replaceFile(path string, old fs.FileInfo, content []byte) (replaced bool, err error) {
	// A rename would ignore the file's write protection.
	probe, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return false, err
	}
	_ = probe.Close()

	tmp, err := os.CreateTemp(filepath.Dir(path), ".offset-sidecar-*")
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		// On a full disk, writing in place could truncate the old file and then fail too.
		return false, err
	}
	if err != nil {
		return false, nil
	}
	defer os.Remove(tmp.Name())
	defer tmp.Close()

	owner, ok := old.Sys().(*syscall.Stat_t)
	if !ok {
		return false, nil
	}
	if err := tmp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
		return false, nil
	}
	if err := tmp.Chmod(old.Mode()); err != nil {
		return false, nil
	}

	_, err = tmp.Write(content)
	if err = errors.Join(err, tmp.Sync(), tmp.Close()); err != nil {
		return false, err
	}
	renameErr := os.Rename(tmp.Name(), path)
	return renameErr == nil, nil
}
