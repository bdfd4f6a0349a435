//go:build !linux

package backfill

import "syscall"

// setLock takes a lock that ends with this process. The wait before the first copy then has to outlast its children.
const setLock = syscall.F_SETLK
