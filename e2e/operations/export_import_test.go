//go:build e2e

package operations

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kadm"
)

// kafka-consumer-groups can read the file that 'groups export' writes, so users can leave without the sidecar.
// 'groups import' can read the file that Kafka's tool writes.
func TestExportedOffsetsInteroperateWithKafkasTool(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "off")
	topic := rig.CreateTopic(t, k, "exported", 2)
	rig.Produce(t, k.Addrs(), topic, 0, 40)
	local, upstream := rig.NewAdmin(t, s.Addr()), rig.NewAdmin(t, k.Addrs())
	groups := []string{"exported-1", "exported, 2"}
	for i, group := range groups {
		offsets := kadm.Offsets{}
		offsets.AddOffset(topic, 0, int64(3+i), -1)
		offsets.AddOffset(topic, 1, int64(7+i), -1)
		rig.Check(t, local.CommitAllOffsets(rig.Context(t), group, offsets))
	}
	runGroups := func(args ...string) string {
		t.Helper()
		binary, err := lab.Binary()
		rig.Check(t, err)
		out, err := lab.Run(nil, binary, append([]string{"groups"}, args...)...)
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return out
	}
	checkOffsets := func(adm *kadm.Client, group string, first, second int64) {
		t.Helper()
		got, err := adm.FetchOffsets(rig.Context(t), group)
		rig.Check(t, err)
		if got[topic][0].At != first || got[topic][1].At != second {
			t.Errorf("group %s is at %+v, want %d and %d", group, got[topic], first, second)
		}
	}

	file := filepath.Join(rig.TempDir(t, "offsets"), "offsets.csv")
	runGroups("export", "--group", "exported*", "--output", file, "--bootstrap", s.Addr())
	rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0],
		"--group", groups[1], "--reset-offsets", "--from-file", file, "--execute")
	checkOffsets(upstream, groups[0], 3, 7)
	checkOffsets(upstream, groups[1], 4, 8)

	// For a single group, Kafka's tool omits the group name from the file.
	plan := rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0],
		"--reset-offsets", "--shift-by", "2", "--all-topics", "--export", "--dry-run")
	rig.Check(t, os.WriteFile(file, []byte(plan), 0o600))
	if out := runGroups("import", file, "--group", groups[0], "--bootstrap", s.Addr(), "--execute"); !strings.Contains(out, "2 offsets changed and verified") {
		t.Errorf("unexpected output of groups import:\n%s", out)
	}
	checkOffsets(local, groups[0], 5, 9)
}

// Sidecars without volumes have stopped along with their consumers. A backup is imported into the upstream cluster,
// and the next sidecars start from it (docs/guides/backup-and-recovery.md#restoring-offsets).
func TestNewSidecarsResumeFromImportedBackup(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "backup", 1)
	rig.Produce(t, k.Addrs(), name, 0, 40)
	old := rig.StartSidecar(t, k, "--cluster", "backup")
	rig.Check(t, rig.DialRaw(t, old.Addr()).SimpleCommit("backup", name, 30))
	code, err := old.Terminate()
	rig.Check(t, err)
	if code != 0 {
		t.Fatalf("the sidecar exited with status %d", code)
	}

	binary, err := lab.Binary()
	rig.Check(t, err)
	cmd := exec.CommandContext(rig.Context(t), binary, "groups", "import",
		"-", "--bootstrap", k.Addrs(), "--execute")
	cmd.Stdin = strings.NewReader("backup," + name + ",0,12\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	rig.Check(t, rig.VerifyOffset(t, rig.NewAdmin(t, rig.StartSidecar(t, k, "--cluster", "backup").Addr()), "backup",
		name, 12))
}
