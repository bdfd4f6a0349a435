package replicate

import (
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/gossip"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// startGossip joins a gossip pool with the configuration that follows from c.
func startGossip(t *testing.T, c ClusterConfig, node string) *gossip.Pool {
	t.Helper()
	c.Name, c.Gossip, c.Net = "test", "127.0.0.1:0", memnet.Net(t)
	g, err := gossip.Open(c.gossipConfig(node, "127.0.0.1:1", slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := g.Close(); err != nil {
			t.Error(err)
		}
	})
	return g
}

func TestClusterConfigIsPublishedAsTags(t *testing.T) {
	g := startGossip(t, ClusterConfig{Zone: "z1", Machine: "m1", Version: "v1", BootstrapExpect: 3}, "a")
	want := map[string]string{"peer": "127.0.0.1:1", "zone": "z1", "machine": "m1", "version": "v1", "expect": "3"}
	if got := g.Members()[0].Tags; !maps.Equal(got, want) {
		t.Errorf("tags are %v, want %v", got, want)
	}
}

func TestJoinTokenEncryptsGossip(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		withToken := func(token string, join ...string) ClusterConfig {
			return ClusterConfig{Join: join, Security: Security{Token: token}}
		}
		a := startGossip(t, withToken("secret"), "a")
		b := startGossip(t, withToken("secret", a.Addr()), "b")
		for _, g := range []*gossip.Pool{a, b} {
			wait.For(t, "two live members", func() bool {
				m := g.Members()
				return len(m) == 2 && m[0].State == gossip.Alive && m[1].State == gossip.Alive
			})
		}
		outsider := startGossip(t, withToken("guess", a.Addr()), "c")
		wait.For(t, "a failed join", func() bool { return outsider.JoinError() != "" })
		if len(outsider.Members()) != 1 {
			t.Error(outsider.Members())
		}
	})
}

// When --auto-recover will heal a split, the operator must not be told to empty the surviving data directory.
func TestSupersededClusterNeedsNoOperatorAction(t *testing.T) {
	const advice = "empty its data directory /data"
	manual, automatic := ClusterConfig{}, ClusterConfig{Superseded: func(string) bool { return false }}
	if a, b := manual.splitHint("/data"), automatic.splitHint("/data"); !strings.Contains(a, advice) || strings.Contains(b, advice) {
		t.Errorf("the hints are %q and, with --auto-recover, %q", a, b)
	}
}

func TestPeerAddressesArePersisted(t *testing.T) {
	s, err := store.Open(store.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	saved := &savedAddresses{local: s.Local(), log: slog.New(slog.DiscardHandler)}
	if got := saved.load(); len(got) != 0 {
		t.Error(got)
	}
	want := []string{"127.0.0.1:1", "[::1]:2"}
	saved.save(want)
	saved.save(want)
	if got := (&savedAddresses{local: s.Local()}).load(); !slices.Equal(got, want) {
		t.Error(got)
	}
}
