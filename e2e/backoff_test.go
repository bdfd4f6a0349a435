//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// TestACrashedMajorityIsAwaited: one sidecar is left whose copy is old, and the two that have the newest commits are started again
// after a minute and a half, as a kubelet would. With --auto-recover nothing of theirs is given up.
func TestACrashedMajorityIsAwaited(t *testing.T) {
	longOnly(t, "it takes two minutes")
	k := kafka(t, lab.Newest, 1)
	c := namedCluster(t, "crashed", k.Addrs(), 3, 3, "--auto-recover", "--mirror-every", "1h")
	check(t, c.Up(3))
	name := topic(t, k, "crashed", 1)
	eventuallyCommits(t, c.Sidecars[0], "crashed", name, 1)
	there := admin(t, k.Addrs())
	claimed(t, there, "__offset_sidecar.crashed", c.Name, active(t, c))
	written(t, there, "__offset_sidecar.crashed")
	old := others(c, active(t, c))[0]
	old.Kill()
	rest := others(c, old)
	eventuallyCommits(t, rest[0], "crashed", name, 2)
	for _, s := range rest {
		s.Kill()
	}
	check(t, old.Up())
	check(t, lab.Eventually(150*time.Second, func() error { // it says so each minute
		if n := strings.Count(strings.Join(old.Lines(), "\n"), "waits for that until"); n < 2 {
			return fmt.Errorf("it has said %d times for whom it waits", n)
		}
		return nil
	}))
	for _, s := range rest {
		check(t, s.Up())
	}
	check(t, c.Settled(60*time.Second, 3))
	finds(t, c, "crashed", name, 2)
	for _, line := range old.Lines() {
		if strings.Contains(line, "goes on alone") || strings.Contains(line, "begins anew") {
			t.Error(line)
		}
	}
}
