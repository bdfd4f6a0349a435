package mirror_test

import (
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/coordinatortest"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A transaction is open during the failover. If the claim seemed lost, its offset would count as someone else's.
func TestFailoverKeepsTransactionalMembersOnRedpanda(t *testing.T) {
	withSidecar(t, coordinatortest.Mirroring, func(w *sidecar) {
		w.Upstream.WithLock(func() { w.Upstream.ListsMembersToLeader = true })
		w.ExpectEqual(w.SubmitAndWait(coordinatortest.ConsumerHeartbeat("a", 0), time.Second), "NONE epoch 2 [0 1 2]")
		var txn *kmsg.TxnOffsetCommitRequest
		w.Upstream.WithLock(func() { txn = coordinatortest.TxnCommit(1, w.Upstream.Txns.Begin(1), 5) })
		w.ExpectEqual(w.SubmitAndWait(txn, 5*time.Second), "NONE")
		w.Failover()
		if log := w.LogOutput.String(); strings.Contains(log, "removing the group's members") {
			t.Error(log)
		}
		w.ExpectEqual(w.Upstream.Members(t), "offset-sidecar.shop")
	})
}
