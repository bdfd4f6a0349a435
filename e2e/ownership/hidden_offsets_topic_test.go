//go:build e2e

package ownership

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"strconv"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// hideOffsetsTopic starts a proxy in front of a single broker and returns its address. Through the proxy,
// __consumer_offsets does not exist and is never created, as with services that hide it or store offsets elsewhere.
// The proxy swaps the topic's name inside frames for others of the same length.
func hideOffsetsTopic(t *testing.T, k *lab.Kafka) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	rig.Check(t, err)
	t.Cleanup(func() { _ = l.Close() })
	address := func(addr string) []byte { // as encoded in responses
		host, port, err := net.SplitHostPort(addr)
		rig.Check(t, err)
		n, err := strconv.ParseUint(port, 10, 32)
		rig.Check(t, err)
		return binary.BigEndian.AppendUint32([]byte(host), uint32(n))
	}
	upstream := k.Brokers[0].Addr()
	requests := [][2][]byte{{[]byte("__consumer_offsets"), []byte("__consumer_nothing")}}
	responses := [][2][]byte{
		{[]byte("__consumer_offsets"), []byte("__something_hidden")},
		{[]byte("__consumer_nothing"), []byte("__consumer_offsets")},
		{address(upstream), address(l.Addr().String())},
	}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			broker, err := net.Dial("tcp", upstream)
			if err != nil {
				_ = client.Close()
				continue
			}
			go copyFramesReplacing(broker, client, requests)
			go copyFramesReplacing(client, broker, responses)
		}
	}()
	return l.Addr().String()
}

// copyFramesReplacing copies frames and applies the replacements to each, until either side closes.
func copyFramesReplacing(to, from net.Conn, replacements [][2][]byte) {
	defer func() { _, _ = to.Close(), from.Close() }()
	for size := make([]byte, 4); ; {
		if _, err := io.ReadFull(from, size); err != nil {
			return
		}
		frame := make([]byte, binary.BigEndian.Uint32(size))
		if _, err := io.ReadFull(from, frame); err != nil {
			return
		}
		for _, t := range replacements {
			frame = bytes.ReplaceAll(frame, t[0], t[1])
		}
		if _, err := to.Write(append(size[:4:4], frame...)); err != nil {
			return
		}
	}
}

// Offsets are imported and mirrored as usual, by a single sidecar and by a cluster.
func TestImportAndMirrorWorkWhenUpstreamHidesOffsetsTopic(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	addr := hideOffsetsTopic(t, k)
	upstream, name := rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "hidden", 1)
	rig.SeedOffset(t, upstream, name, 7, "hidden-one", "hidden-several")
	checkResumes := func(t *testing.T, s *lab.Sidecar, group string) {
		t.Helper()
		r := rig.DialRaw(t, s.Addr())
		if got, err := r.Committed(group, name); err != nil || got != 7 {
			t.Errorf("got offset %d (%v), want 7", got, err)
		}
		rig.Check(t, r.SimpleCommit(group, name, 8))
		rig.WaitOffset(t, upstream, group, name, 8)
		if warnings := rig.GroupWarnings(s, group); len(warnings) > 0 {
			t.Errorf("unexpected warnings: %q", warnings)
		}
	}
	t.Run("one sidecar", func(t *testing.T) {
		s := rig.NewSidecar(t, addr, rig.FastMirrorFlags...)
		rig.Check(t, s.Up())
		checkResumes(t, s, "hidden-one")
	})
	t.Run("several", func(t *testing.T) {
		c := rig.NewCluster(t, addr, 3, rig.FastMirrorFlags...)
		rig.Check(t, c.Up(3))
		checkResumes(t, rig.RunningExcept(c, nil)[0], "hidden-several")
	})
}
