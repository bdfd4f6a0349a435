//go:build e2e

package operations

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kgo"
)

// One consumer stalls after ten records, one never commits, one has left, and one has read everything up to a
// transaction marker. Each group gets the matching status and reason.
func TestGroupStatusExplainsLag(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes a minute")
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--lag-every", "1s")
	ctx := rig.Context(t)
	consumeTen := func(name string, commit int) *kgo.Client {
		c := rig.NewClient(t, s.Addr(), kgo.ConsumerGroup(name), kgo.ConsumeTopics(name), kgo.ClientID("reader"),
			kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		records := c.PollRecords(ctx, 10).Records()
		for len(records) < 10 && ctx.Err() == nil {
			records = append(records, c.PollRecords(ctx, 10-len(records)).Records()...)
		}
		if commit > 0 {
			rig.Check(t, c.CommitRecords(ctx, records[:commit]...))
		}
		return c
	}
	for _, name := range []string{"stalled", "uncommitted", "unread"} {
		rig.Produce(t, s.Addr(), rig.CreateTopic(t, k, name, 1), 0, 100)
	}
	consumeTen("stalled", 10)
	consumeTen("uncommitted", 0)
	consumeTen("unread", 10).Close()

	txnProducer := rig.NewClient(t, s.Addr(), kgo.TransactionalID("marked"),
		kgo.DefaultProduceTopic(rig.CreateTopic(t, k, "idle", 1)))
	rig.Check(t, txnProducer.BeginTransaction())
	for i := range 10 {
		rig.Check(t, txnProducer.ProduceSync(ctx, kgo.StringRecord(fmt.Sprint(i))).FirstErr())
	}
	rig.Check(t, txnProducer.EndTransaction(ctx, kgo.TryCommit))
	consumeTen("idle", 10)

	binary, err := lab.Binary()
	rig.Check(t, err)
	waitStatus := func(name, reason string) {
		t.Helper()
		wait.NoError(t, func() error {
			var r report.Report
			if name == "uncommitted" { // a consumer at the end has nothing to commit until a record arrives
				rig.Produce(t, s.Addr(), name, 100, 101)
			}
			out, err := lab.Run(nil, binary, "groups", "describe", name,
				"--admin", s.AdminAddr(), "-o", "json")
			if err == nil {
				err = json.Unmarshal([]byte(out), &r)
			}
			if err == nil && (r.Status != name || !strings.Contains(r.StatusWhy, reason) || name == "idle" &&
				(*r.Offsets[0].Lag != 0 || *r.Offsets[0].End != 11)) {
				err = fmt.Errorf("%s is %q: %s\n%s", name, r.Status, r.StatusWhy, out)
			}
			return err
		})
	}
	waitStatus("stalled", "stalled-0 has been stuck at offset 10 for ")
	waitStatus("uncommitted", "but no offset was ever committed")
	waitStatus("unread", "90 unread records in 1 partition, but it has no members")
	waitStatus("idle", "there is nothing left to read")

	_, err = lab.Run(nil, binary, "handover", "unread", "--execute", "--bootstrap", s.Addr())
	rig.Check(t, err)
	wait.NoError(t, func() error {
		out, err := lab.Run(nil, binary, "groups", "list", "--admin", s.AdminAddr(), "-o", "csv")
		if want := "\nunread,Empty,"; err == nil &&
			(!strings.Contains(out, want) || !strings.Contains(out, ",90,upstream,unread")) {
			err = fmt.Errorf("unexpected status of the upstream-owned group:\n%s", out)
		}
		return err
	})
}
