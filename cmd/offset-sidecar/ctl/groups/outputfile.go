package groups

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/offset-sidecar/offset-sidecar/internal/atomicfile"
)

// writeOutputFile is like [os.WriteFile], but a failed write leaves an existing regular file intact, unless that file
// can only be written in place.
func writeOutputFile(path string, content []byte) error {
	if target, old := regularFileAt(path); old != nil {
		err := replaceKeepingAccess(target, old, content)
		if !errors.Is(err, atomicfile.ErrCannotReplace) {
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

// replaceKeepingAccess replaces the file at path with one of the same mode and owner.
func replaceKeepingAccess(path string, old fs.FileInfo, content []byte) error {
	// A rename would ignore the file's write protection.
	probe, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_ = probe.Close()

	return atomicfile.Replace(path, content, func(tmp *os.File) error {
		owner := old.Sys().(*syscall.Stat_t)
		if err := tmp.Chown(int(owner.Uid), int(owner.Gid)); err != nil {
			return err
		}
		return tmp.Chmod(old.Mode())
	})
}
