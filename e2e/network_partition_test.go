//go:build e2e

package e2e

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// startNamespacedCluster starts three sidecars in separate network namespaces, so that they can be cut off from each
// other but not from their clients. They have no upstream cluster.
func startNamespacedCluster(t *testing.T) (*lab.Cluster, *lab.Network) {
	t.Helper()
	network, err := lab.NewNetwork(3)
	check(t, err)
	t.Cleanup(network.Remove)
	c := newCluster(t, "127.0.0.1:1", 3, "--join-token", "islands", "--upstream-offsets", "off")
	for i, s := range c.Sidecars {
		s.Namespace, s.Host = network.Namespaces[i], network.Namespaces[i].Host
		check(t, s.AssignPeerPorts())
	}
	c.SetJoinAddrs()
	check(t, c.Up(3))
	return c, network
}

// checkServesNoReads checks that a sidecar does not return an offset, which could be stale.
func checkServesNoReads(t *testing.T, s *lab.Sidecar, group, topic string) {
	t.Helper()
	r := dialRaw(t, s.Addr())
	defer func() { _ = r.Close() }()
	sent := time.Now()
	if offset, err := r.committed(group, topic); err == nil {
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
	first := func(s *lab.Sidecar) *lab.Sidecar { return runningExcept(c, s)[0] }
	return []partitionCase{
		{"active sidecar isolated", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			return l, network.Partition(l.Namespace)
		}, false, true},
		{"follower isolated", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			return first(l), network.Partition(first(l).Namespace)
		}, true, true},
		{"active sidecar cannot send", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range runningExcept(c, l) {
				if err := network.Drop(l.Namespace, s.Namespace); err != nil {
					return nil, err
				}
			}
			return l, nil
		}, false, true},
		{"active sidecar cannot receive", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range runningExcept(c, l) {
				if err := network.Drop(s.Namespace, l.Namespace); err != nil {
					return nil, err
				}
			}
			return l, nil
		}, false, false},
		{"follower cannot send", func(l *lab.Sidecar) (*lab.Sidecar, error) {
			for _, s := range runningExcept(c, first(l)) {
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
	all := startCommitters(t, topic, c.Sidecars...)
	h, nextKeys, stop := startHistoryClients(t, topic, 1, c.Sidecars...)
	for _, pc := range partitionCases(c, network) {
		if !long && !pc.short {
			continue
		}
		t.Run(pc.name, func(t *testing.T) {
			check(t, c.WaitSettled(3))
			leader := activeSidecar(t, c)
			resetCommitters(t, all...)
			isolated, err := pc.apply(leader)
			check(t, err)
			reachable := slices.DeleteFunc(slices.Clone(all), func(cm *committer) bool { return cm.sidecar == isolated })
			if isolated == nil { // either of the two may end up without a leader
				reachable = slices.DeleteFunc(reachable, func(cm *committer) bool {
					return cm.sidecar == leader || cm.sidecar == runningExcept(c, leader)[0]
				})
			}
			pause := checkCommitters(t, reachable...)
			t.Logf("the slowest commit at the others took %s", pause)
			if isolated != nil {
				checkServesNoReads(t, isolated, all[0].group, topic)
			}
			h.waitForCalls(t, 50)
			check(t, network.Heal())
			for _, cm := range all {
				cm.waitCommit(t)
			}
			check(t, c.WaitSettled(3))
			if now := activeSidecar(t, c); pc.leaderUnchanged && now != leader {
				t.Error("the active sidecar changed when the isolated follower came back")
			}
			nextKeys()
		})
	}
	stop()
	h.checkLinearizable(t)
	checkAckedCommits(t, c, all...)
}
