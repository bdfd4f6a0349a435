package badgerdb

import (
	"errors"
	"os"
	"strconv"
	"sync"
	"syscall"
	_ "unsafe" // for go:linkname

	_ "golang.org/x/sys/unix" // initialized before our init runs
)

// mapper is the private variable behind unix.Mmap, through which badger maps all its files. This type must match the
// leading fields of unix.mmapper. TestNewFilesArePreallocated fails if it does not.
//
//go:linkname mapper golang.org/x/sys/unix.mapper
var mapper *struct {
	sync.Mutex
	active map[*byte][]byte
	mmap   func(addr, length uintptr, prot, flags, fd int, offset int64) (uintptr, error)
}

func init() {
	mmap := mapper.mmap
	mapper.mmap = func(addr, length uintptr, prot, flags, fd int, offset int64) (uintptr, error) {
		if prot&syscall.PROT_WRITE != 0 && fd >= 0 {
			if err := preallocateFD(fd, int64(length)); err != nil {
				return 0, err
			}
		}
		return mmap(addr, length, prot, flags, fd, offset)
	}
}

// preallocateFD preallocates the file behind fd if it is a regular file without blocks. A file that has blocks is not
// new, and badger writes only within them.
func preallocateFD(fd int, size int64) error {
	var st syscall.Stat_t
	if err := syscall.Fstat(fd, &st); err != nil || st.Mode&syscall.S_IFMT != syscall.S_IFREG || st.Blocks > 0 {
		return nil
	}
	name, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return nil
	}
	return preallocateFile(name, size, func(size int64) error {
		for {
			switch err := syscall.Fallocate(fd, 0, 0, size); {
			case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
				return err
			case !errors.Is(err, syscall.EINTR):
				return nil // done, or not supported by this filesystem
			}
		}
	})
}
