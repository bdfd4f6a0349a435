package router_test

import (
	"slices"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// Otherwise a transactional group could not be undone without Kafka's history.
func TestOwnTransactionsLeaveNoGapInTheHistory(t *testing.T) {
	withFleet(t, coordinatortest.Mirroring, func(f *fleet) {
		f.transactional = true
		f.start("a", false)
		f.expectProgress()
		since := time.Now()
		time.Sleep(20 * time.Second)

		history, err := lag.ReadCommitHistory(f.Log, "g")
		history.Filter(since)
		hasGap := slices.ContainsFunc(history.Commits, func(c group.Commit) bool { return c.Imported })
		if err != nil || len(history.Commits) == 0 || hasGap {
			t.Errorf("got %+v, %v", history.Commits, err)
		}
	})
}
