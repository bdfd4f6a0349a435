//go:build e2e

package e2e

import (
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"strconv"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// hideOffsetsTopic starts a proxy in front of a single broker and returns its address. Through the proxy,
// __consumer_offsets does not exist and is never created, as with services that hide it or store offsets elsewhere.
// The proxy swaps the topic's name inside frames for others of the same length.
func hideOffsetsTopic(t *testing.T, k *lab.Kafka) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	t.Cleanup(func() { _ = l.Close() })
	address := func(addr string) []byte { // as encoded in responses
		host, port, err := net.SplitHostPort(addr)
		check(t, err)
		n, err := strconv.ParseUint(port, 10, 32)
		check(t, err)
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
	k := sharedKafka(t, lab.Newest)
	addr := hideOffsetsTopic(t, k)
	upstream, name := newAdmin(t, k.Addrs()), createTopic(t, k, "hidden", 1)
	seedOffset(t, upstream, name, 7, "hidden-one", "hidden-several")
	checkResumes := func(t *testing.T, s *lab.Sidecar, group string) {
		t.Helper()
		r := dialRaw(t, s.Addr())
		if got, err := r.committed(group, name); err != nil || got != 7 {
			t.Errorf("got offset %d (%v), want 7", got, err)
		}
		check(t, r.simpleCommit(group, name, 8))
		waitOffset(t, upstream, group, name, 8)
		if warnings := groupWarnings(s, group); len(warnings) > 0 {
			t.Errorf("unexpected warnings: %q", warnings)
		}
	}
	t.Run("one sidecar", func(t *testing.T) {
		s := newSidecar(t, addr, fastMirrorFlags...)
		check(t, s.Up())
		checkResumes(t, s, "hidden-one")
	})
	t.Run("several", func(t *testing.T) {
		c := newCluster(t, addr, 3, fastMirrorFlags...)
		check(t, c.Up(3))
		checkResumes(t, runningExcept(c, nil)[0], "hidden-several")
	})
}
