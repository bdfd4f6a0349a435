//go:build full

package replicate

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A new replica replays the whole raft log while that is short. Later it gets a snapshot.
func TestHistorySurvivesRolloutsBeforeAndAfterLogIsTrimmed(t *testing.T) {
	noFsync := func(_ int, c *Config) { c.Fsync = false }
	f := newFleet(t, 3, noFsync)
	f.awaitRoles(3, 0, 0)

	commits := 0
	for _, age := range []int{snapshotEntries * 3 / 4, trailingEntries + 1000} {
		for ; commits < age; commits++ {
			f.put("offset", fmt.Sprintf("%0100d", commits))
		}

		old := slices.DeleteFunc(slices.Clone(f.all), (*sidecar).ended)
		if age > trailingEntries {
			for _, s := range old {
				awaitTrimmedLog(t, s.n)
			}
		}
		for _, s := range old {
			f.add(t.TempDir(), noFsync)
			f.awaitRoles(3, 1, 0)
			f.awaitViewOfActive(s.n)
			f.stopped(s, true)
			f.awaitRoles(3, 0, 0)
		}

		store := f.active().n.store
		if err := store.Flush(store.State().Index); err != nil {
			t.Fatal(err)
		}
		kept := map[string]bool{}
		err := store.Read(0, 0, func(r StoredRecord) bool {
			kept[string(r.Value)] = true
			return true
		})
		if err != nil || len(kept) != commits {
			t.Fatalf("after a rollout, the history has %d of %d commits: %v", len(kept), commits, err)
		}
	}
}

// awaitTrimmedLog takes the snapshot that raft would take within a few minutes.
func awaitTrimmedLog(t *testing.T, n *Node) {
	t.Helper()
	wait.For(t, "a snapshot to trim the raft log", func() bool {
		_ = n.runningReplica.Load().raft.Snapshot().Error()
		first, _ := n.store.RaftLog().FirstIndex()
		return first > 1
	})
}
