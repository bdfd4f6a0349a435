//go:build e2e

package e2e

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// buildWithFastClock builds a sidecar whose time.Now is an hour ahead, and returns its path. If E2E_AHEAD is set, it
// returns that instead.
func buildWithFastClock(t *testing.T) string {
	t.Helper()
	if prebuilt := os.Getenv("E2E_AHEAD"); prebuilt != "" {
		return prebuilt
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
	dir := tempDir(t, "ahead")
	changed, overlay, binary := filepath.Join(dir, "time.go"), filepath.Join(dir,
		"overlay.json"), filepath.Join(dir, "offset-sidecar")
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

// One of three sidecars has a clock that is an hour ahead. Whichever is active, no member is removed and nothing
// expires. A replacement cluster imports the newest offsets, whichever sidecar wrote them.
func TestClocksAnHourApartDoNoHarm(t *testing.T) {
	t.Parallel()
	if os.Getenv("E2E_AHEAD") == "" {
		longOnly(t, "it rebuilds the Go standard library")
	}
	binary := buildWithFastClock(t)
	k := sharedKafka(t, lab.Newest)
	startFleet := func(fast int) *lab.Cluster {
		c := newFleet(t, k, "clocks")
		c.Sidecars[fast].Command = func(cmd *exec.Cmd) { cmd.Path = binary }
		startAll(t, c)
		return c
	}
	c := startFleet(0)
	g := &testGroup{client: allClients()["franz-go"], topic: createTopic(t, k, "clocks", partitions), group: "clocks"}
	t.Cleanup(g.killMembers)
	g.resumeOn(t, k, c)
	before := memberIdentity(t, g.a)
	for range 4 { // so that each gets to be active
		check(t, c.WaitSettled(3))
		victim := activeSidecar(t, c)
		victim.Kill()
		activeSidecar(t, c)
		check(t, victim.Up())
		g.produceAndConsume(t, false)
	}
	if after := memberIdentity(t, g.a); after != before {
		t.Errorf("the member changed from %s to %s", before, after)
	}
	for _, fast := range []int{2, 1} {
		g.a.leave(t)
		g.adm.Close()
		waitCaughtUp(t, newAdmin(t, k.Addrs()), g.group, g.topic)
		destroyCluster(t, c)
		c = startFleet(fast)
		g.resumeOn(t, k, c)
	}
}
