package backfill

import "golang.org/x/sys/unix"

// setLock takes a lock that lasts for as long as any process has the open file.
const setLock = unix.F_OFD_SETLK
