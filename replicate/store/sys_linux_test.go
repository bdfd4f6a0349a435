package store

import (
	"syscall"
	"testing"
)

// A mount of Docker Desktop wants to be written a MiB at a time, and counts its blocks in 4 KiB: taken for a MiB each, a disk with
// 40 MiB left would have 10 GiB.
func TestFreeSpaceUsesFragmentSize(t *testing.T) {
	for name, c := range map[string]struct{ bsize, frsize, block int64 }{
		"a disk": {4096, 4096, 4096}, "Docker Desktop": {1 << 20, 4096, 4096}, "no f_frsize": {512, 0, 512},
	} {
		st := syscall.Statfs_t{Blocks: 1 << 20, Bfree: 20000, Bavail: 10240}
		setInt(&st.Bsize, c.bsize)
		setInt(&st.Frsize, c.frsize)
		if free, total := statfsSpace(&st); free != 10240*c.block || total != 1<<20*c.block {
			t.Errorf("%s: %d free of %d", name, free, total)
		}
	}
}

// setInt gives a field a value, whose type differs from machine to machine.
func setInt[T ~int32 | ~int64 | ~uint32 | ~uint64](to *T, v int64) { *to = T(v) }
