package badgerdb

import (
	"path/filepath"
	"strings"
	"sync"
)

// Badger makes its tables and logs as sparse files and writes them through mappings: if the disk is full by then, a SIGBUS
// on one of its goroutines ends the process. And a compaction that cannot create its table drops, in badger 4.9.6, the
// records it held (levels.go, subcompact: the error is lost in a defer). So every new file gets its blocks before it is
// mapped (blocks_linux.go), and its creator waits while there are none.
//
// There is no option for that: all of badger's mappings go through golang.org/x/sys/unix, whose hook is used here.

// retryFuncs has the guard, an awaiter, of each database that was opened, by its directory. They stay: a database that could not be
// closed for lack of space still writes.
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

// walPreallocBytes is the most that badger uses of a write-ahead log: it begins the next after the transaction that makes it larger
// than a memtable, and one has no more than 15 % of that (badger's maxBatchSize). The file is twice as long.
const walPreallocBytes = MemTableBytes + MemTableBytes*15/100 + 64<<10

// preallocateFile is called with each new file that is about to be mapped for writing, and with the mapping's size. give tries to
// allocate blocks for the file's first bytes, and fails if there are none left.
func preallocateFile(name string, size int64, allocate func(size int64) error) error {
	g, ours := retryFuncs.Load(filepath.Dir(name))
	if !ours {
		return nil
	}
	if strings.HasSuffix(name, WALSuffix) {
		size = min(size, walPreallocBytes)
	}
	return g.(RetryFunc)(func() error { return allocate(size) })
}
