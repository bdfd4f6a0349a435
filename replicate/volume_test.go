//go:build full

package replicate

// These tests write enough data to slow down the clusters of other tests.

import (
	"crypto/rand"
	"fmt"
	"maps"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// The raft log is compacted by size as well as by entry count, and a restart does not need the removed entries.
func TestRaftLogIsCompactedBySize(t *testing.T) {
	dir := t.TempDir()
	c := testConfig(dir)
	c.Fsync = false
	h := openHarness(t, c)
	h.active()
	noise := make([]byte, EntryBytes-100) // incompressible
	_, _ = rand.Read(noise)
	value := string(noise)
	size := func() (first uint64, bytes int64) {
		first, _ = h.n.store.RaftLog().FirstIndex()
		_, bytes = h.n.store.RaftLog().Size()
		return first, bytes
	}
	for i := range 3 * maxLogBytes / EntryBytes {
		h.commit(record(int32(i%50), fmt.Sprint(i%100), value))
	}
	wait.NoError(t, func() error {
		if first, bytes := size(); first == 1 || bytes > maxLogBytes {
			return fmt.Errorf("raft's log holds %d bytes from %d on", bytes, first)
		}
		return nil
	})
	want := h.latest()
	h.close()
	h = openHarness(t, c)
	h.active()
	if got := h.latest(); !maps.Equal(got, want) {
		t.Fatalf("%d keys, want %d", len(got), len(want))
	}
	h.commit(record(0, "more", "1"))
}
