package store

import (
	"errors"
	"os"
	"syscall"
)

// useOwnLock: the file LOCK guards the database, and badger's lock is left out. Badger unlocks by closing; see unlockFile.
const useOwnLock = true

func lockFile(f *os.File) error {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// unlockFile ends the lock at once. After a mere close, a child process between fork and exec would still hold it.
func unlockFile(f *os.File) error {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_UN)
}

func isReadOnly(err error) bool {
	return errors.Is(err, syscall.EROFS)
}

func isReadOnlyDir(dir string) bool {
	const rdonly = 1 // ST_RDONLY
	var st syscall.Statfs_t
	return syscall.Statfs(dir, &st) == nil && st.Flags&rdonly != 0
}

func diskSpace(dir string) (free, total int64, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, 0, err
	}
	free, total = statfsSpace(&st)
	return free, total, nil
}

// statfsSpace counts in f_frsize, the unit of f_blocks and f_bavail. f_bsize is the best size of a write: the same on most disks,
// and 1 MiB on the mounts of Docker Desktop. A filesystem without f_frsize means f_bsize.
func statfsSpace(st *syscall.Statfs_t) (free, total int64) {
	block := int64(st.Frsize) // 32 bits wide on some machines
	if block == 0 {
		block = int64(st.Bsize)
	}
	return int64(st.Bavail) * block, int64(st.Blocks) * block
}

// allocate gives the file real blocks; a sparse ballast would weigh nothing.
func allocate(f *os.File, size int64) error {
	return syscall.Fallocate(int(f.Fd()), 0, 0, size)
}

// dataSync puts a file's data on disk, including writes through a mapping.
func dataSync(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}
