//go:build e2e

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kadm"
)

// kafka-consumer-groups can read the file that 'groups export' writes, so users can leave without the sidecar.
// 'groups import' can read the file that Kafka's tool writes.
func TestExportedOffsetsInteroperateWithKafkasTool(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "off")
	topic := createTopic(t, k, "exported", 2)
	produce(t, k.Addrs(), topic, 0, 40)
	local, upstream := newAdmin(t, s.Addr()), newAdmin(t, k.Addrs())
	groups := []string{"exported-1", "exported, 2"}
	for i, group := range groups {
		offsets := kadm.Offsets{}
		offsets.AddOffset(topic, 0, int64(3+i), -1)
		offsets.AddOffset(topic, 1, int64(7+i), -1)
		check(t, local.CommitAllOffsets(waitContext(t), group, offsets))
	}
	runGroups := func(args ...string) string {
		t.Helper()
		binary, err := lab.Binary()
		check(t, err)
		out, err := lab.Run(nil, binary, append([]string{"groups"}, args...)...)
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return out
	}
	checkOffsets := func(adm *kadm.Client, group string, first, second int64) {
		t.Helper()
		got, err := adm.FetchOffsets(waitContext(t), group)
		check(t, err)
		if got[topic][0].At != first || got[topic][1].At != second {
			t.Errorf("group %s is at %+v, want %d and %d", group, got[topic], first, second)
		}
	}

	file := filepath.Join(tempDir(t, "offsets"), "offsets.csv")
	runGroups("export", "--group", "exported*", "--output", file, "--bootstrap", s.Addr())
	kafkaTool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0],
		"--group", groups[1], "--reset-offsets", "--from-file", file, "--execute")
	checkOffsets(upstream, groups[0], 3, 7)
	checkOffsets(upstream, groups[1], 4, 8)

	// For a single group, Kafka's tool omits the group name from the file.
	plan := kafkaTool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0],
		"--reset-offsets", "--shift-by", "2", "--all-topics", "--export", "--dry-run")
	check(t, os.WriteFile(file, []byte(plan), 0o600))
	if out := runGroups("import", file, "--group", groups[0], "--bootstrap", s.Addr(), "--execute"); !strings.Contains(out, "2 offsets changed and verified") {
		t.Errorf("unexpected output of groups import:\n%s", out)
	}
	checkOffsets(local, groups[0], 5, 9)
}

// Sidecars without volumes have stopped along with their consumers. A backup is imported into the upstream cluster,
// and the next sidecars start from it (docs/guides/backup-and-recovery.md#restoring-offsets).
func TestNewSidecarsResumeFromImportedBackup(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	name := createTopic(t, k, "backup", 1)
	produce(t, k.Addrs(), name, 0, 40)
	old := startSidecar(t, k, "--cluster", "backup")
	check(t, dialRaw(t, old.Addr()).simpleCommit("backup", name, 30))
	code, err := old.Terminate()
	check(t, err)
	if code != 0 {
		t.Fatalf("the sidecar exited with status %d", code)
	}

	binary, err := lab.Binary()
	check(t, err)
	cmd := exec.CommandContext(waitContext(t), binary, "groups", "import",
		"-", "--bootstrap", k.Addrs(), "--execute")
	cmd.Stdin = strings.NewReader("backup," + name + ",0,12\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	check(t, verifyOffset(t, newAdmin(t, startSidecar(t, k, "--cluster", "backup").Addr()), "backup", name, 12))
}
