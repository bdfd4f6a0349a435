package daemon

import (
	"fmt"
	"os"
	"strings"
	"syscall"
)

// releaseExecutablePages drops the executable's pages from the resident set. Startup or heavy load touches nearly all
// of them, but an idle sidecar needs only a third, and those fault back in from the page cache.
//
// It skips mappings with anonymous pages, such as relocated data. The dirty count cannot identify those, because the
// pages of a freshly installed binary are dirty too.
func releaseExecutablePages() {
	program, err := os.Readlink("/proc/self/exe")
	if err != nil {
		return
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		return
	}
	var from, to uintptr // the current mapping, if it belongs to the executable
	for line := range strings.Lines(string(smaps)) {
		f := strings.Fields(line)
		switch {
		case !strings.HasSuffix(f[0], ":"):
			from, to = 0, 0
			if len(f) == 6 && f[5] == program && f[1][1] == '-' {
				_, _ = fmt.Sscanf(f[0], "%x-%x", &from, &to)
			}
		case f[0] == "Anonymous:" && f[1] == "0" && to > from:
			_, _, _ = syscall.Syscall(syscall.SYS_MADVISE, from, to-from, syscall.MADV_DONTNEED)
		}
	}
}

// openFileLimit returns the limit on open files and sockets (ulimit -n). The Go runtime has already raised the soft
// limit.
func openFileLimit() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur > 1<<30 {
		return 1 << 30
	}
	return int(limit.Cur)
}
