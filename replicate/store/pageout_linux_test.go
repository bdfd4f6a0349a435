//go:build full

package store

// These tests need a kernel and a filesystem that support MADV_PAGEOUT.

import (
	"bytes"
	"fmt"
	"os"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
	"golang.org/x/sys/unix"
)

func TestPagedOutTablesStayReadable(t *testing.T) {
	r := openTest(t, t.TempDir())
	value := bytes.Repeat([]byte("x"), 512<<10)
	for i := range 12 {
		if err := r.Local().Put(fmt.Sprint(i), value); err != nil {
			t.Fatal(err)
		}
	}
	r.close()
	r.open()
	read := func() {
		for i := range 12 {
			if got, err := r.Local().Get(fmt.Sprint(i)); err != nil || !bytes.Equal(got, value) {
				t.Fatalf("value %d: %d bytes, %v", i, len(got), err)
			}
		}
	}
	read()
	before := mappedKiB(t, r.opt.Dir, badgerdb.TableSuffix, "Rss:")
	badgerdb.PageOutTables(r.dir.databasePath())
	after := mappedKiB(t, r.opt.Dir, badgerdb.TableSuffix, "Rss:")
	read()
	probe, err := unix.Mmap(-1, 0, unix.Getpagesize(), unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANON) // madvise needs an aligned address
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(probe)
	if isTmpfs(t, r.opt.Dir) || unix.Madvise(probe, unix.MADV_PAGEOUT) != nil {
		unsupported(t, "the filesystem or the kernel does not support MADV_PAGEOUT")
	}
	if before < 6<<10 || after > before/2 {
		t.Errorf("%d KiB of tables were resident, and %d still are", before, after)
	}
}

// unsupported skips a test whose prerequisite this machine lacks. In CI it fails the test instead.
func unsupported(t *testing.T, why string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatal(why)
	}
	t.Skip(why)
}
