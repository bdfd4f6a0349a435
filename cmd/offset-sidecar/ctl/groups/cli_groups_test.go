package groups_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// startUnmirrored starts a broker with one topic, and a sidecar that ignores the upstream offsets.
func startUnmirrored(t *testing.T) (upstream, sidecar string) {
	t.Helper()
	kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
	cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
	_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
	return kafka.Addrs()[0], s.Addr()
}

func TestOffsetsExportAndImport(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, upstream, "t", 5, "orders-1", "orders-2", "other", "__offset_sidecar.orders") // the last is the sidecars' internal group
		file := filepath.Join(t.TempDir(), "offsets.csv")
		code, out, stderr := call(t, nil, "groups", "export", "--group", "orders-*", "--output", file, "--bootstrap", upstream)
		if code != 0 || !strings.Contains(out, "4 offsets of 2 groups") {
			t.Fatalf("%d %s%s", code, out, stderr)
		}
		const want = "orders-1,t,0,5\norders-1,t,1,5\norders-2,t,0,5\norders-2,t,1,5\n"
		if content, err := os.ReadFile(file); err != nil || string(content) != want {
			t.Errorf("%v %s", err, content)
		}

		env := []string{"OFFSET_SIDECAR_LISTEN=" + sidecar} // makes --bootstrap optional
		exported := func() string {
			t.Helper()
			code, out, stderr := call(t, env, "groups", "export")
			if code != 0 {
				t.Fatalf("%d %s", code, stderr)
			}
			return out
		}
		code, out, stderr = call(t, env, "groups", "import", file)
		if code != 0 || !strings.Contains(out, "4 offsets to change") || !strings.Contains(out, "add --execute to apply") || exported() != "" {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		setStdin(t, file)
		code, out, stderr = call(t, env, "groups", "import", "-")
		if code != 0 || !strings.Contains(out, "4 offsets to change") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, env, "groups", "import", file, "--group", "orders-1", "--execute") // flags may follow the file
		if code != 0 || !strings.Contains(out, "2 offsets changed and verified, 0 already correct") || exported() != "orders-1,t,0,5\norders-1,t,1,5\n" {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, env, "groups", "import", "--from", upstream, "--execute")
		if code != 0 || !strings.Contains(out, "6 offsets changed") || exported() != want+"other,t,0,5\nother,t,1,5\n" { // two have metadata now
			t.Errorf("%d %s%s", code, out, stderr)
		}
		code, out, stderr = call(t, env, "groups", "import", "--from", upstream, "--execute")
		if code != 0 || !strings.Contains(out, "0 offsets to change, 6 already correct. Nothing was changed.") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
	})
}

// setStdin replaces stdin with a file until the test ends.
func setStdin(t *testing.T, path string) {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	before := os.Stdin
	os.Stdin = file
	t.Cleanup(func() {
		os.Stdin = before
		file.Close()
	})
}

// Offsets in a deleted topic are skipped. The rest are copied, and the exit code reports partial success.
func TestOffsetsOfDeletedTopicAreSkipped(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		cmdtest.FillTopic(t, upstream, "gone")
		cmdtest.Commit(t, sidecar, "t", 5, "g")
		cmdtest.Commit(t, sidecar, "gone", 5, "g", "lost")
		if _, err := kadm.NewClient(cmdtest.Client(t, upstream)).DeleteTopics(context.Background(), "gone"); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			args string
			code int
		}{{"clone g other", exit.Partial}, {"clone g other --execute", exit.Partial}, {"clone lost other --execute", exit.Failed}} {
			code, out, stderr := call(t, nil, append(append([]string{"groups"}, strings.Fields(c.args)...), "--bootstrap", sidecar)...)
			if code != c.code || !strings.Contains(stderr, "other in gone-0, gone-1: no such partition") {
				t.Errorf("%s: %d %s%s", c.args, code, out, stderr)
			}
		}
		for args, want := range map[string]string{"export --group g": "g,t,0,5\ng,t,1,5\n",
			"import --group g --from " + sidecar + " --execute": "2 offsets changed"} {
			at := map[bool]string{true: upstream, false: sidecar}[strings.HasPrefix(args, "import")]
			code, out, stderr := call(t, nil, append(append([]string{"groups"}, strings.Fields(args)...), "--bootstrap", at)...)
			if code != exit.Partial || !strings.Contains(out, want) ||
				!strings.Contains(stderr, "skipped:\n  gone-0, gone-1: no such partition at --bootstrap "+at+"\n") {
				t.Errorf("%s: %d %s%s", args, code, out, stderr)
			}
		}
		for _, args := range []string{"export --group lost --bootstrap " + sidecar,
			"import --group lost --from " + sidecar + " --bootstrap " + upstream} {
			if code, out, stderr := call(t, nil, append([]string{"groups"}, strings.Fields(args)...)...); code != exit.Failed ||
				!strings.Contains(stderr, "nothing was done:\n  gone-0, gone-1: ") {
				t.Errorf("%s: %d %s%s", args, code, out, stderr)
			}
		}
	})
}

func TestImportSkipsInvalidPositions(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, sidecar, "t", 5, "idle")
		consumer := cmdtest.Client(t, sidecar, kgo.ConsumerGroup("busy"), kgo.ConsumeTopics("t"), kgo.ClientID("worker-7"),
			kgo.FetchMaxWait(50*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
		if err := consumer.PollFetches(context.Background()).Err(); err != nil {
			t.Fatal(err)
		}
		for _, c := range []struct {
			text  string
			code  int
			want  []string
			after string // the offsets of group idle afterwards
		}{
			{"idle,t,0,7\nidle,t,1,11\n", exit.Failed,
				[]string{"idle in t-0 (", ":1), t-1 (", ":2): offset 11 of group idle (",
					":2) is past the end of t-1 (log end offset 10); the offsets may come from another cluster"},
				"idle,t,0,5\nidle,t,1,5\n"},
			{"idle,t,0,99\nnew,t,0,1\n", exit.Failed,
				[]string{"new in t-0 (", ":2): offset 99 of group idle (",
					":1) is past the end of t-0 (log end offset 10)"}, "idle,t,0,5\nidle,t,1,5\n"},
			{"idle,t,0,7\nbusy,t,0,7\n", exit.Partial, []string{"busy: the group has 1 member, worker-7 at 127.0.0.1"}, "idle,t,0,7\nidle,t,1,5\n"},
			{"Idle,t,7,1\nIdle,t,1,2\n", exit.Partial, []string{"new group Idle differs from existing group idle"}, "idle,t,0,7\nidle,t,1,5\n"},
			{"idle,t,0,6\nidle,t,9,7\nidle,nowhere,0,7\n", exit.Partial,
				[]string{"idle in t-9 (", ":2), nowhere-0 (", ":3): no such partition"}, "idle,t,0,6\nidle,t,1,5\n"},
		} {
			code, _, stderr := call(t, nil, "groups", "import", cmdtest.File(t, "o.csv", c.text), "--bootstrap", sidecar, "--execute")
			for _, w := range c.want {
				if code != c.code || !strings.Contains(stderr, w) {
					t.Errorf("%d no %q in %s", code, w, stderr)
				}
			}
			if _, out, _ := call(t, nil, "groups", "export", "--bootstrap", sidecar, "--group", "idle"); out != c.after {
				t.Errorf("%q: %s", c.text, out)
			}
		}
		if _, err := kadm.NewClient(cmdtest.Client(t, upstream)).CreateTopic(t.Context(), 1, 1, nil, "payments"); err != nil {
			t.Fatal(err)
		}
		if _, _, stderr := call(t, nil, "groups", "import", cmdtest.File(t, "o.csv", "idle,paymets,0,1\n"), "--bootstrap", sidecar); !strings.Contains(stderr, "did you mean payments?") {
			t.Errorf("a mistyped topic: %s", stderr)
		}
		for _, command := range [][]string{{"delete", "busy"}, {"clone", "idle", "busy"}, {"seek", "busy", "--topic", "t", "--to", "3"}} {
			code, _, stderr := call(t, nil, append(append([]string{"groups"}, command...), "--bootstrap", sidecar, "--execute")...)
			if code != exit.Failed || !strings.Contains(stderr, "has 1 member, worker-7") || !strings.Contains(stderr, "stop its consumers first") {
				t.Errorf("%v: %d %s", command, code, stderr)
			}
		}
		code, out, stderr := call(t, nil, "groups", "seek", "busy", "--topic", "t:0", "--to", "3", "--bootstrap", sidecar)
		if code != exit.Failed || !strings.Contains(strings.Join(strings.Fields(out), " "), "FROM TO busy t 0 ") ||
			!strings.Contains(stderr, "busy: the group has 1 member") {
			t.Errorf("a dry run: %d %s%s", code, out, stderr)
		}
		for want, args := range map[string][]string{
			"--group nobody: --bootstrap":           {"export", "--group", "nobody", "--bootstrap", upstream},
			"csv, json":                             {"export", "--format", "xml", "--bootstrap", upstream},
			"FILE or --from":                        {"import", "--bootstrap", upstream},
			"no such file":                          {"import", "nowhere.csv", "--bootstrap", upstream},
			"unknown flag --exec":                   {"import", "nowhere.csv", "--exec"},
			"cannot reach a Kafka broker at --from": {"import", "--from", "127.0.0.1:1"},
			"--bootstrap: \"x\" is not":             {"export", "--bootstrap", "x"},
			"\"here\": did you mean --group here?":  {"export", "--bootstrap", upstream, "here"},
		} {
			if code, _, stderr := call(t, nil, append([]string{"groups"}, args...)...); code == exit.OK || !strings.Contains(stderr, want) {
				t.Errorf("%v: %d %s", args, code, stderr)
			}
		}
	})
}

// Kafka lets consumers without a group.id commit, as the group "".
func TestEmptyGroupIDIsSupported(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		cmdtest.Commit(t, s.Addr(), "t", 5, "", "second")
		for _, command := range []string{"describe", "explain", "history"} {
			if code, out, stderr := call(t, env, "groups", command, ""); code != 0 || strings.Contains(out, "second") ||
				command != "explain" && !strings.Contains(strings.Join(strings.Fields(out), " "), "t 1 5") {
				t.Errorf("%s: %d %s%s", command, code, out, stderr)
			}
		}
		for _, command := range []string{"adopt", "handover"} {
			code, out, stderr := call(t, env, command, "", "second", "--execute")
			if code != exit.Failed || !strings.Contains(stderr, `group "": the empty group id cannot be migrated because consumers cannot join it`) ||
				!strings.Contains(stderr, "group second: mirroring is disabled for the group") {
				t.Errorf("%s: %d %s%s", command, code, out, stderr)
			}
		}
		cmdtest.Commit(t, kafka.Addrs()[0], "t", 6, "")
		code, out, stderr := call(t, env, "adopt", "--check", "", "--upstream", kafka.Addrs()[0], "--bootstrap", s.Addr())
		if want := `"": no: offsets of the empty group id are not imported automatically; to import the upstream offsets, run 'offset-sidecar groups import --from ` + kafka.Addrs()[0] + " --group '' --bootstrap " + s.Addr() + " --execute'"; code != exit.Failed || !strings.Contains(out, want) {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		file := filepath.Join(t.TempDir(), "offsets.csv")
		if code, _, stderr := call(t, env, "groups", "export", "--output", file); code != 0 {
			t.Fatal(stderr)
		}
		cmdtest.Commit(t, s.Addr(), "t", 7, "")
		if code, out, stderr := call(t, env, "groups", "import", file, "--execute"); code != 0 ||
			!strings.Contains(out, "4 rows in 2 groups") ||
			!strings.Contains(out, "2 offsets changed and verified, 2 already") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		if code, out, _ := call(t, env, "groups", "export"); code != 0 || !strings.HasPrefix(out, "\"\",t,0,5\n\"\",t,1,5\n") {
			t.Errorf("%d %s", code, out)
		}
		for _, c := range []struct {
			args []string
			want string
		}{
			{[]string{"undo", "", "--to", "0s"}, `"" as of `},
			{[]string{"delete", ""}, `Group "" and its 2 offsets would be deleted`},
			{[]string{"delete", "", "--execute"}, `Deleted group ""`},
			{[]string{"delete", ""}, `has no group "".`},
			{[]string{"seek", "", "--topic", "t", "--to", "1"}, `New group: "" `},
		} {
			if _, out, stderr := call(t, env, append([]string{"groups"}, c.args...)...); !strings.Contains(out+stderr, c.want) {
				t.Errorf("%q: no %s in\n%s%s", c.args, c.want, out, stderr)
			}
		}
	})
}

func TestUnmatchedGroupPatternIsReported(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		_, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, sidecar, "t", 5, "orders", "billing")
		file := cmdtest.File(t, "o.csv", "orders,t,0,6\nbilling,t,0,6\n")
		for _, c := range []struct {
			args []string
			code int
			out  string
		}{
			{[]string{"export"}, exit.Partial, "billing,t,0,5\nbilling,t,1,5\n"},
			{[]string{"import", file}, exit.Partial, "1 offset to change"},
			{[]string{"import", file, "--group", "orders"}, exit.Partial, "2 offsets to change"},
		} {
			args := append(append([]string{"groups"}, c.args...), "--group", "ordesr", "--group", "bill*", "--bootstrap", sidecar)
			code, out, stderr := call(t, nil, args...)
			if code != c.code || !strings.Contains(out, c.out) ||
				!strings.Contains(stderr, "skipped:\n  --group ordesr: ") ||
				!strings.Contains(stderr, " has no matching group; did you mean orders?\n") {
				t.Errorf("%v: %d %s%s", c.args, code, out, stderr)
			}
		}
		expectError(t, nil, exit.Failed, "did you mean orders?",
			"groups", "import", file, "--group", "ordesr", "--bootstrap", sidecar)
	})
}

func TestCopiedOffsetsAreRaisedToLogStart(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		upstream, sidecar := startUnmirrored(t)
		cmdtest.Commit(t, upstream, "t", 2, "remote")
		cmdtest.Commit(t, sidecar, "t", 2, "blue")
		start := kadm.Offsets{}
		start.AddOffset("t", 0, 6, -1)
		if _, err := kadm.NewClient(cmdtest.Client(t, upstream)).DeleteRecords(t.Context(), start); err != nil {
			t.Fatal(err)
		}
		env := []string{"OFFSET_SIDECAR_LISTEN=" + sidecar}
		for group, args := range map[string][]string{
			"file":   {"groups", "import", "--execute", cmdtest.File(t, "o.csv", "file,t,0,2\nfile,t,1,2\n")},
			"remote": {"groups", "import", "--execute", "--from", upstream},
			"green":  {"groups", "clone", "--execute", "blue", "green"},
		} {
			expectError(t, env, exit.OK, "t-0: offset 2 is before the start of the log; using 6\n", args...)
			if _, out, _ := call(t, env, "groups", "export", "--group", group); out != group+",t,0,6\n"+group+",t,1,2\n" {
				t.Errorf("%v: got %q", args, out)
			}
		}
		var many strings.Builder
		for i := range 25 {
			fmt.Fprintf(&many, "g%d,t,0,2\n", i)
		}
		_, _, stderr := call(t, env, "groups", "import", cmdtest.File(t, "many.csv", many.String()))
		if strings.Count(stderr, "; using 6\n") != 20 || !strings.Contains(stderr, "5 more offsets") {
			t.Errorf("the notices are not limited:\n%s", stderr)
		}
	})
}
