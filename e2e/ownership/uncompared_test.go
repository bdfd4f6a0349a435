//go:build e2e

package ownership

import (
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
)

// An experiment in off mode reads to 100, and the sidecar then runs in the default mode on the same data directory.
// The real groups are at 40 and at 10, and the log starts at 20.
func TestExperimentDoesNotMoveTheRealGroupForward(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name, upstream := rig.CreateTopic(t, k, "experiment", 1), rig.NewAdmin(t, k.Addrs())
	expired := name + "-expired"
	rig.Produce(t, k.Addrs(), name, 0, 100)
	rig.SeedOffset(t, upstream, name, 40, name)
	rig.SeedOffset(t, upstream, name, 10, expired)
	var start kadm.Offsets
	start.AddOffset(name, 0, 20, -1)
	_, err := upstream.DeleteRecords(rig.Context(t), start)
	rig.Check(t, err)

	s := rig.StartSidecar(t, k, "--cluster", name, "--upstream-offsets", "off")
	local := rig.NewAdmin(t, s.Addr())
	rig.SeedOffset(t, local, name, 100, name, expired)
	local.Close()
	rig.TerminateCleanly(t, s)

	s.Args = []string{"--cluster", name}
	rig.Check(t, s.Up())
	for group, want := range map[string]int64{name: 40, expired: 20} {
		rig.Check(t, rig.VerifyOffset(t, rig.NewAdmin(t, s.Addr()), group, name, want))
		expectResumesAt(t, s.Addr(), name, group, want)
		rig.WaitOffset(t, upstream, group, name, want)
	}
}
