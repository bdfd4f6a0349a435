//go:build e2e

package cluster

import (
	"errors"
	"os/exec"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// TestRollingUpgradeFromClassicOnlyVersion checks that clients are offered the consumer protocol only after the last
// old sidecar is gone, and that a member with that protocol can then join a group that read throughout the upgrade.
func TestRollingUpgradeFromClassicOnlyVersion(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.OlderCluster(t, k, rig.VersionClassicOnly)
	g := rig.NewTrackedGroup(t, k, rig.KIP848Clients()["franz-go"].WithMode("cooperative", rig.LongClassicSessionEnv),
		rig.BootstrapAddrs(c), "upgraded")
	g.A = g.Join(t)
	for _, s := range c.Sidecars {
		g.ProduceAndConsume(t, false)
		rig.Upgrade(t, c, s)
		for i, peer := range c.Sidecars {
			if advertised, err := rig.AdvertisesKIP848(t, peer); s != c.Sidecars[2] && (advertised || err != nil) {
				t.Errorf("sidecar %d offers the consumer protocol while an old sidecar runs (%v)", i, err)
			}
		}
	}
	for _, s := range c.Sidecars {
		wait.NoError(t, func() error {
			advertised, err := rig.AdvertisesKIP848(t, s)
			if err == nil && !advertised {
				err = errors.New("the consumer protocol is still hidden")
			}
			return err
		})
	}
	g.ConnectTo(t, rig.BootstrapAddrs(c)) // a client asks for the API versions only once
	g.B = g.JoinAs(t, rig.KIP848Clients()["java"], g.Addr)
	g.WaitStable(t, "consumer", g.A, g.B)
	g.ProduceAndConsume(t, false)
}

// That version migrates a transactional group upstream, where it stays.
func TestRollingUpgradeFromKIP848Version(t *testing.T) {
	t.Parallel()
	rig.CheckRollingUpgrade(t, rig.VersionWithKIP848, "upstream")
}

func TestRollingUpgradeFromVersionWithSeeks(t *testing.T) {
	t.Parallel()
	rig.CheckRollingUpgrade(t, rig.VersionWithSeeks, "here")
}

func TestRollingUpgradeFromVersionWithViews(t *testing.T) {
	t.Parallel()
	rig.CheckRollingUpgrade(t, rig.VersionWithViews, "here")
}

func TestRollingUpgradeFromVersionWithRecovery(t *testing.T) {
	t.Parallel()
	rig.CheckRollingUpgrade(t, rig.VersionWithRecovery, "here")
}

// A transactional group copies each record once while its sidecars are rolled back, the active one last.
func TestRollbackKeepsCopyingExactlyOnce(t *testing.T) {
	t.Parallel()
	t.Run(rig.VersionLatest, func(t *testing.T) { testRollback(t, rig.VersionLatest, "here", "transactions") })

	// That version migrates the group upstream, and calls any reason that it does not know a handover.
	t.Run(rig.VersionWithKIP848, func(t *testing.T) { testRollback(t, rig.VersionWithKIP848, "upstream", "handover") })
}

func testRollback(t *testing.T, version, finalOwner, reason string) {
	k := rig.SharedKafka(t, lab.Newest)
	binary := rig.BuildVersion(t, version)
	c := rig.StartCluster(t, k, 3, 3)
	copier := rig.StartContinuousCopy(t, k, c, "rolled-back-copy-"+version)
	active := rig.ActiveSidecar(t, c)
	rig.CheckOwner(t, active, copier.GroupID, "here", "transactions")
	for _, s := range append(rig.RunningExcept(c, active), active) {
		copier.During(t, func() { rig.RestartWith(t, c, s, func(cmd *exec.Cmd) { cmd.Path = binary }) })
	}
	rig.CheckOwner(t, active, copier.GroupID, finalOwner, reason)
	copier.Finish(t)
}
