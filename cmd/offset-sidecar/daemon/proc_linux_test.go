package daemon

import (
	"os"
	"regexp"
	"strconv"
	"testing"
)

func TestExecutablePagesAreReleased(t *testing.T) {
	before := filePages(t)
	releaseExecutablePages()
	after := filePages(t)
	if after > before*3/4 { // the test binary is freshly written, like that of a new container
		t.Errorf("%d kB of %d kB are still resident", after, before)
	}
}

// filePages returns the process's resident file-backed memory in kB.
func filePages(t *testing.T) int {
	t.Helper()
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`RssFile:\s*(\d+) kB`).FindSubmatch(status)
	if found == nil {
		t.Fatal("/proc/self/status has no RssFile line; Linux has had it since 4.5")
	}
	kB, _ := strconv.Atoi(string(found[1]))
	return kB
}
