//go:build e2e

package security

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// peerAuthFlags returns the flags for a join token and a gossip key derived from it.
func peerAuthFlags(t *testing.T, token string) []string {
	t.Helper()
	keys := filepath.Join(rig.TempDir(t, "keys"), "gossip")
	rig.Check(t, os.WriteFile(keys, []byte(base64.StdEncoding.EncodeToString([]byte((token + strings.Repeat("-",
		32))[:32]))), 0o600))
	return []string{"--gossip-key-file", keys, "--join-token", token}
}

// sendUnauthenticated writes payload to addr and returns whatever comes back within 300ms.
func sendUnauthenticated(network, addr string, payload []byte) (response []byte, err error) {
	c, err := net.DialTimeout(network, addr, 2*time.Second)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(300 * time.Millisecond))
	if _, err := c.Write(payload); err != nil {
		return nil, nil // closed without a response
	}
	if tcp, ok := c.(*net.TCPConn); ok {
		_ = tcp.CloseWrite()
	}
	response, _ = io.ReadAll(io.LimitReader(c, 1<<16))
	return response, nil
}

// TestAdminPagesDoNotShowTheJoinToken needs a real process, whose command line has the token.
func TestAdminPagesDoNotShowTheJoinToken(t *testing.T) {
	t.Parallel()
	const token = "correct-horse"
	s := rig.NewSidecar(t, "127.0.0.1:1", "--join-token", token, "-join-token="+token)
	rig.Check(t, s.Up())
	for _, page := range []string{"/debug/pprof/cmdline", "/status"} {
		response, err := http.Get("http://" + s.AdminAddr() + page)
		rig.Check(t, err)
		body, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		rig.Check(t, err)
		if !strings.Contains(string(body), "join-token") || strings.Contains(string(body), token) {
			t.Errorf("%s: %q", page, body)
		}
	}
}

// An unauthenticated peer on the gossip or peer port learns nothing and changes nothing. Its connections to the peer
// port are counted in a metric.
func TestUnauthenticatedPeersAreRejected(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, peerAuthFlags(t, "right")...)
	name := rig.CreateTopic(t, k, "unauthenticated", 1)
	all := rig.StartCommitters(t, name, c.Sidecars...)
	leader := rig.ActiveSidecar(t, c)
	before, err := leader.Members()
	rig.Check(t, err)

	noise := make([]byte, 4096)
	for i := range noise {
		noise[i] = byte(rand.Uint32())
	}
	for what, payload := range map[string][]byte{
		"noise": noise, "HTTP": []byte("GET / HTTP/1.1\r\nHost: sidecar\r\n\r\n"), "nothing": {},
		"zeroes":            make([]byte, 64),
		"TLS":               {0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03},
		"a truncated hello": []byte("OSP1\x01\x01\x00"),
		"a hello's magic":   append([]byte("OSP1"), noise...),
	} {
		for _, s := range c.Sidecars {
			if response, err := sendUnauthenticated("tcp", s.Peer, payload); err != nil ||
				strings.Contains(string(response), before.ClusterID) || len(response) > 128 {
				t.Errorf("%s on the peer port: got the response %q (%v)", what, response, err)
			}
			// memberlist responds to garbage with at most one encrypted message.
			if response, err := sendUnauthenticated("tcp", s.Gossip, payload); err != nil ||
				strings.Contains(string(response), before.ClusterID) || strings.Contains(string(response), s.Peer) {
				t.Errorf("%s on the gossip port: got the response %q (%v)", what, response, err)
			}
			if response, err := sendUnauthenticated("udp", s.Gossip, payload); err != nil || len(response) > 0 {
				t.Errorf("%s in a gossip packet: got the response %q (%v)", what, response, err)
			}
		}
	}
	refused, err := leader.Metric("offset_sidecar_peers_refused_total")
	rig.Check(t, err)
	if refused < 5 {
		t.Errorf("%v refused peers were counted, want at least 5", refused)
	}

	checkForeignSidecarsRejected(t, k, c, before, all[0].GroupID, name)
	after, err := leader.Members()
	rig.Check(t, err)
	if fmt.Sprint(voterIDs(after)) != fmt.Sprint(voterIDs(before)) {
		t.Errorf("voters before: %v\nafter: %v", voterIDs(before), voterIDs(after))
	}
	if now := rig.ActiveSidecar(t, c); now != leader {
		t.Error("unauthenticated peers changed the active sidecar")
	}
	rig.CheckCommitters(t, all...)
	rig.CheckAckedCommits(t, c, all...)
}

// checkForeignSidecarsRejected checks that sidecars with a wrong or missing secret, or another cluster name, can
// neither join c nor read its offsets.
func checkForeignSidecarsRejected(t *testing.T, k *lab.Kafka, c *lab.Cluster, before lab.Members, group, topic string) {
	t.Helper()
	rig.RunPhase(t, "foreign sidecars", map[string][]string{
		"another cluster":    append([]string{"--cluster", "another"}, peerAuthFlags(t, "right")...),
		"another gossip key": append([]string{"--cluster", c.Name}, peerAuthFlags(t, "wrong")...),
		"another token":      {"--cluster", c.Name, "--gossip-key-file", keyFile(c), "--join-token", "wrong"},
		"no token":           {"--cluster", c.Name, "--gossip-key-file", keyFile(c)},
		"no secret at all":   {"--cluster", c.Name},
	}, func(t *testing.T, args []string) {
		s := rig.NewSidecar(t, k.Addrs(), args...)
		s.Join = c.Sidecars[0].Gossip
		rig.Check(t, s.Up())
		deadline := time.Now().Add(5 * time.Second) // the sidecar keeps trying to join
		for time.Now().Before(deadline) {
			if offset, err := rig.DialRaw(t, s.Addr()).Committed(group, topic); err == nil && offset >= 0 {
				t.Fatalf("a foreign sidecar returned offset %d", offset)
			}
			m, err := s.Members()
			rig.Check(t, err)
			if m.ClusterID == before.ClusterID {
				t.Fatalf("a foreign sidecar joined the cluster: %s", m.Summary)
			}
		}
	})
}

func keyFile(c *lab.Cluster) string {
	for i, arg := range c.Sidecars[0].Args {
		if arg == "--gossip-key-file" {
			return c.Sidecars[0].Args[i+1]
		}
	}
	return ""
}

// voterIDs returns the ids of the voters that are alive.
func voterIDs(m lab.Members) (all []string) {
	for _, o := range m.Members {
		if o.State == "alive" && o.Role == "voter" {
			all = append(all, o.ID)
		}
	}
	return all
}

// With mutual TLS on the peer port, a certificate from another CA is rejected, and certificates can be rotated
// without a restart.
func TestPeerCertificatesAreVerifiedAndReloaded(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.NewCluster(t, k.Addrs(), 3)
	ca, dir := rig.NewCertAuthority(t), rig.TempDir(t, "certificates")
	for i, s := range c.Sidecars {
		s.Args = append(s.Args, ca.Issue(t, dir, fmt.Sprint("sidecar-", i), "node."+c.Name)...)
	}
	rig.Check(t, c.Up(3))
	name := rig.CreateTopic(t, k, "certificates", 1)
	rig.CommitEventually(t, c.Sidecars[0], "certificates", name, 1)
	rig.CheckOffsetEverywhere(t, c, "certificates", name, 1)

	untrusted := rig.NewSidecar(t, k.Addrs(), append([]string{"--cluster", c.Name},
		rig.NewCertAuthority(t).Issue(t, dir, "untrusted", "node."+c.Name)...)...)
	untrusted.Join = c.Sidecars[0].Gossip
	rig.Check(t, untrusted.Up())
	leader := rig.ActiveSidecar(t, c)
	wait.NoError(t, func() error {
		refused, err := leader.Metric("offset_sidecar_peers_refused_total")
		if err == nil && refused == 0 {
			err = errors.New("no refused peer was counted")
		}
		return err
	})
	if offset, err := rig.DialRaw(t, untrusted.Addr()).Committed("certificates", name); err == nil {
		t.Errorf("a sidecar with an untrusted certificate returned offset %d", offset)
	}
	untrusted.Kill()

	// Rotate to a new CA at runtime: first trust it everywhere, then replace the certificates.
	next := rig.NewCertAuthority(t)
	for i := range c.Sidecars {
		ca.Trust(t, dir, fmt.Sprint("sidecar-", i), next)
	}
	for i := range c.Sidecars {
		next.Issue(t, dir, fmt.Sprint("sidecar-", i), "node."+c.Name)
		next.Trust(t, dir, fmt.Sprint("sidecar-", i), ca)
	}
	rig.ActiveSidecar(t, c).Kill() // forces new peer connections
	rig.CommitEventually(t, rig.RunningExcept(c, nil)[0], "certificates", name, 2)
	rig.CheckOffsetEverywhere(t, c, "certificates", name, 2)
}
