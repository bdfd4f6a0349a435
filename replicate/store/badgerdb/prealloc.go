package badgerdb

import (
	"path/filepath"
	"strings"
	"sync"
)

// Badger creates tables and logs as sparse files and writes to them through mmap. On a full disk that raises SIGBUS on
// one of its goroutines, which kills the process. Failing the mmap would be worse, because a compaction that cannot
// create its table loses its records (subcompact in levels.go, 4.9.6, drops the error in a defer). So each new file is
// preallocated before it is mapped, and its creator blocks until there is space.

// retryFuncs maps each database directory to its RetryFunc. Entries are never removed, because a database that could
// not be closed on a full disk keeps writing.
var retryFuncs sync.Map

// RetryFunc calls allocate until it succeeds. allocate fails only while the disk is full.
type RetryFunc func(allocate func() error) error

// Preallocate makes each file that badger creates in dir get its disk blocks, through retry, before it is mapped. The
// parent of dir must exist. A later call for the same directory replaces retry. It has no effect except on Linux.
func Preallocate(dir string, retry RetryFunc) error {
	parent, err := filepath.Abs(filepath.Dir(dir))
	if err == nil {
		parent, err = filepath.EvalSymlinks(parent) // the kernel reports open files by their resolved path
	}
	if err == nil {
		retryFuncs.Store(filepath.Join(parent, filepath.Base(dir)), retry)
	}
	return err
}

// walPreallocBytes is the most that badger writes to a write-ahead log, although the file is twice the size of a
// memtable. Badger starts a new log once the current one exceeds a memtable, and a transaction is at most 15% of that
// (maxBatchSize).
const walPreallocBytes = MemTableBytes + MemTableBytes*15/100 + 64<<10

// preallocateFile is called before a new file is mapped for writing, with the size of the mapping. It ignores files
// outside the registered directories. allocate reserves blocks for the first size bytes, and fails if the disk is full.
func preallocateFile(name string, size int64, allocate func(size int64) error) error {
	retry, registered := retryFuncs.Load(filepath.Dir(name))
	if !registered {
		return nil
	}
	if strings.HasSuffix(name, WALSuffix) {
		size = min(size, walPreallocBytes)
	}
	return retry.(RetryFunc)(func() error { return allocate(size) })
}
