package main

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/sidecar/daemon"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/offset-sidecar/offset-sidecar/sidecar/settings"
	"go.yaml.in/yaml/v3"
)

// Several unclustered sidecars on one machine must work with the default peer ports.
func TestTheSecondSidecarOnDefaultPortsRunsStandalone(t *testing.T) {
	if l, err := net.Listen("tcp", settings.DefaultOf("gossip")); err == nil { // if another process holds the port, the test works too
		defer l.Close()
	}
	i := start(t, nil, "run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0",
		"--http", "127.0.0.1:0", "--admin", "127.0.0.1:0")
	i.Sidecar(t)
	if log := i.Stderr.String(); !strings.Contains(log, "running without peers") || !strings.Contains(log, `"gossip":"off"`) {
		t.Errorf("%s", log)
	}
}

// Gossip uses its port for both TCP and UDP.
func TestGossipPortInUseForUDPNamesFlagAndFix(t *testing.T) {
	addr := occupyUDPOnly(t)
	args := append(ephemeral("run", "--upstream", "127.0.0.1:1", "--data-dir", t.TempDir()), "--gossip", addr)
	code, _, stderr := call(t, nil, args...)
	if code != exit.Failed {
		t.Errorf("exit code %d, want %d", code, exit.Failed)
	}
	for _, want := range []string{
		"--gossip " + addr + ": the port is in use",
		"'ss -uanp sport = :" + settings.PortOf(addr) + "'",
		"choose another port with --gossip",
	} {
		if !strings.Contains(stderr, want) {
			t.Errorf("no %q in: %s", want, stderr)
		}
	}
}

// occupyUDPOnly returns a loopback address that is in use for UDP and free for TCP.
func occupyUDPOnly(t *testing.T) string {
	t.Helper()
	for range 10 {
		tcp, err := net.Listen("tcp", loopback.Private())
		if err != nil {
			t.Fatal(err)
		}
		udp, err := net.ListenPacket("udp", tcp.Addr().String())
		tcp.Close()
		if err == nil {
			t.Cleanup(func() { udp.Close() })
			return udp.LocalAddr().String()
		}
	}
	t.Fatal("found no port that is free for both TCP and UDP")
	return ""
}

func TestJoinedSidecarsFormOneCluster(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		_, first := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "one")
		cmdtest.Produce(t, first.Addr(), "numbers", 0, 1)
		all := []*daemon.Sidecar{first}
		for range 2 {
			_, s := run(t, t.TempDir(), kafka.Addrs(), "--cluster", "one", "--join", first.Status().Gossip, "--max-drain", "100ms")
			all = append(all, s)
		}
		for i, s := range all {
			cmdtest.CommitAndFetch(t, s.Addr(), "readers", "numbers", int64(i+1))
		}
		for i, s := range all {
			wait.NoError(t, func() error {
				if m := s.Members(); !strings.HasPrefix(m.Summary, "3 voters") || !strings.Contains(m.Summary, "active is") {
					return fmt.Errorf("sidecar %d: %+v", i, m)
				}
				return nil
			})
		}
		status := all[1].Status()
		if status.ClusterID == "" || status.ClusterID != all[2].Members().ClusterID || status.ActiveNode == "" ||
			status.Gossip != all[1].Status().Gossip {
			t.Errorf("%+v", status)
		}
	})
}

// The example's command line must be valid in a container with one address.
func TestTheComposeExampleIsValid(t *testing.T) {
	content, err := os.ReadFile("../../examples/docker-compose/compose.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var compose struct {
		Services map[string]struct {
			Image       string
			Command     []string
			Environment map[string]string
		}
	}
	if err := yaml.Unmarshal(content, &compose); err != nil {
		t.Fatal(err)
	}
	found := 0
	for name, service := range compose.Services {
		if service.Image != "offset-sidecar" {
			continue
		}
		found++
		var env []string
		for key, value := range service.Environment {
			env = append(env, key+"="+value)
		}
		if code, _, stderr := call(t, env, append([]string{"config", "print"}, service.Command[1:]...)...); code != 0 || service.Command[0] != "run" {
			t.Errorf("%s: %v: %d %s", name, service.Command, code, stderr)
		}
	}
	if found != 3 {
		t.Errorf("%d sidecars", found)
	}
}
