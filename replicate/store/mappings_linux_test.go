package store

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// mappedKiB sums the given fields of /proc/self/smaps over the mapped files under dir whose names have the suffix.
func mappedKiB(t *testing.T, dir, suffix string, fields ...string) (kib int) {
	t.Helper()
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		t.Fatal(err)
	}
	smaps, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	ours := false
	for line := range strings.Lines(string(smaps)) {
		switch f := strings.Fields(line); {
		case !strings.HasSuffix(f[0], ":"):
			ours = strings.Contains(line, dir+"/") && strings.HasSuffix(line, suffix+"\n")
		case ours && slices.Contains(fields, f[0]):
			n, _ := strconv.Atoi(f[1])
			kib += n
		}
	}
	return kib
}

func isTmpfs(t *testing.T, dir string) bool {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	return st.Type == unix.TMPFS_MAGIC
}
