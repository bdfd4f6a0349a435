package gossip

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/internal/syncbuf"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// This rotates keys without restarts. At one point the key file is temporarily missing.
func TestGossipKeysRotateWithoutRestart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		old, next := []byte("0123456789abcdef"), []byte("fedcba9876543210")
		var file atomic.Pointer[[][]byte] // nil while the file is missing
		file.Store(&[][]byte{old})
		var log syncbuf.Buffer
		logged := func(text string) int { return strings.Count(log.String(), text) }
		secured := func(keys [][]byte, join ...string) Config {
			c := testConfig(join...)
			c.Keyring = keys
			return c
		}
		startReloading := func(node string, join ...string) *Pool {
			c := secured(*file.Load(), join...)
			c.ReadKeyring = func() ([][]byte, error) {
				if keys := file.Load(); keys != nil {
					return *keys, nil
				}
				return nil, errors.New("no such file")
			}
			c.Logger = slog.New(slog.NewTextHandler(&log, nil))
			return start(t, c, node)
		}
		t.Cleanup(func() {
			if t.Failed() {
				t.Log(log.String())
			}
		})
		a := startReloading("a")
		b := startReloading("b", a.Addr())
		awaitAlive(t, "a b", a, b)
		for i, keys := range [][][]byte{{old, next}, {next, old}, nil, {next}} {
			if keys == nil {
				file.Store(nil)
				wait.For(t, "warning from both", func() bool { return logged("cannot reload the gossip keys") == 2 })
				continue
			}
			file.Store(&keys)
			wait.For(t, "reload by both", func() bool { return logged("gossip keys reloaded") == 2*min(i+1, 3) })
		}
		awaitAlive(t, "a b c", a, b, start(t, secured([][]byte{next}, a.Addr()), "c"))
		outsider := start(t, secured([][]byte{old}, a.Addr()), "d")
		wait.For(t, "rejection of the old key", func() bool { return outsider.JoinError() != "" })
		if n := logged("cannot reload the gossip keys"); n != 2 || slices.ContainsFunc(a.Members(), func(m Member) bool { return m.ID == "d" }) {
			t.Errorf("%d warnings, members %v", n, a.Members())
		}
	})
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
