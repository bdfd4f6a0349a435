package store

import (
	"syscall"
	"testing"
)

// Docker Desktop mounts have an f_bsize of 1 MiB but count blocks of 4 KiB. Using f_bsize would turn 40 MiB free into
// 10 GiB.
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

// setInt assigns v to a field whose integer type depends on the architecture.
func setInt[T ~int32 | ~int64 | ~uint32 | ~uint64](to *T, v int64) { *to = T(v) }
