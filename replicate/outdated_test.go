package replicate

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/peer"
)

func running(version string, level int) func(int, *Config) {
	return func(_ int, c *Config) {
		c.Cluster.Version = version
		c.Cluster.Level = level
	}
}

func TestOnlyVersionsBeforeTheOldestPeerAreOutdated(t *testing.T) {
	m := &membership{config: ClusterConfig{Version: "0.10.0", Level: 4}}
	for tags, want := range map[[2]string]bool{
		{"devel", ""}: true, {"440e1a71", "2"}: true, {"0.7.0", "2"}: true, {"v0.7.1", "2"}: true,
		{"0.8.0", "2"}: true, {"0.9.0", "3"}: false, {"nightly", "3"}: false, {"0.11.0", "5"}: false,
	} {
		member := gossip.Member{Tags: map[string]string{gossip.TagVersion: tags[0], gossip.TagLevel: tags[1]}}
		if got := m.isOutdated(member); got != want {
			t.Errorf("version %s with level %q: outdated is %v, want %v", tags[0], tags[1], got, want)
		}
	}
}

func TestNodeStopsInsteadOfJoiningAnOutdatedCluster(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, running("0.8.0", 2))
		f.put("a", "1")

		newcomer := f.add(t.TempDir(), func(i int, c *Config) {
			running("0.10.0", 4)(i, c)
			c.Cluster.BootstrapExpect = 1
		})
		wait.For(t, "the newcomer stops", newcomer.ended)
		if err := newcomer.n.Err(); !errors.Is(err, ErrOutdatedCluster) || !strings.Contains(err.Error(), upgradeStep) {
			t.Errorf("it stopped with %v, want the upgrade step", err)
		}
		if newcomer.n.Bootstrapped() {
			t.Error("it has created a second cluster")
		}
		f.put("a", "2")
	})
}

func TestOutdatedNodeGetsNoRoleAndNoService(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		f := newFleet(t, 2, running("0.10.0", 4))
		f.put("a", "1")
		stray := f.add(t.TempDir(), func(i int, c *Config) {
			running("0.8.0", 2)(i, c)
			c.Cluster.BootstrapExpect = 1
		})

		time.Sleep(time.Minute)
		if stray.n.HasReplica() {
			t.Error("the outdated node has a replica")
		}
		for _, kind := range []peer.Kind{peer.KindRaft, peer.KindForward} {
			_, _, err := stray.n.membership.port.Dial(t.Context(), f.active().n.ID(), kind)
			if err == nil || !strings.Contains(err.Error(), upgradeStep) {
				t.Errorf("a connection for %v: got %v, want the upgrade step", kind, err)
			}
		}

		// This is what keeps it from recovering the cluster.
		if survey := stray.n.Survey(t.Context()); len(survey.Replicas) != 2 {
			t.Errorf("it finds the replicas %v, want two", survey.Replicas)
		}
		f.put("a", "2")
	})
}

// A sidecar that joins through a third one can reach the active sidecar before gossip has told that about it.
func TestForwardingEndsOnceGossipShowsThatTheNodeIsOutdated(t *testing.T) {
	t.Parallel()
	for level, want := range map[int]error{2: io.EOF, 3: os.ErrDeadlineExceeded} {
		memnet.Run(t, fmt.Sprint("level ", level), func(t *testing.T) {
			f := newFleet(t, 2, func(i int, c *Config) {
				running("0.10.0", 4)(i, c)
				c.Cluster.Forwarded = func(conn net.Conn, _ string) { _, _ = io.Copy(io.Discard, conn) }
			})
			active := f.active().n

			dir := t.TempDir()
			unknown := f.add(dir, func(_ int, c *Config) {
				c.Cluster.Join = nil
				c.Cluster.BootstrapExpect = 3
			})
			identity := unknown.n.membership.identity()
			unknown.stop()

			port, err := peer.Open(peer.Config{
				Bind: "127.0.0.1:0", Net: memnet.Net(t), Identity: func() peer.Identity { return identity },
				Resolve: func(string) (string, bool) { return active.membership.port.Addr().String(), true },
			})
			if err != nil {
				t.Fatal(err)
			}
			defer port.Close()
			conn, _, err := port.Dial(t.Context(), active.ID(), peer.KindForward)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()

			f.add(dir, running("any", level))
			wait.For(t, "gossip has the node", func() bool { return active.membership.alive(identity.Node) })
			_ = conn.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, want) {
				t.Errorf("reading the connection returned %v, want %v", err, want)
			}
		})
	}
}
