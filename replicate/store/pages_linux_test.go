package store

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// residentTables is how many KiB of the tables under dir are in the resident set.
func residentTables(t *testing.T, dir string) (kib int) {
	t.Helper()
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	ours := false
	for line := range strings.Lines(string(smaps)) {
		switch f := strings.Fields(line); {
		case !strings.HasSuffix(f[0], ":"):
			ours = strings.Contains(line, filepath.Base(filepath.Dir(dir))) && strings.Contains(line, tableSuffix)
		case ours && f[0] == "Rss:":
			n, _ := strconv.Atoi(f[1])
			kib += n
		}
	}
	return kib
}

func TestTablesLeaveTheMemoryAndCanStillBeRead(t *testing.T) {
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
	before := residentTables(t, r.opt.Dir)
	dropPages(r.files.database())
	after := residentTables(t, r.opt.Dir)
	read()
	probe, err := unix.Mmap(-1, 0, unix.Getpagesize(), unix.PROT_READ, unix.MAP_PRIVATE|unix.MAP_ANON) // madvise needs an aligned address
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Munmap(probe)
	var fs unix.Statfs_t
	if unix.Statfs(r.opt.Dir, &fs) != nil || fs.Type == unix.TMPFS_MAGIC || unix.Madvise(probe, unix.MADV_PAGEOUT) != nil {
		unsupported(t, "the filesystem or the kernel does not support MADV_PAGEOUT")
	}
	if before < 6<<10 || after > before/2 {
		t.Errorf("%d KiB of tables were resident, and %d still are", before, after)
	}
}
