//go:build e2e

package cluster

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// startNamespacedCluster starts three sidecars in separate network namespaces, so that they can be cut off from each
// other but not from their clients. They have no upstream cluster.
func startNamespacedCluster(t *testing.T) (*lab.Cluster, *lab.Network) {
	t.Helper()
	network, err := lab.NewNetwork(3)
	rig.Check(t, err)
	t.Cleanup(network.Remove)
	c := rig.NewCluster(t, "127.0.0.1:1", 3, "--join-token", "islands", "--upstream-offsets", "off")
	for i, s := range c.Sidecars {
		s.Namespace, s.Host = network.Namespaces[i], network.Namespaces[i].Host
		rig.Check(t, s.AssignPeerPorts())
	}
	c.SetJoinAddrs()
	rig.Check(t, c.Up(3))
	return c, network
}

// checkServesNoReads checks that a sidecar does not return an offset, which could be stale.
func checkServesNoReads(t *testing.T, s *lab.Sidecar, group, topic string) {
	t.Helper()
	r := rig.DialRaw(t, s.Addr())
	defer func() { _ = r.Close() }()
	sent := time.Now()
	if offset, err := r.Committed(group, topic); err == nil {
		t.Errorf("an isolated sidecar returned offset %d after %s", offset, time.Since(sent))
	}
}

// partitionCase is one kind of network partition.
type partitionCase struct {
	name string
	// apply creates the partition and returns the isolated sidecar, or nil if each can still reach some peer.
	apply           func(leader *lab.Sidecar) (isolated *lab.Sidecar, err error)
	leaderUnchanged bool // the same sidecar must be active afterwards
	short           bool // also runs in the short form
}

func partitionCases(c *lab.Cluster, network *lab.Network) []partitionCase {
	first := func(s *lab.Sidecar) *lab.Sidecar { return rig.RunningExcept(c, s)[0] }
	return []partitionCase{
		{"active sidecar isolated", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			return l, network.Partition(l.Namespace)
		}, false, true},
		{"follower isolated", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			return first(l), network.Partition(first(l).Namespace)
		}, true, true},
		{"active sidecar cannot send", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range rig.RunningExcept(c, l) {
				if err := network.Drop(l.Namespace, s.Namespace); err != nil {
					return nil, err
				}
			}
			return l, nil
		}, false, true},
		{"active sidecar cannot receive", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range rig.RunningExcept(c, l) {
				if err := network.Drop(s.Namespace, l.Namespace); err != nil {
					return nil, err
				}
			}
			return l, nil
		}, false, false},
		{"follower cannot send", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range rig.RunningExcept(c, first(l)) {
				if err := network.Drop(first(l).Namespace, s.Namespace); err != nil {
					return nil, err
				}
			}
			return first(l), nil
		}, true, false},
		{"active sidecar and one follower separated", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			if err := network.Drop(l.Namespace, first(l).Namespace); err != nil {
				return nil, err
			}
			return nil, network.Drop(first(l).Namespace, l.Namespace)
		}, false, true},
	}
}

// In symmetric and one-way partitions, the majority keeps committing and the minority serves no reads. After the
// network heals, the sidecars form one cluster again.
func TestNetworkPartitionsKeepMajorityAvailable(t *testing.T) {
	t.Parallel()
	c, network := startNamespacedCluster(t)
	const topic = "partitions"
	all := rig.StartCommitters(t, topic, c.Sidecars...)
	h, nextKeys, stop := rig.StartHistoryClients(t, topic, 1, c.Sidecars...)
	for _, pc := range partitionCases(c, network) {
		if !rig.Long && !pc.short {
			continue
		}
		t.Run(pc.name, func(t *testing.T) {
			rig.Check(t, c.WaitSettled(3))
			leader := rig.ActiveSidecar(t, c)
			rig.ResetCommitters(t, all...)
			isolated, err := pc.apply(leader)
			rig.Check(t, err)
			reachable := slices.DeleteFunc(slices.Clone(all), func(cm *rig.Committer) bool {
				return cm.Sidecar == isolated
			})
			if isolated == nil { // either of the two may end up without a leader
				reachable = slices.DeleteFunc(reachable, func(cm *rig.Committer) bool {
					return cm.Sidecar == leader || cm.Sidecar == rig.RunningExcept(c, leader)[0]
				})
			}
			pause := rig.CheckCommitters(t, reachable...)
			t.Logf("the slowest commit at the others took %s", pause)
			if isolated != nil {
				checkServesNoReads(t, isolated, all[0].GroupID, topic)
			}
			h.WaitForCalls(t, 50)
			rig.Check(t, network.Heal())
			for _, cm := range all {
				cm.WaitCommit(t)
			}
			rig.Check(t, c.WaitSettled(3))
			if now := rig.ActiveSidecar(t, c); pc.leaderUnchanged && now != leader {
				t.Error("the active sidecar changed when the isolated follower came back")
			}
			nextKeys()
		})
	}
	stop()
	h.CheckLinearizable(t)
	rig.CheckAckedCommits(t, c, all...)
}
