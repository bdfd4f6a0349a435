//go:build e2e

package cluster

import (
	"os/exec"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// A transactional group copies each record once while its sidecars are rolled back, the active one last.
func TestRollbackKeepsCopyingExactlyOnce(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	binary := rig.BuildVersion(t, rig.VersionLatest)
	c := rig.StartCluster(t, k, 3, 3)
	copier := rig.StartContinuousCopy(t, k, c, "rolled-back-copy")
	active := rig.ActiveSidecar(t, c)
	rig.CheckOwner(t, active, copier.GroupID, "here", "transactions")
	for _, s := range append(rig.RunningExcept(c, active), active) {
		copier.During(t, func() { rig.RestartWith(t, c, s, func(cmd *exec.Cmd) { cmd.Path = binary }) })
	}
	rig.CheckOwner(t, active, copier.GroupID, "here", "transactions")
	copier.Finish(t)
}
