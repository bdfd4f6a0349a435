package replicate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

// A node that was removed and added again replays its own removal while catching up.
func TestReaddedNodeIgnoresItsOldRemoval(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		back := f.all[1]
		f.stopped(back, true)
		for i := range 200 { // more than raft sends at once
			f.put(fmt.Sprint("key", i), "value")
		}
		var log syncbuf.Buffer
		again := f.add(back.dir, func(_ int, c *Config) { c.Logger = logTo(&log) })
		wait.For(t, "three voters again", func() bool { return f.roles()[RoleVoter] == 3 })
		wait.For(t, "copy", func() bool { return again.value("key199") == "value" })
		if n := strings.Count(log.String(), "continuing as a forwarder"); n > 0 {
			t.Fatalf("removed %d times while it was being added", n)
		}
	})
}

// A leader that replays its log sees configurations that do not include it.
func TestOldConfigurationsStopNoReplica(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, nil)
		f.awaitRoles(1, 1, 0)
		m := f.active().n.membership
		newest, _ := m.committedConfiguration()
		m.mu.Lock()
		m.memberIndex = 1
		m.mu.Unlock()
		if in := m.lastIndexAsMember(); in != newest || in <= 1 {
			t.Errorf("joined the in-sync set at %d, want %d", in, newest)
		}
	})
}

// The replica is stopped by mistake, for example because of a delayed configuration.
func TestWronglyStoppedReplicaRestarts(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 3, nil)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		for range 3 {
			for _, s := range f.all { // stop both at once, so there is no quorum until one is back
				if r := s.n.runningReplica.Load(); r != nil && !s.active() {
					s.n.membership.stopReplica(r)
				}
			}
			f.put("key", "value")
			wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		}
	})
}

// The node was down when it was removed, and believes it is a voter until a leader corrects it.
func TestNodeRemovedWhileDownLearnsOfRemoval(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		victim := f.replaced()
		f.awaitRoles(3, 2, 0)
		for range 2 { // the second time it already knows
			again := f.add(victim.dir, nil)
			wait.For(t, "forwarder", func() bool { return again.n.runningReplica.Load() == nil && again.n.Status().Role == RoleForwarder })
			wait.For(t, "missing hint in the log", func() bool { return again.n.Status().Waiting == "" })
			again.stop()
		}
	})
}

// The leader may dial a removed node once more, which restarts its replica.
func TestRemovedNodeStopsReplicaAfterLateDial(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		victim := f.replaced()
		f.awaitRoles(3, 2, 0)
		f.dialled(f.add(victim.dir, nil))
	})
}

// A leader that dies while adding a node may already have dialed it, without any other node knowing.
func TestNodeNeverAddedStopsReplicaAfterDial(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		f.dialled(f.all[slices.IndexFunc(f.all, func(s *sidecar) bool { return s.n.Status().Role == RoleForwarder })])
	})
}

// dialled makes the leader open a raft connection to a forwarder, and waits for the replica that this starts to stop.
func (f *fleet) dialled(s *sidecar) {
	f.Helper()
	forwards := func() bool { return s.n.runningReplica.Load() == nil && s.n.Status().Role == RoleForwarder }
	wait.For(f.T, "forwarder", forwards)
	wait.For(f.T, "replica", func() bool { // gossip may still have its old address
		conn, _, err := f.active().n.membership.port.Dial(f.Context(), s.n.ID(), peer.KindRaft)
		if err == nil {
			f.Cleanup(func() { _ = conn.Close() })
		}
		return s.n.runningReplica.Load() != nil
	})
	wait.For(f.T, "forwarder again", forwards)
}

// The peers probe the leader only after it has already restarted.
func TestQuicklyRestartedLeaderIsReplacedImmediately(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		var unreachable atomic.Bool // dials time out, which proves nothing
		patient := func(_ int, c *Config) {
			c.RaftTimeout = time.Hour // only the elector can start an election
			c.Cluster.Peer = "127.0.0.2:0"
			dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
				isPeerPort := strings.HasPrefix(addr, "127.0.0.2:")
				if isPeerPort && unreachable.Load() {
					return nil, os.ErrDeadlineExceeded
				}
				return memnet.Local(t).DialContext(ctx, network, addr)
			}
			c.Cluster.Net = memnet.Hooks{Host: memnet.Local(t), Dial: dial}.Net()
		}
		f := newFleet(t, 3, patient)
		wait.For(t, "three voters", func() bool { return f.roles()[RoleVoter] == 3 })
		f.put("before", "1")
		old := f.active()
		for _, s := range f.all {
			wait.For(t, "copy", func() bool { return s.value("before") == "1" })
			if gone := s.n.membership.leaderGone(old.n.ID()); gone {
				t.Fatal("a running leader is reported as gone")
			}
		}
		unreachable.Store(true)
		f.stopped(old, false)
		f.all = slices.DeleteFunc(f.all, func(s *sidecar) bool { return s == old })
		again := f.add(old.dir, patient)
		for _, s := range f.all {
			wait.For(t, "address", func() bool { addr, _ := s.n.membership.resolve(old.n.ID()); return addr == again.n.PeerAddr() })
		}
		unreachable.Store(false)
		// A probe can time out on a busy machine. Raft's own timeout would cover that, but it is off here, so probe again.
		wait.For(t, "a new leader", func() bool {
			for _, s := range f.all[:2] {
				s.n.membership.raftConnClosed(old.n.ID())
			}
			return slices.ContainsFunc(f.all, (*sidecar).active)
		})
		f.put("after", "2")
	})
}

// The impostor has the gossip key, but neither the token nor a certificate.
func TestAnImpostorInGossipGetsNoRole(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		keyed := func(token string) func(int, *Config) {
			return func(_ int, c *Config) {
				c.Cluster.Security = Security{Token: token, Keyring: [][]byte{[]byte("0123456789abcdef")}}
			}
		}
		f := newFleet(t, 1, keyed("correct horse"))
		leader := f.active()
		impostor := f.add(t.TempDir(), keyed("battery staple"))
		wait.For(t, "impostor in gossip", func() bool { return leader.n.membership.alive(impostor.n.ID()) })
		other := f.add(t.TempDir(), keyed("correct horse"))
		wait.For(t, "standby", func() bool { return f.configuration()[other.n.ID()] == RoleStandby }) // it joined after the impostor
		if role := f.configuration()[impostor.n.ID()]; role != "" {
			t.Fatalf("the impostor is a %s", role)
		}
	})
}

func TestLeavingForwarderIsNotReportedAsFailed(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		at := slices.IndexFunc(f.all, func(s *sidecar) bool { return s.n.Status().Role == RoleForwarder })
		gone := f.all[at]
		f.stopped(gone, true)
		wait.For(t, "report of its exit", func() bool {
			members := f.active().n.Members()
			i := slices.IndexFunc(members, func(m MemberInfo) bool { return m.ID == gone.n.ID() })
			if i >= 0 && members[i].State == gossip.Failed.String() {
				t.Fatal("it has failed")
			}
			return i < 0 || members[i].State == gossip.Left.String()
		})
	})
}

// Any sidecar can report it, whatever its role.
func TestEverySidecarReportsReplicaProgress(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 6, nil)
		f.awaitRoles(3, 2, 1)
		f.put("key", "value")
		for _, s := range f.all {
			wait.For(t, "five replicas in sync, as each sidecar tells it", func() bool {
				inSync := 0
				for _, m := range s.n.TrackedMembers() {
					if m.Tracked != (m.Role != RoleForwarder) {
						return false
					}
					if m.Tracked && m.InSync && m.Lag == 0 && m.LastContact >= 0 {
						inSync++
					}
				}
				return inSync == 5
			})
		}
	})
}

// Offsets are valid for only one upstream cluster. Two sidecars may find out late that theirs differ.
func TestNoForwardingToSidecarWithDifferentUpstream(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, func(_ int, c *Config) {
			c.Cluster.Forwarded = func(conn net.Conn, _ string) { _, _ = io.Copy(io.Discard, conn) }
		})
		active := f.active()
		other := f.all[0]
		if other == active {
			other = f.all[1]
		}
		dials := func() (conn net.Conn, err error) {
			wait.For(t, "the peer's upstream ID", func() bool {
				conn, err = other.n.Dial(t.Context(), active.n.ID())
				return err == nil || errors.Is(err, errOtherUpstream)
			})
			return conn, err
		}
		active.n.SetUpstreamID("one")
		wait.For(t, "word of it", func() bool {
			return slices.ContainsFunc(other.n.Members(), func(m MemberInfo) bool { return m.ID == active.n.ID() && m.Upstream == "one" })
		})
		conn, err := dials() // its own upstream cluster is not known yet
		if err != nil {
			t.Fatal(err)
		}
		other.n.SetUpstreamID("two")
		_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Errorf("reading the old connection returned %v, want net.ErrClosed", err)
		}
		if _, err := dials(); !errors.Is(err, errOtherUpstream) {
			t.Errorf("a new dial returned %v, want errOtherUpstream", err)
		}
		other.n.SetUpstreamID("one")
		if conn, err = dials(); err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
	})
}

func TestUpstreamsAreComparedByTheirWholeID(t *testing.T) {
	current := func(id string) map[string]string {
		prefix, hash := upstreamTags(id)
		return map[string]string{gossip.TagUpstream: prefix, gossip.TagUpstreamHash: hash}
	}
	const id, similar = "redpanda.abc11111", "redpanda.abc22222"
	own := current(id)
	for name, c := range map[string]struct {
		tags map[string]string
		want string
	}{
		"same cluster": {current(id), "redpanda.abc"},
		"same prefix":  {current(similar), "redpanda.abc#" + current(similar)[gossip.TagUpstreamHash]},
		"other prefix": {current("redpanda.def11111"), "redpanda.def"},
		"initializing": {current("redpanda.initializing"), ""},
	} {
		if got := upstreamOf(c.tags, own); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
