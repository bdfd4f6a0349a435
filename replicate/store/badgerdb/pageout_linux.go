package badgerdb

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// PageOutTables evicts the mapped tables in dir from memory. Otherwise every page that a compaction or startup has read
// once stays resident. With a million offsets that is as much as the heap.
//
// Badger may unmap a table concurrently, and the Go runtime may reuse its addresses. MADV_DONTNEED would then destroy
// data, whereas MADV_PAGEOUT (Linux 5.4) is safe on any memory.
func PageOutTables(dir string) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir) // the kernel reports mapped files by their resolved path
	}
	if err != nil {
		return
	}
	maps, _ := os.ReadFile("/proc/self/maps")
	for line := range strings.Lines(string(maps)) {
		if !strings.HasSuffix(line, TableSuffix+"\n") || !strings.Contains(line, " "+dir+"/") {
			continue
		}
		var from, to uintptr
		if _, err := fmt.Sscanf(line, "%x-%x", &from, &to); err == nil {
			_, _, _ = unix.Syscall(unix.SYS_MADVISE, from, to-from, unix.MADV_PAGEOUT)
		}
	}
}
