package store

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// CheckUsable returns an error if this user cannot write the store's files in an existing directory, or if its file
// system cannot hold a database. It leaves the directory as it is.
func CheckUsable(dir string) error {
	if err := checkFilesWritable(dir); err != nil {
		return err
	}
	return CheckFileSystem(dir)
}

// checkFilesWritable looks for files that another user has left. Badger's own error would not say so.
func checkFilesWritable(dir string) error {
	for _, name := range contentNames {
		err := filepath.WalkDir(filepath.Join(dir, name), func(path string, entry fs.DirEntry, err error) error {
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			f, err := os.OpenFile(path, os.O_RDWR, 0)
			if err != nil {
				return err
			}
			return f.Close()
		})
		if isUnwritable(err) {
			return unwritableError(dir, err)
		}
	}
	return nil
}

// CheckFileSystem returns an error if files in dir cannot be mapped as badger maps them. Without a file to try, it returns nil.
func CheckFileSystem(dir string) error {
	f, err := os.CreateTemp(dir, "mmap-")
	if err != nil {
		return nil
	}
	defer f.Close()
	defer os.Remove(f.Name())

	size := os.Getpagesize()
	if f.Truncate(int64(size)) != nil {
		return nil
	}
	mapped, err := syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("data directory %s is on a file system on which mmap fails: %w; "+
			"choose a data directory on a local disk or a block volume", dir, err)
	}
	return syscall.Munmap(mapped)
}

// CheckOwner returns an error if another user has last run the store in dir. That user could not open the files that
// this process would add.
func CheckOwner(dir string) error {
	info, err := os.Stat(filepath.Join(dir, FormatName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("data directory %s cannot be read: %w", dir, err)
	}

	owner := info.Sys().(*syscall.Stat_t)
	if int(owner.Uid) == os.Geteuid() {
		return nil
	}
	return fmt.Errorf("data directory %s belongs to user %d, who could not open files that user %d writes; "+
		"run this command as that user (sudo -u '#%[2]d', or docker run --user %[2]d:%[4]d), "+
		"or, if the sidecar will run as user %[3]d, first run 'chown -R %[3]d %[1]s'", dir, owner.Uid, os.Geteuid(), owner.Gid)
}
