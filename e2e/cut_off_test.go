//go:build e2e

package e2e

import (
	"errors"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// startLink returns an address for k whose traffic stalls from a call of cut until a call of heal.
func startLink(t *testing.T, k *lab.Kafka) (addr string, cut func() (heal func())) {
	t.Helper()
	var gate sync.RWMutex
	pass := func(*lab.Exchange) error {
		gate.RLock()
		defer gate.RUnlock()
		return nil
	}
	relay := &lab.Relay{OnRequest: pass, OnResponse: pass}
	check(t, relay.Start(k.Addrs()))
	t.Cleanup(relay.Close)
	return relay.Addr(), func() func() {
		gate.Lock()
		heal := sync.OnceFunc(gate.Unlock)
		t.Cleanup(heal)
		return heal
	}
}

// Only the active sidecar loses the upstream cluster. The clients of the others must not depend on it.
func TestActiveSidecarThatIsCutOffFromUpstreamIsReplaced(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Newest)
	c := newCluster(t, k.Addrs(), 3, fastMirrorFlags...)
	cuts := map[*lab.Sidecar]func() func(){}
	for _, s := range c.Sidecars {
		s.Upstream, cuts[s] = startLink(t, k)
	}
	check(t, c.Up(3))
	old, err := c.Active()
	check(t, err)
	other := runningExcept(c, old)[0]
	g := newTrackedGroup(t, k, allClients()["franz-go"], other.Addr(), "cut-off")
	g.a = g.join(t)
	g.produceAndConsume(t, false)
	upstream := newAdmin(t, k.Addrs())
	waitClaimed(t, upstream, g.group, c.Name, old)
	before := memberIdentity(t, g.a)

	cuts[old]()
	var active *lab.Sidecar
	wait.NoError(t, func() (err error) {
		if active, err = c.Active(); active == old {
			return errors.New("the sidecar that is cut off is still active")
		}
		return err
	})
	g.produceAndConsume(t, false)
	waitCaughtUp(t, upstream, g.group, g.topic)
	waitClaimed(t, upstream, g.group, c.Name, active)
	if after := memberIdentity(t, g.a); after != before {
		t.Errorf("the member changed from %s to %s", before, after)
	}
	check(t, dialRaw(t, other.Addr()).simpleCommit("cut-off-new", g.topic, 1))
}
