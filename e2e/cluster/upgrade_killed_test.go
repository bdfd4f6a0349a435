//go:build e2e

package cluster

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// A killed 0.5.0 leaves its newest commits only in its journal. The sidecar has no peers and does not mirror, so it
// cannot get them from anywhere else.
func TestUpgradeReplaysJournalOfKilledSidecar(t *testing.T) {
	t.Parallel()
	const group, lastOffset = "killed-before-upgrade", 200
	kafka := rig.SharedKafka(t, lab.Newest)
	topic := rig.CreateTopic(t, kafka, group, 1)
	older := rig.BuildVersion(t, "0.5.0")

	cluster := rig.NewCluster(t, kafka.Addrs(), 1, "--upstream-offsets", "off")
	sidecar := cluster.Sidecars[0]
	sidecar.Command = func(cmd *exec.Cmd) { cmd.Path = older }
	rig.Check(t, cluster.Up(1))
	wait.For(t, "the sidecar has a journal", func() bool {
		format, err := os.ReadFile(filepath.Join(sidecar.Dir, "FORMAT"))
		return err == nil && strings.HasSuffix(string(format), "store 2\n")
	})

	for offset := range int64(lastOffset + 1) {
		rig.CommitEventually(t, sidecar, group, topic, offset)
	}
	sidecar.Kill()

	sidecar.Command = nil
	rig.Check(t, cluster.Up(1))
	rig.CheckOffsetEverywhere(t, cluster, group, topic, lastOffset)

	// The replay deletes the old journal, so its commits must now survive without it.
	sidecar.Kill()
	rig.Check(t, cluster.Up(1))
	rig.CheckOffsetEverywhere(t, cluster, group, topic, lastOffset)
}
