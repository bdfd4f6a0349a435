//go:build e2e

package cluster

import (
	"fmt"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const upgradeStep = "upgrade all sidecars to 0.9.0 first"

// forOutdatedReleases runs a test with the first release, and the last that cannot share a cluster with this version.
func forOutdatedReleases(t *testing.T, test func(p *pods, outdated func(*exec.Cmd))) {
	t.Parallel()
	for _, version := range []string{firstRelease, "0.8.0"} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			binary := rig.BuildVersion(t, version)
			k := rig.SharedKafka(t, lab.Newest)
			name := rig.CreateTopic(t, k, fmt.Sprint("outdated-", time.Now().UnixNano()), 1)
			c := rig.NewNamedCluster(t, name, k.Addrs(), 3, 0, "--bootstrap-arbiter", "upstream", "--auto-recover")
			test(&pods{c, t, k, name}, func(cmd *exec.Cmd) { cmd.Path = binary })
		})
	}
}

// createsCluster has the words of every release.
var createsCluster = regexp.MustCompile(`bootstrapping|recovering|founding|begins anew`)

// checkCreatedNoCluster fails the test if a sidecar has bootstrapped or recovered a cluster.
func (p *pods) checkCreatedNoCluster(s *lab.Sidecar) {
	p.t.Helper()
	for _, line := range s.Lines() {
		if createsCluster.MatchString(line) {
			p.t.Error(line)
		}
	}
}

// A rollout that leaves out 0.9.0 stalls at its first pod, whether or not that keeps its disk.
func TestSidecarExitsInsteadOfJoiningOutdatedOnes(t *testing.T) {
	forOutdatedReleases(t, func(p *pods, outdated func(*exec.Cmd)) {
		for _, s := range p.Sidecars {
			s.Command = outdated
		}
		rig.Check(p.t, p.Up(3))
		p.commit(p.Sidecars[0], 1)

		upgraded := p.Sidecars[2]
		upgraded.Kill()
		upgraded.Command = nil
		for range 2 {
			rig.ExpectStartupFailure(p.t, upgraded, upgradeStep)
			p.checkCreatedNoCluster(upgraded)
			rig.Check(p.t, upgraded.Wipe())
		}

		p.commit(p.Sidecars[0], 2)
		upgraded.Command = outdated
		rig.Check(p.t, upgraded.Up())
		p.waitForOneCluster(2)
	})
}

// A rollback that goes too far stalls too. The outdated pod creates no cluster, not even while the lease is free.
func TestOutdatedSidecarIsRefused(t *testing.T) {
	forOutdatedReleases(t, func(p *pods, outdated func(*exec.Cmd)) {
		rig.Check(p.t, p.Up(3))
		p.commit(p.Sidecars[0], 1)

		stray := p.Sidecars[2]
		rig.TerminateCleanly(p.t, stray)
		rig.Check(p.t, stray.Wipe())
		stray.Command = outdated
		rig.Check(p.t, stray.Start())
		waitLogged(p.t, rig.ActiveSidecar(p.t, p.Cluster), upgradeStep)

		// One of the two voters is left, and recovers the cluster alone.
		rig.ActiveSidecar(p.t, p.Cluster).Kill()
		survivor := rig.RunningExcept(p.Cluster, stray)[0]
		waitLogged(p.t, survivor, "recovering from the local replica")
		rig.WaitOffset(p.t, rig.NewAdmin(p.t, survivor.Addr()), p.name, p.name, 1)
		p.commit(survivor, 2)
		p.checkCreatedNoCluster(stray)
	})
}
