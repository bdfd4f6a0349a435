package daemon

import (
	"os"
	"regexp"
	"strconv"
	"testing"
)

func TestTheProgramGivesBackWhatOnlyItsStartNeeded(t *testing.T) {
	before := filePages(t)
	forgetProgram()
	after := filePages(t)
	if after > before*3/4 { // this program was only just written, like that of a new container
		t.Errorf("%d kB of %d kB stayed", after, before)
	}
}

// filePages is how many kB of files this process has mapped and touched.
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
