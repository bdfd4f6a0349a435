package daemon

import (
	"syscall"
)

// openFileLimit returns the limit on open files and sockets (ulimit -n). The Go runtime has already raised the soft
// limit.
func openFileLimit() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil || limit.Cur > 1<<30 {
		return 1 << 30
	}
	return int(limit.Cur)
}
