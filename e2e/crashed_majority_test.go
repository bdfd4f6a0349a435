//go:build e2e

package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The only surviving sidecar has a stale replica. The two with the newest commits restart after 90 seconds, as under
// a kubelet's crash backoff. --auto-recover must wait for them and lose none of their commits.
func TestAutoRecoverWaitsForCrashedMajority(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes two minutes")
	k := sharedKafka(t, lab.Newest)
	c := newNamedCluster(t, "crashed", k.Addrs(), 3, 3, "--auto-recover", "--mirror-every", "1h")
	check(t, c.Up(3))
	name := createTopic(t, k, "crashed", 1)
	commitEventually(t, c.Sidecars[0], "crashed", name, 1)
	upstream := newAdmin(t, k.Addrs())
	waitClaimed(t, upstream, "__offset_sidecar.crashed", c.Name, activeSidecar(t, c))
	waitAnyOffset(t, upstream, "__offset_sidecar.crashed")
	stale := runningExcept(c, activeSidecar(t, c))[0]
	stale.Kill()
	majority := runningExcept(c, stale)
	commitEventually(t, majority[0], "crashed", name, 2)
	for _, s := range majority {
		s.Kill()
	}
	check(t, stale.Up())
	wait.NoError(t, func() error { // logged once a minute
		if n := strings.Count(strings.Join(stale.Lines(), "\n"), "newer offsets; waiting until"); n < 2 {
			return fmt.Errorf("the sidecar logged %d times that it is waiting for its peers, want 2", n)
		}
		return nil
	})
	for _, s := range majority {
		check(t, s.Up())
	}
	check(t, c.WaitSettled(3))
	checkOffsetEverywhere(t, c, "crashed", name, 2)
	for _, line := range stale.Lines() {
		if strings.Contains(line, "recovering from the local replica") || strings.Contains(line, "recovering from the upstream offsets") {
			t.Error(line)
		}
	}
}
