package replicate

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// This rotates keys without restarts. At one point the key file is temporarily missing.
func TestGossipKeysRotateWithoutRestart(t *testing.T) {
	old, next := []byte("0123456789abcdef"), []byte("fedcba9876543210")
	var file atomic.Pointer[[][]byte] // nil while the file is missing
	file.Store(&[][]byte{old})
	var log lines
	secured := func(keys [][]byte, join ...string) ClusterConfig {
		c := gossipConfig(join...)
		c.Security.Keyring = keys
		return c
	}
	start := func(node string, join ...string) *gossip {
		c := secured(*file.Load(), join...)
		c.Security.ReadKeyring = func() ([][]byte, error) {
			if keys := file.Load(); keys != nil {
				return *keys, nil
			}
			return nil, errors.New("no such file")
		}
		g, err := openGossipWith(c, node, "127.0.0.1:1"+node, nil, log.logger(), fastGossip, gossipHooks{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = g.close() })
		return g
	}
	await := func(what string, ok func() bool) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(5 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatalf("no %s; the log:\n%s", what, log.buf.String())
			}
		}
	}
	a := start("a")
	b := start("b", a.addr())
	awaitAlive(t, "a b", a, b)
	for i, keys := range [][][]byte{{old, next}, {next, old}, nil, {next}} {
		if keys == nil {
			file.Store(nil)
			await("complaint of both", func() bool { return log.count("previous gossip keys") == 2 })
			continue
		}
		file.Store(&keys)
		await("change at both", func() bool { return log.count("keys have changed") == 2*min(i+1, 3) })
	}
	awaitAlive(t, "a b c", a, b, startGossip(t, secured([][]byte{next}, a.addr()), "c", fastGossip, gossipHooks{}))
	stranger := startGossip(t, secured([][]byte{old}, a.addr()), "d", fastGossip, gossipHooks{})
	await("refusal of the old key", func() bool { return stranger.lastJoinError() != "" })
	if n := log.count("previous gossip keys"); n != 2 || slices.ContainsFunc(a.members(), func(m gossipMember) bool { return m.ID == "d" }) {
		t.Errorf("%d complaints, members %v", n, a.members())
	}
}

func TestKeyOfWrongLengthIsRejected(t *testing.T) {
	if err := validateKeys([][]byte{make([]byte, 16), make([]byte, 24), make([]byte, 32)}); err != nil {
		t.Error(err)
	}
	err := validateKeys([][]byte{make([]byte, 16), make([]byte, 20)})
	if want := "--gossip-key-file: key 2 has 20 bytes"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
