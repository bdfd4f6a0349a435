//go:build e2e

package security

import (
	"bytes"
	"io"
	"net"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// tapHost is the address that tapped sidecars advertise. They listen on the same ports of 127.0.0.1.
const tapHost = "127.0.0.2"

// tap relays and records the traffic between sidecars.
type tap struct {
	mu   sync.Mutex
	seen []byte
}

func (p *tap) Write(b []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.seen = append(p.seen, b...)
	return len(b), nil
}

// take returns the bytes that were recorded since the last call.
func (p *tap) take() (seen []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	seen, p.seen = p.seen, nil
	return seen
}

// relay forwards TCP and UDP from tapHost to addr until the test ends.
func (p *tap) relay(t *testing.T, addr string) {
	t.Helper()
	from := strings.Replace(addr, "127.0.0.1", tapHost, 1)
	listener, err := net.Listen("tcp", from)
	rig.Check(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	packets, err := net.ListenPacket("udp", from)
	rig.Check(t, err)
	t.Cleanup(func() { _ = packets.Close() })
	to, err := net.ResolveUDPAddr("udp", addr)
	rig.Check(t, err)
	go func() {
		for b := make([]byte, 1<<16); ; {
			n, _, err := packets.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = p.Write(b[:n])
			_, _ = packets.WriteTo(b[:n], to) // a ping names the address for its response
		}
	}()
	pipe := func(to, from net.Conn) { _, _ = io.Copy(to, io.TeeReader(from, p)); _ = to.Close() }
	go func() {
		for {
			dialer, err := listener.Accept()
			if err != nil {
				return
			}
			if target, err := net.Dial("tcp", addr); err != nil {
				_ = dialer.Close()
			} else {
				go pipe(target, dialer)
				go pipe(dialer, target)
			}
		}
	}()
}

// With a join token alone, neither offsets nor gossip can be read on the path.
func TestJoinTokenEncryptsPeerTraffic(t *testing.T) {
	t.Parallel()
	const group = "a-readable-group-name"
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewCluster(t, k.Addrs(), 3, "--join-token", "correct-horse", "--advertise", tapHost)
	var peers, gossip tap
	for _, s := range c.Sidecars {
		peers.relay(t, s.Peer)
		gossip.relay(t, s.Gossip)
	}
	rig.Check(t, c.Up(3))

	topic, offset := rig.CreateTopic(t, k, "tapped", 1), int64(0)
	for _, s := range c.Sidecars {
		offset++
		rig.CommitEventually(t, s, group, topic, offset)
	}
	rig.CheckOffsetEverywhere(t, c, group, topic, offset)

	if seen := peers.take(); len(seen) == 0 || bytes.Contains(seen, []byte(group)) {
		t.Errorf("the group's name is readable; recorded %d bytes", len(seen))
	}
	if seen := gossip.take(); len(seen) == 0 || bytes.Contains(seen, []byte("machine-")) {
		t.Errorf("gossip is readable; recorded %d bytes", len(seen))
	}
}

// Sidecars with a join token are upgraded and rolled back one at a time, and neither version rejects the other's
// handshake.
func TestJoinTokenWorksThroughUpgradeAndRollback(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "six restarts")
	k, binary := rig.SharedKafka(t, lab.Newest), rig.BuildVersion(t, rig.VersionLatest)
	released := func(cmd *exec.Cmd) { cmd.Path = binary }
	c := rig.NewCluster(t, k.Addrs(), 3, "--join-token", "correct-horse")
	for _, s := range c.Sidecars {
		s.Command = released
	}
	rig.Check(t, c.Up(3))

	topic, offset := rig.CreateTopic(t, k, "token-upgrade", 1), int64(0)
	processes := []*lab.Process{c.Sidecars[0].Process, c.Sidecars[1].Process, c.Sidecars[2].Process}
	for _, command := range []func(*exec.Cmd){nil, released} {
		for _, s := range c.Sidecars {
			rig.RestartWith(t, c, s, command)
			processes, offset = append(processes, s.Process), offset+1
			rig.CommitEventually(t, s, topic, topic, offset)
			rig.CheckOffsetEverywhere(t, c, topic, topic, offset)
		}
	}
	checkNoHandshakeWarnings(t, processes...)
}

// checkNoHandshakeWarnings fails the test if a sidecar did not understand a peer's handshake. It ignores connections
// that were closed in mid-handshake, as by a sidecar that stops.
func checkNoHandshakeWarnings(t *testing.T, sidecars ...*lab.Process) {
	t.Helper()
	misunderstood := regexp.MustCompile(`"WARN".*(TLS|tls:|join.token|peer protocol|invalid h)`)
	for _, p := range sidecars {
		for _, line := range p.Lines() {
			if misunderstood.MatchString(line) {
				t.Error(line)
			}
		}
	}
}
