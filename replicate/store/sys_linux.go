package store

import (
	"errors"
	"os"
	"syscall"
)

// useOwnLock makes the store lock its own LOCK file and bypass badger's lock, which badger drops only by closing the
// file; see unlockFile.
const useOwnLock = true

func lockFile(f *os.File) error {
	return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
}

// unlockFile drops the lock explicitly. After only a close, a child process between fork and exec would still hold
// it.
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

// statfsSpace returns free and total bytes. The unit of f_blocks and f_bavail is f_frsize. f_bsize is the preferred
// write size, which is usually the same but is 1 MiB on Docker Desktop mounts. It is used only if f_frsize is 0.
func statfsSpace(st *syscall.Statfs_t) (free, total int64) {
	block := int64(st.Frsize) // int32 on some architectures
	if block == 0 {
		block = int64(st.Bsize)
	}
	return int64(st.Bavail) * block, int64(st.Blocks) * block
}

// allocate reserves disk blocks for the first size bytes of f, so that it is not sparse.
func allocate(f *os.File, size int64) error {
	return syscall.Fallocate(int(f.Fd()), 0, 0, size)
}

// dataSync calls fdatasync on f.
func dataSync(f *os.File) error {
	for {
		if err := syscall.Fdatasync(int(f.Fd())); !errors.Is(err, syscall.EINTR) {
			return os.NewSyscallError("fdatasync", err)
		}
	}
}
