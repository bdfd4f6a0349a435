package rig

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// CommitEventually retries a commit until it succeeds. The sidecar may not have found its peers yet.
func CommitEventually(t *testing.T, s *lab.Sidecar, group, topic string, offset int64) {
	t.Helper()
	wait.NoError(t, func() error { return DialRaw(t, s.Addr()).SimpleCommit(group, topic, offset) })
}

// CheckOffsetEverywhere checks that every running sidecar returns the given committed offset.
func CheckOffsetEverywhere(t *testing.T, c *lab.Cluster, group, topic string, offset int64) {
	t.Helper()
	for i, s := range RunningExcept(c, nil) {
		got, err := DialRaw(t, s.Addr()).Committed(group, topic)
		if err != nil || got != offset {
			t.Errorf("sidecar %d returned offset %d (%v), want %d", i, got, err, offset)
		}
	}
}

// StartCluster starts n sidecars in front of k, and waits until they have the given number of voters and serve
// metadata.
func StartCluster(t *testing.T, k *lab.Kafka, n, voters int, args ...string) *lab.Cluster {
	t.Helper()
	c := NewCluster(t, k.Addrs(), n, args...)
	Check(t, c.Up(voters))
	for _, s := range c.Sidecars {
		wait.NoError(t, func() error { // "ready" does not wait for upstream metadata
			_, err := FetchMetadata(s.Addr(), "")
			return err
		})
	}
	return c
}

// NewCluster configures a cluster with a unique name, without starting it.
func NewCluster(t *testing.T, upstream string, n int, args ...string) *lab.Cluster {
	t.Helper()
	return NewNamedCluster(t, "c-"+fmt.Sprint(time.Now().UnixNano()), upstream, n, n, args...)
}

// NewNamedCluster configures a cluster without starting it. expect is its --bootstrap-expect, or 0 to omit the flag.
// When the test ends, the sidecars are killed, and their logs are shown if the test failed.
func NewNamedCluster(t *testing.T, name, upstream string, n, expect int, args ...string) *lab.Cluster {
	t.Helper()
	c, err := lab.NewCluster(name, upstream, n, expect, sidecarFlags(t, args)...)
	Check(t, err)
	t.Cleanup(func() {
		for i, s := range c.Sidecars {
			if t.Failed() && s.Process != nil && s.Alive() {
				m, err := s.Members()
				t.Logf("sidecar %d sees: %+v %v", i, m, err)
			}
		}
		c.Kill()
		for i, s := range c.Sidecars {
			if t.Failed() && s.Process != nil {
				t.Logf("last lines of sidecar %d (gossip %s):\n%s", i, s.Gossip, s.Tail(150))
			}
		}
	})
	return c
}

// ActiveSidecar waits until exactly one sidecar is active and returns it.
func ActiveSidecar(t *testing.T, c *lab.Cluster) *lab.Sidecar {
	t.Helper()
	var s *lab.Sidecar
	wait.NoError(t, func() (err error) { s, err = c.Active(); return err })
	return s
}

// RunningExcept returns the running sidecars other than except, which may be nil.
func RunningExcept(c *lab.Cluster, except *lab.Sidecar) (all []*lab.Sidecar) {
	for _, s := range c.Sidecars {
		if s != except && s.Process != nil && s.Alive() {
			all = append(all, s)
		}
	}
	return all
}

// BounceActive kills the active sidecar and restarts it after the failover. Without the restart, Java clients retry
// its broker addresses for minutes before they try another sidecar.
func BounceActive(t *testing.T, c *lab.Cluster) {
	t.Helper()
	s := ActiveSidecar(t, c)
	s.Kill()
	ActiveSidecar(t, c)
	Check(t, s.Up())
}

// StartClusterWithClientHosts starts three voters, two standbys and two sidecars with --role client, which it also
// returns as hosts. A host can never become active, so a test that stops the active sidecar never stops a host.
func StartClusterWithClientHosts(t *testing.T, k *lab.Kafka) (c *lab.Cluster, hosts []*lab.Sidecar) {
	t.Helper()
	c = StartCluster(t, k, 5, 3, LongSessionFlags...)
	for range 2 {
		s := &lab.Sidecar{Upstream: k.Addrs(), Join: c.Sidecars[0].Join,
			Args: []string{"--cluster", c.Name, "--role", "client"}}
		c.Sidecars, hosts = append(c.Sidecars, s), append(hosts, s)
		Check(t, s.Up())
		wait.NoError(t, func() error { // a sidecar is ready before it has reached the upstream
			_, err := FetchMetadata(s.Addr(), "")
			return err
		})
	}
	Check(t, c.WaitSettled(3))
	return c, hosts
}

// NonVoters returns the running sidecars that are not voters. There must be at least two.
func NonVoters(t *testing.T, c *lab.Cluster) (all []*lab.Sidecar) {
	t.Helper()
	for _, s := range RunningExcept(c, nil) {
		m, err := s.Members()
		Check(t, err)
		if !slices.ContainsFunc(m.Members, func(o lab.Member) bool { return o.Self && o.Role == "voter" }) {
			all = append(all, s)
		}
	}
	if len(all) < 2 {
		t.Fatalf("only %d sidecars are non-voters, want at least 2", len(all))
	}
	return all
}

// BootstrapAddrs returns the comma-separated addresses of all sidecars.
func BootstrapAddrs(c *lab.Cluster) string {
	var all []string
	for _, s := range c.Sidecars {
		all = append(all, s.Addr())
	}
	return strings.Join(all, ",")
}
