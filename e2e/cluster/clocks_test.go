//go:build e2e

package cluster

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// buildWithFastClock builds a sidecar whose time.Now is an hour ahead, and returns its path. If E2E_AHEAD is set, it
// returns that instead.
func buildWithFastClock(t *testing.T) string {
	t.Helper()
	if prebuilt := os.Getenv("E2E_AHEAD"); prebuilt != "" {
		return prebuilt
	}
	paths, err := lab.Setup()
	rig.Check(t, err)
	root, err := exec.Command("go", "env", "GOROOT").Output()
	rig.Check(t, err)
	source := filepath.Join(strings.TrimSpace(string(root)), "src", "time", "time.go")
	text, err := os.ReadFile(source)
	rig.Check(t, err)
	const now = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !strings.Contains(string(text), now) {
		t.Fatalf("%s: time.Now has changed", source)
	}
	dir := rig.TempDir(t, "ahead")
	changed, overlay, binary := filepath.Join(dir, "time.go"), filepath.Join(dir,
		"overlay.json"), filepath.Join(dir, "offset-sidecar")
	rig.Check(t, os.WriteFile(changed, []byte(strings.Replace(string(text), now, now+"\tsec += 3600\n", 1)), 0o600))
	replace, err := json.Marshal(map[string]any{"Replace": map[string]string{source: changed}})
	rig.Check(t, err)
	rig.Check(t, os.WriteFile(overlay, replace, 0o600))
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
		rig.LongOnly(t, "it rebuilds the Go standard library")
	}
	binary := buildWithFastClock(t)
	k := rig.SharedKafka(t, lab.Newest)
	startFleet := func(fast int) *lab.Cluster {
		c := newFleet(t, k, "clocks")
		c.Sidecars[fast].Command = func(cmd *exec.Cmd) { cmd.Path = binary }
		startAll(t, c)
		return c
	}
	c := startFleet(0)
	// The member's own sidecar is never killed: franz-go would rejoin, which rebalances if the clocks disagree.
	host := &lab.Sidecar{Upstream: k.Addrs(), Join: c.Sidecars[0].Join, Args: []string{"--cluster", c.Name, "--role", "client"}}
	c.Sidecars = append(c.Sidecars, host)
	rig.Check(t, host.Up())
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Topic: rig.CreateTopic(t, k, "clocks", rig.Partitions),
		GroupID: "clocks"}
	t.Cleanup(g.KillMembers)
	resumeOn(t, g, k, c)
	before := rig.MemberIdentity(t, g.A)
	for range 4 { // so that each gets to be active
		rig.Check(t, c.WaitSettled(3))
		victim := rig.ActiveSidecar(t, c)
		victim.Kill()
		rig.ActiveSidecar(t, c)
		rig.Check(t, victim.Up())
		g.ProduceAndConsume(t, false)
	}
	if after := rig.MemberIdentity(t, g.A); after != before {
		t.Errorf("the member changed from %s to %s", before, after)
	}
	for _, fast := range []int{2, 1} {
		g.A.Leave(t)
		g.Admin.Close()
		rig.WaitCaughtUp(t, rig.NewAdmin(t, k.Addrs()), g.GroupID, g.Topic)
		c.Kill()
		c = startFleet(fast)
		resumeOn(t, g, k, c)
	}
}
