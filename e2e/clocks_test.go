//go:build e2e

package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// ahead is a sidecar whose clock is an hour ahead of all others: the same program, built with another time.Now. E2E_AHEAD
// names one that is there already.
func ahead(t *testing.T) string {
	t.Helper()
	if given := os.Getenv("E2E_AHEAD"); given != "" {
		return given
	}
	paths, err := lab.Setup()
	check(t, err)
	root, err := exec.Command("go", "env", "GOROOT").Output()
	check(t, err)
	source := filepath.Join(strings.TrimSpace(string(root)), "src", "time", "time.go")
	text, err := os.ReadFile(source)
	check(t, err)
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(text), now) {
		t.Fatalf("%s: time.Now has changed", source)
	}
	at := dir(t, "ahead")
	changed, overlay, binary := filepath.Join(at, "time.go"), filepath.Join(at, "overlay.json"), filepath.Join(at, "offset-sidecar")
	check(t, os.WriteFile(changed, []byte(strings.Replace(string(text), now, now+"\tsec += 3600\n", 1)), 0o600))
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{source: changed}})
	check(t, err)
	check(t, os.WriteFile(overlay, replace, 0o600))
	build := exec.Command("go", "build", "-overlay", overlay, "-o", binary, "./cmd/offset-sidecar")
	build.Dir = paths.Root
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

// TestClocksAnHourApart: one of three sidecars lives an hour ahead. Whichever is active, the group goes on: nobody is
// expelled, nothing expires, and new sidecars find the newest offsets, whoever wrote them.
func TestClocksAnHourApart(t *testing.T) {
	if os.Getenv("E2E_AHEAD") == "" {
		longOnly(t, "it rebuilds the Go standard library")
	}
	binary := ahead(t)
	k := kafka(t, lab.Newest, 1)
	another := func(fast int) *lab.Cluster {
		c := newFleet(t, k, "clocks")
		c.Sidecars[fast].Command = func(cmd *exec.Cmd) { cmd.Path = binary }
		started(t, c)
		return c
	}
	c := another(0)
	l := &life{client: clients()["franz-go"], topic: topic(t, k, "clocks", partitions), group: "clocks"}
	t.Cleanup(l.end)
	l.goesOn(t, k, c)
	before := shown(t, l.a)
	for range 4 { // each is active at some time
		check(t, c.Settled(30*time.Second, 3))
		victim := active(t, c)
		victim.Kill()
		active(t, c)
		check(t, victim.Up())
		l.more(t, false)
	}
	if after := shown(t, l.a); after != before {
		t.Errorf("the member was %s, is %s", before, after)
	}
	for _, fast := range []int{2, 1} {
		l.a.leaves(t)
		l.adm.Close()
		caughtUp(t, admin(t, k.Addrs()), l.group, l.topic, mirrorEvery+mirrorSlack)
		erased(t, c)
		c = another(fast)
		l.goesOn(t, k, c)
	}
}
