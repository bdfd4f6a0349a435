//go:build e2e

package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Two of three voters are killed, leaving a voter and a standby. With --auto-recover, group requests resume within
// 30s from the same offsets and on the same connections, and the log warns of what may be lost.
func TestAutoRecoverAfterMajorityLoss(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewNamedCluster(t, "bereaved", k.Addrs(), 4, 4, "--auto-recover")
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "bereaved", 1)
	rig.CommitEventually(t, c.Sidecars[0], "bereaved", name, 1)
	first := rig.ActiveSidecar(t, c)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.WaitClaimed(t, upstream, "__offset_sidecar.bereaved", c.Name, first)
	rig.WaitAnyOffset(t, upstream, "__offset_sidecar.bereaved") // without it the survivors cannot tell who was active

	var other *lab.Sidecar
	for _, s := range rig.RunningExcept(c, first) {
		if selfRole(t, s) == "voter" {
			other = s
		}
	}
	conns := map[*lab.Sidecar]*rig.RawConn{}
	for _, s := range c.Sidecars {
		conns[s] = rig.DialRaw(t, s.Addr())
	}
	first.Kill()
	other.Kill()
	killedAt := time.Now()
	rig.ActiveSidecar(t, c)
	survivors := rig.RunningExcept(c, nil)
	for i, s := range survivors {
		wait.NoError(t, func() error {
			got, err := conns[s].Committed("bereaved", name)
			if err == nil && got != int64(i+1) {
				t.Errorf("survivor %d has offset %d, want %d", i, got, i+1)
			}
			return err
		})
		rig.CommitEventually(t, s, "bereaved", name, int64(i+2))
		if i == 0 {
			rig.CheckTime(t, "resuming commits", time.Since(killedAt), 30*time.Second)
		}
	}
	if rig.Long { // the lost voters return with their data, as a majority of the old cluster
		rig.Check(t, first.Up())
		rig.Check(t, other.Up())
		rig.Check(t, c.WaitSettled(3))
		rig.CheckOffsetEverywhere(t, c, "bereaved", name, 3)
	}
	log := ""
	for _, s := range survivors {
		log += strings.Join(s.Lines(), "\n")
	}
	for _, message := range []string{"recovering from the local replica", "rejoining with an empty log"} {
		if strings.Count(log, message) != 1 {
			t.Errorf("the survivors logged %d times, want once: %s", strings.Count(log, message), message)
		}
	}
}

// All voters and standbys are killed, leaving one forwarder. With --auto-recover, it bootstraps a new cluster from
// the mirrored offsets.
func TestAutoRecoverAfterLosingAllReplicas(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewNamedCluster(t, "forlorn", k.Addrs(), 6, 6, "--auto-recover")
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "forlorn", 1)
	rig.CommitEventually(t, c.Sidecars[0], "forlorn", name, 7)
	upstream := rig.NewAdmin(t, k.Addrs())
	wait.NoError(t, func() error { return rig.VerifyOffset(t, upstream, "forlorn", name, 7) })
	rig.WaitClaimed(t, upstream, "__offset_sidecar.forlorn", c.Name, rig.ActiveSidecar(t, c))
	var last *lab.Sidecar
	wait.NoError(t, func() error {
		roles := map[string]int{}
		for _, s := range c.Sidecars {
			current := selfRole(t, s)
			if roles[current]++; current == "forwarder" {
				last = s
			}
		}
		if roles["forwarder"] != 1 {
			return fmt.Errorf("the roles are %v, want one forwarder", roles)
		}
		return nil
	})
	conn := rig.DialRaw(t, last.Addr())
	for _, s := range rig.RunningExcept(c, last) {
		s.Kill()
	}
	killedAt := time.Now()
	rig.ActiveSidecar(t, c)
	wait.NoError(t, func() error {
		got, err := conn.Committed("forlorn", name)
		if err == nil && got != 7 {
			t.Errorf("the last sidecar has offset %d, want 7", got)
		}
		return err
	})
	rig.CheckTime(t, "resuming the group", time.Since(killedAt), 30*time.Second)
}

// An isolated sidecar learns from the upstream cluster that another is still active, so it does not recover alone.
// Its upstream is one more sidecar, on the bridge, because the network namespaces cannot reach Kafka on loopback.
func TestAutoRecoverWaitsInIsolatedMinority(t *testing.T) {
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedKafka(t, lab.Newest)
	network, err := lab.NewNetwork(3)
	rig.Check(t, err)
	t.Cleanup(network.Remove)
	bridge := network.Namespaces[0].Host[:strings.LastIndex(network.Namespaces[0].Host, ".")] + ".254"
	front := rig.NewSidecar(t, k.Addrs(), "--cluster", "front")
	front.Host = bridge
	rig.Check(t, front.Up())
	c := rig.NewCluster(t, front.Addr(), 3, "--join-token", "islands", "--auto-recover")
	for i, s := range c.Sidecars {
		s.Namespace, s.Host = network.Namespaces[i], network.Namespaces[i].Host
		rig.Check(t, s.AssignPeerPorts())
	}
	c.SetJoinAddrs()
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "isolated", 1)
	rig.CommitEventually(t, c.Sidecars[0], "isolated", name, 1)
	upstream := rig.NewAdmin(t, front.Addr())
	wait.NoError(t, func() error {
		ids, err := rig.MemberClientIDs(t, upstream, "__offset_sidecar."+c.Name)
		if err == nil && len(ids) != 1 {
			err = fmt.Errorf("the lease is held by %q", ids)
		}
		return err
	})
	isolated := rig.RunningExcept(c, rig.ActiveSidecar(t, c))[0]
	since := time.Now()
	rig.Check(t, network.Partition(isolated.Namespace))
	_, err = isolated.WaitLine(0, func(line string) bool { return strings.Contains(line, "another sidecar is active") })
	rig.Check(t, err)
	wait.NoError(t, func() error {
		if time.Since(since) < 20*time.Second {
			return errors.New("the isolated sidecar may still decide to recover")
		}
		return rig.DialRaw(t, rig.RunningExcept(c, isolated)[0].Addr()).SimpleCommit("isolated", name, 2)
	})
	rig.Check(t, network.Heal())
	rig.Check(t, c.WaitSettled(3))
	for _, line := range isolated.Lines() {
		if strings.Contains(line, "recovering from the local replica") ||
			strings.Contains(line, "rejoining with an empty log") {
			t.Error(line)
		}
	}
}

// selfRole returns the role that a sidecar reports for itself.
func selfRole(t *testing.T, s *lab.Sidecar) string {
	t.Helper()
	seen, err := s.Members()
	rig.Check(t, err)
	for _, m := range seen.Members {
		if m.Self {
			return m.Role
		}
	}
	t.Fatal(fmt.Errorf("%+v does not include the sidecar itself", seen))
	return ""
}
