//go:build e2e

package cluster

import (
	"errors"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Only the active sidecar loses the upstream cluster. The clients of the others must not depend on it.
func TestActiveSidecarThatIsCutOffFromUpstreamIsReplaced(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewCluster(t, k.Addrs(), 3, rig.FastMirrorFlags...)
	cuts := map[*lab.Sidecar]func() func(){}
	for _, s := range c.Sidecars {
		s.Upstream, cuts[s] = rig.StartLink(t, k)
	}
	rig.Check(t, c.Up(3))
	old, err := c.Active()
	rig.Check(t, err)
	other := rig.RunningExcept(c, old)[0]
	g := rig.NewTrackedGroup(t, k, rig.AllClients()["franz-go"], other.Addr(), "cut-off")
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.WaitClaimed(t, upstream, g.GroupID, c.Name, old)
	before := rig.MemberIdentity(t, g.A)

	cuts[old]()
	var active *lab.Sidecar
	wait.NoError(t, func() (err error) {
		if active, err = c.Active(); active == old {
			return errors.New("the sidecar that is cut off is still active")
		}
		return err
	})
	g.ProduceAndConsume(t, false)
	rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)
	rig.WaitClaimed(t, upstream, "__offset_sidecar."+c.Name, c.Name, active)
	if after := rig.MemberIdentity(t, g.A); after != before {
		t.Errorf("the member changed from %s to %s", before, after)
	}
	rig.Check(t, rig.DialRaw(t, other.Addr()).SimpleCommit("cut-off-new", g.Topic, 1))
}
