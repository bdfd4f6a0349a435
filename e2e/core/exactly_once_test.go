//go:build e2e

package core

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// Every client library copies a topic in transactions that include its offsets, first with one member and then with
// two. The first member sees no error while it is alone.
func TestClientsCopyExactlyOnce(t *testing.T) {
	t.Parallel()
	rig.UseDefaults(t)
	const records = 500
	k := rig.SharedKafka(t, lab.Newest)
	addr := k.Addrs()
	if !rig.Direct {
		addr = rig.StartSidecar(t, k).Addr()
	}
	rig.RunPhase(t, "copy", rig.Copiers(), func(t *testing.T, c rig.Client) {
		g := rig.NewCopyGroup(t, k, c, addr, "copy-"+strings.ToLower(filepath.Base(t.Name())))
		adm := rig.NewAdmin(t, addr)
		rig.Produce(t, k.Addrs(), g.From, 0, records)
		first := g.Join(t, "50")
		rig.WaitCopiedCleanly(t, first, records)
		rig.WaitCaughtUp(t, adm, g.GroupID, g.From)

		second := g.Join(t, "50")
		rig.Produce(t, k.Addrs(), g.From, records, records+records/2)
		wait.NoError(t, func() error {
			groups, err := adm.DescribeGroups(rig.Context(t), g.GroupID)
			if err == nil {
				err = groups.Error()
			}
			if d := groups[g.GroupID]; err == nil && (d.State != "Stable" || len(d.Members) != 2) {
				err = fmt.Errorf("the group is %s with %d members", d.State, len(d.Members))
			}
			return err
		})
		rig.Produce(t, k.Addrs(), g.From, records+records/2, 2*records)
		rig.WaitCaughtUp(t, adm, g.GroupID, g.From)
		g.Leave(t)
		rig.CheckExactlyOnce(t, k.Addrs(), g.To, 2*records)
		if rig.CopiedCount(first) == records || rig.CopiedCount(second) == 0 {
			t.Errorf("the members did not share the work: the first copied %d records, the second %d",
				rig.CopiedCount(first), rig.CopiedCount(second))
		}
	})
}
