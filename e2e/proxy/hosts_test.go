//go:build e2e

package proxy

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// onOwnHost runs test in a new process with its own mounts and network, which has only loopback. It needs root.
func onOwnHost(t *testing.T, test func()) {
	const marker = "E2E_OWN_HOST"
	if os.Getenv(marker) == t.Name() {
		shell(t, "ip link set lo up")
		replaceFile(t, "/etc/hosts", "127.0.0.1 localhost\n::1 localhost\n")
		shell(t, "hostname localhost")
		test()
		return
	}

	t.Parallel()
	rig.Paths(t)
	rig.Install(t, "network")
	binary, err := lab.Binary()
	rig.Check(t, err)
	cmd := exec.Command("unshare", "--net", "--mount", "--uts", os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(cmd.Environ(), marker+"="+t.Name(), "E2E_BINARY="+binary)
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	rig.Check(t, err)
}

func shell(t *testing.T, script string) {
	t.Helper()
	_, err := lab.Run(nil, "sh", "-ec", script)
	rig.Check(t, err)
}

// replaceFile mounts a file over path, for onOwnHost.
func replaceFile(t *testing.T, path, content string) {
	t.Helper()
	file := filepath.Join(rig.TempDir(t, "etc"), "file")
	rig.Check(t, os.WriteFile(file, []byte(content), 0o644))
	_, err := lab.Run(nil, "mount", "--bind", file, path)
	rig.Check(t, err)
}

// readRecord waits until a new consumer has read a record. Its group has the client's name.
func readRecord(t *testing.T, client, addr, topic string) {
	t.Helper()
	start := time.Now()
	m := rig.AllClients()[client].Consume(t, addr, topic, client)
	defer m.Kill()
	wait.For(t, client+" has read a record", func() bool { return len(m.Received()) > 0 })
	t.Logf("%s read from %s after %v", client, addr, time.Since(start))
}

func TestHostWithOnlyIPv6(t *testing.T) {
	onOwnHost(t, func() {
		shell(t, "ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up; "+
			"ip addr add fd00::1/64 dev eth0 nodad")
		k := rig.OwnKafkaWith(t, lab.KafkaConfig{Listen: netip.MustParseAddrPort("[fd00::1]:9092")})
		topic := rig.CreateTopic(t, k, "ipv6", 1)
		rig.Produce(t, k.Addrs(), topic, 0, 1)

		// A child process gets an address that librdkafka can use.
		rig.RunCLI(t, []string{"run", "--upstream", k.Addrs(), "--data-dir", rig.TempDir(t, "data"), "--", "sh", "-c",
			`kcat -b "$KAFKA_BOOTSTRAP_SERVERS" -G child -X auto.offset.reset=earliest -c 1 -f 'read %k\n' ` + topic,
		}, "read k0", "localhost:19092")
		rig.RunCLI(t, []string{"doctor", "--upstream", k.Addrs(), "--data-dir", rig.TempDir(t, "data")},
			"set bootstrap.servers to localhost:19092")

		s := rig.StartSidecar(t, k)
		for _, client := range []string{"kcat", "java", "kafkajs", "kafka-python"} {
			readRecord(t, client, strings.Replace(s.Addr(), "127.0.0.1", "localhost", 1), topic)
		}
		rig.RunCLI(t, []string{"groups", "describe", "java", "--bootstrap", s.Addr()}, topic)
	})
}

// startNameServer resolves every name to 127.0.0.1, until the result is set to true.
func startNameServer(t *testing.T, ip string) (isDown *atomic.Bool) {
	t.Helper()
	conn, err := net.ListenPacket("udp", ip+":53")
	rig.Check(t, err)
	t.Cleanup(func() { _ = conn.Close() })

	isDown = new(atomic.Bool)
	respond := func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		response.Authoritative = true
		if q := query.Question[0]; q.Qtype == dns.TypeA {
			header := dns.RR_Header{Name: q.Name, Rrtype: q.Qtype, Class: q.Qclass}
			response.Answer = []dns.RR{&dns.A{Hdr: header, A: net.IPv4(127, 0, 0, 1)}}
		}
		if !isDown.Load() {
			_ = w.WriteMsg(response)
		}
	}
	go func() { _ = dns.ActivateAndServe(nil, conn, dns.HandlerFunc(respond)) }()
	return isDown
}

// Each lookup takes 5 s.
func TestFirstNameServerIsDown(t *testing.T) {
	onOwnHost(t, func() {
		const upstream = "bootstrap.test:9092"
		firstIsDown := startNameServer(t, "127.0.0.2")
		startNameServer(t, "127.0.0.3")
		replaceFile(t, "/etc/resolv.conf", "nameserver 127.0.0.2\nnameserver 127.0.0.3\n")
		k := rig.OwnKafkaWith(t, lab.KafkaConfig{
			Listen: netip.MustParseAddrPort("127.0.0.1:9092"),
			Props:  map[string]string{"advertised.listeners": "PLAINTEXT://broker.test:9092"},
		})
		topic := rig.CreateTopic(t, k, "slow-dns", 1)
		rig.Produce(t, k.Addrs(), topic, 0, 1)
		firstIsDown.Store(true)

		s := rig.NewSidecar(t, upstream)
		rig.Check(t, s.Up())
		readRecord(t, "kcat", s.Addr(), topic)
		readRecord(t, "java", s.Addr(), topic)
		if log := s.Tail(100); strings.Contains(log, "unreachable") || strings.Contains(log, "retrying") {
			t.Error("the log blames the broker")
		}

		rig.RunCLI(t, []string{"groups", "list", "--bootstrap", upstream}, "java")
		rig.RunCLI(t, []string{"doctor", "--upstream", upstream, "--data-dir", rig.TempDir(t, "data")})
	})
}
