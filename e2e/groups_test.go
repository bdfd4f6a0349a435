//go:build e2e

package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kadm"
)

// TestKafkasToolReadsTheFileOfExportedOffsets, with which one may leave without us; and we read the one that it writes.
func TestKafkasToolReadsTheFileOfExportedOffsets(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	s := sidecar(t, k, "--upstream-offsets", "off")
	topic := topic(t, k, "exported", 2)
	produce(t, k.Addrs(), topic, 0, 40)
	here, there := admin(t, s.Addr()), admin(t, k.Addrs())
	groups := []string{"exported-1", "exported, 2"}
	for i, group := range groups {
		offsets := kadm.Offsets{}
		offsets.AddOffset(topic, 0, int64(3+i), -1)
		offsets.AddOffset(topic, 1, int64(7+i), -1)
		check(t, here.CommitAllOffsets(within(t, 10*time.Second), group, offsets))
	}
	verb := func(args ...string) string {
		t.Helper()
		binary, err := lab.Binary()
		check(t, err)
		out, err := lab.Run(time.Minute, nil, binary, append([]string{"groups"}, args...)...)
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return out
	}
	same := func(adm *kadm.Client, group string, first, second int64) {
		t.Helper()
		got, err := adm.FetchOffsets(within(t, 10*time.Second), group)
		check(t, err)
		if got[topic][0].At != first || got[topic][1].At != second {
			t.Errorf("group %s is at %+v, not at %d and %d", group, got[topic], first, second)
		}
	}

	file := filepath.Join(dir(t, "offsets"), "offsets.csv")
	verb("export", "--group", "exported*", "--output", file, "--bootstrap", s.Addr())
	tool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0], "--group", groups[1], "--reset-offsets", "--from-file", file, "--execute")
	same(there, groups[0], 3, 7)
	same(there, groups[1], 4, 8)

	// Of a single group the tool's file does not have the name.
	plan := tool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--group", groups[0], "--reset-offsets", "--shift-by", "2", "--all-topics", "--export", "--dry-run")
	check(t, os.WriteFile(file, []byte(plan), 0o600))
	if out := verb("import", file, "--group", groups[0], "--bootstrap", s.Addr(), "--execute"); !strings.Contains(out, "2 positions changed and read back") {
		t.Errorf("it printed\n%s", out)
	}
	same(here, groups[0], 5, 9)
}

// TestNewSidecarsGoOnFromABackup: sidecars without volumes are gone with their consumers, a file is read into Kafka, and the
// next ones begin there (docs/guides/backup-and-recovery.md#restoring-offsets).
func TestNewSidecarsGoOnFromABackup(t *testing.T) {
	k := kafka(t, lab.Newest, 1)
	name := topic(t, k, "backup", 1)
	produce(t, k.Addrs(), name, 0, 40)
	old := sidecar(t, k, "--cluster", "backup")
	check(t, dialRaw(t, old.Addr()).simpleCommit("backup", name, 30))
	code, err := old.Terminate(20 * time.Second)
	check(t, err)
	if code != 0 {
		t.Fatalf("it ended with %d", code)
	}

	binary, err := lab.Binary()
	check(t, err)
	cmd := exec.CommandContext(within(t, time.Minute), binary, "groups", "import", "-", "--bootstrap", k.Addrs(), "--execute")
	cmd.Stdin = strings.NewReader("backup," + name + ",0,12\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	check(t, has(t, admin(t, sidecar(t, k, "--cluster", "backup").Addr()), "backup", name, 12))
}
