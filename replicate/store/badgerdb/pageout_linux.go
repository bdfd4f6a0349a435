package badgerdb

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// PageOutTables gives back the memory of the tables in a database's directory. Badger maps them, and a page that a compaction or a start
// has read once would count as resident for good: with a million offsets as much as the heap.
//
// Badger may unmap a table meanwhile, and Go may use its addresses. MADV_DONTNEED would then destroy data; MADV_PAGEOUT (Linux 5.4)
// harms no kind of memory.
func PageOutTables(dir string) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir) // as the kernel names open files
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
