package settings

import (
	"errors"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/hostnet"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/replicate"
)

func TestDefaultDataDirectory(t *testing.T) {
	env := func(vars map[string]string) func(string) (string, bool) {
		return func(name string) (string, bool) { v, ok := vars[name]; return v, ok }
	}
	image := map[string]string{ContainerVariable: "x", "XDG_STATE_HOME": "/data"}
	for _, c := range []struct {
		vars              map[string]string
		root, hasHostData bool
		want              string
	}{
		{map[string]string{"XDG_STATE_HOME": "/x", "HOME": "/h"}, false, true, "/x/offset-sidecar/c"},
		{map[string]string{"XDG_STATE_HOME": "relative", "HOME": "/h"}, false, false, "/h/.local/state/offset-sidecar/c"},
		{map[string]string{"HOME": "/h"}, false, false, "/h/.local/state/offset-sidecar/c"},
		{map[string]string{"HOME": "/h", "XDG_STATE_HOME": "/x"}, true, false, "/var/lib/offset-sidecar/c"},
		{image, false, false, "/data/offset-sidecar/c"},
		{image, true, false, "/data/offset-sidecar/c"},
		{image, true, true, "/var/lib/offset-sidecar/c"}, // a volume from a version that kept root's data there
	} {
		if got, err := DefaultDataDir("c", env(c.vars), c.root, c.hasHostData); err != nil || got != c.want {
			t.Errorf("%v: %s %v", c.vars, got, err)
		}
	}
	if _, err := DefaultDataDir("c", env(nil), false, false); err == nil || !strings.Contains(err.Error(), "--data-dir") {
		t.Errorf("without a home directory: %v", err)
	}
}

// TestCommitIsMirroredWithinHalfASecond in package mirror relies on this.
func TestMirrorIsTestedWithTheDefaultInterval(t *testing.T) {
	c, err := Load("run", nil)
	if err != nil {
		t.Fatal(err)
	}
	if c.Mirror.Every != coordinatortest.MirrorEvery || !c.Mirror.Promptly {
		t.Errorf("the default is %+v, but the tests use up to %v", c.Mirror, coordinatortest.MirrorEvery)
	}
}

// The flags' defaults match Kafka's, as defined in package group.
func TestGroupDefaultsMatchKafka(t *testing.T) {
	c, err := Load("run", nil)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := c.Coordinator.Group, group.DefaultConfig(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	dev, err := Load("dev", nil)
	if err != nil {
		t.Fatal(err)
	}
	if dev.Coordinator.Group.InitialRebalanceDelay != 0 {
		t.Errorf("dev waits %v for more members", dev.Coordinator.Group.InitialRebalanceDelay)
	}
}

// loadValid returns a valid configuration of a clustered sidecar.
func loadValid(t *testing.T, env map[string]string, values map[string]string) *Config {
	t.Helper()
	values["upstream"], values["cluster"] = "a:1", "c"
	c, err := Load("run", []Source{MapSource(values)})
	if err == nil {
		err = c.ResolvePeers(func(name string) (string, bool) { v, ok := env[name]; return v, ok })
	}
	if err == nil {
		err = c.Validate(true)
	}
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestSidecarsOnOneMachineNeedNoSecret(t *testing.T) {
	c := loadValid(t, nil, map[string]string{"join": "localhost:1,127.0.0.1,[::1]:3,::1", "bootstrap-expect": "3", "gossip": "127.0.0.1:0"})
	if want := []string{"localhost:1", "127.0.0.1:7946", "[::1]:3", "[::1]:7946"}; !slices.Equal(c.Peers.Join, want) {
		t.Errorf("%v", c.Peers.Join)
	}
}

// In Kubernetes, POD_IP and a secret are enough. Without --join, the sidecar stays on loopback.
func TestPodIPIsBoundAndAdvertised(t *testing.T) {
	env := map[string]string{"POD_IP": "192.0.2.7", "NODE_NAME": "node-1", "POD_NAME": "orders-0"}
	c := loadValid(t, env, map[string]string{"join": "192.0.2.1", "join-token": "s"})
	if p := c.Peers; p.Gossip != "192.0.2.7:7946" || p.Peer != "192.0.2.7:7947" || p.Machine != "node-1" {
		t.Errorf("%+v", p)
	}
	c = loadValid(t, env, map[string]string{"join": "192.0.2.1", "join-token": "s", "gossip": "0.0.0.0:1", "machine": "m"})
	cluster, err := c.ClusterConfig()
	if err != nil || cluster.Gossip != "0.0.0.0:1" || cluster.Advertise != "192.0.2.7" || cluster.Machine != "m" || cluster.Name != "c" ||
		cluster.Pod != "orders-0" {
		t.Errorf("%+v %v", cluster, err)
	}
	if c = loadValid(t, env, map[string]string{}); c.Peers.Gossip != defaultGossip {
		t.Errorf("without --join, --gossip = %s, want the default", c.Peers.Gossip)
	}
}

// A sidecar without a writable directory becomes a client, unless it may have to bootstrap the cluster or has an
// explicit --data-dir. Then it reports the error.
func TestWithoutADiskASidecarIsAClient(t *testing.T) {
	noDirectory := cmdtest.File(t, "file", "") + "/below"
	for _, c := range []struct {
		values map[string]string
		dir    string
		client bool
	}{
		{map[string]string{"join": "127.0.0.1"}, noDirectory, true},
		{map[string]string{"join": "127.0.0.1"}, t.TempDir(), false},
		{map[string]string{"join": "127.0.0.1", "bootstrap-expect": "3"}, noDirectory, false},
		{map[string]string{"join": "127.0.0.1", "role": "anchor"}, noDirectory, false},
		{map[string]string{"join": "127.0.0.1", "data-dir": noDirectory}, noDirectory, false},
		{map[string]string{}, noDirectory, false},
	} {
		config := loadValid(t, nil, c.values)
		config.DataDir = c.dir
		var log strings.Builder
		config.FallBackToClientRole(slog.New(slog.NewTextHandler(&log, nil)))
		if got := config.Peers.Role == replicate.RoleClient; got != c.client || got != (config.DataDir == "") ||
			got != strings.Contains(log.String(), "--role client") {
			t.Errorf("%v in %s: client %v, data in %q, %s", c.values, c.dir, got, config.DataDir, log.String())
		}
	}
}

func TestSecretsAreReadAndNotShown(t *testing.T) {
	token, keys := cmdtest.File(t, "token", " very secret\n"), cmdtest.File(t, "keys",
		"AAAAAAAAAAAAAAAAAAAAAA==\n\nAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n")
	c := loadValid(t, nil, map[string]string{"gossip": "0.0.0.0:1", "peer": "0.0.0.0:2", "advertise": "192.0.2.9",
		"join-token-file": token, "gossip-key-file": keys})
	cluster, err := c.ClusterConfig()
	if err != nil || cluster.Security.Token != "very secret" || len(cluster.Security.Keyring) != 2 || len(cluster.Security.Keyring[1]) != 32 {
		t.Errorf("%+v %v", cluster, err)
	}
	c = loadValid(t, nil, map[string]string{"join-token": "hush"})
	var out strings.Builder
	c.Print("run", func(format string, args ...any) { out.WriteString(format); out.WriteString(args[0].(string)) })
	if strings.Contains(out.String(), "hush") || c.RedactedOrigins()["join-token"].Value == "hush" || c.Peers.Token != "hush" {
		t.Errorf("%s %+v", out.String(), c.RedactedOrigins()["join-token"])
	}
}

func TestWildcardGossipAdvertisesSoleAddress(t *testing.T) {
	nets := func(addrs ...string) func() ([]net.Addr, error) {
		return func() (all []net.Addr, err error) {
			for _, a := range addrs {
				all = append(all, &net.IPNet{IP: net.ParseIP(a)})
			}
			return all, nil
		}
	}
	for _, c := range []struct {
		config PeersConfig
		has    func() ([]net.Addr, error)
		want   string
		err    string
	}{
		{PeersConfig{Gossip: "192.0.2.1:1"}, nets("192.0.2.1", "192.0.2.2"), "", ""},
		{PeersConfig{Gossip: "0.0.0.0:1"}, nets("127.0.0.1", "192.0.2.1", "fe80::1", "2001:db8::1"), "192.0.2.1", ""},
		{PeersConfig{Gossip: "0.0.0.0:1"}, nets("127.0.0.1"), "127.0.0.1", ""},
		{PeersConfig{Gossip: "0.0.0.0:1"}, nets("192.0.2.1", "192.0.2.2"), "", "--advertise"},
		{PeersConfig{Gossip: "0.0.0.0:1"}, func() ([]net.Addr, error) { return nil, errors.New("none") }, "", "--gossip"},
		{PeersConfig{Gossip: "0.0.0.0:1", Advertise: "192.0.2.3"}, nets(), "192.0.2.3", ""},
		{PeersConfig{Gossip: "127.0.0.1:1", Advertise: "localhost"}, nets(), "127.0.0.1", ""},
		{PeersConfig{Gossip: "127.0.0.1:1", Advertise: "nowhere.invalid"}, nets(), "", "--advertise nowhere.invalid"},
	} {
		got, err := c.config.advertiseAddr(hostnet.On(interfaces{memnet.New().AddHost(), c.has}))
		if got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%+v: %q %v", c.config, got, err)
		}
	}
}

func TestPatternCoversNarrowerPatterns(t *testing.T) {
	for _, c := range []struct {
		pattern, other string
		want           bool
	}{
		{"*", "a*", true}, {"a*", "a", true}, {"a?", "ab", true}, {"a*c", "a?b*c", true},
		{"a", "a*", false}, {"a?", "a*", false}, {"a?*", "a*", false}, {"a??", "a*", false}, {"a*b", "a*", false},
	} {
		if got := patternCovers(c.pattern, c.other); got != c.want {
			t.Errorf("%q covers %q: %v", c.pattern, c.other, got)
		}
	}
}

func TestBoolAcceptsCommonSpellings(t *testing.T) {
	for v, want := range map[string]bool{"true": true, "yes": true, "On": true, "1": true, "false": false, "0": false} {
		var got bool
		if err := parseBool(&got, v); err != nil || got != want {
			t.Errorf("%s is %v, %v", v, got, err)
		}
	}
}

// interfaces is a host that lists other addresses than its own.
type interfaces struct {
	*memnet.Host
	list func() ([]net.Addr, error)
}

func (i interfaces) InterfaceAddrs() ([]net.Addr, error) { return i.list() }
