package groups_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/offset-sidecar/offset-sidecar/sidecar/exit"
	"github.com/twmb/franz-go/pkg/kadm"
)

// Each case runs as a dry run and then with --execute, and checks the groups' offsets afterwards.
func TestGroupsUndoSeekCloneAndDelete(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		cmdtest.Commit(t, s.Addr(), "t", 5, "g")
		undoTo := moment()
		cmdtest.Commit(t, s.Addr(), "t", 9, "g")
		exported := func() string {
			t.Helper()
			code, out, stderr := call(t, env, "groups", "export")
			if code != 0 {
				t.Fatal(stderr)
			}
			return strings.ReplaceAll(out, "\n", " ")
		}
		for _, c := range [][2]string{
			{"undo g --to " + undoTo, "g,t,0,5 g,t,1,5 "},
			{"clone g green", "g,t,0,5 g,t,1,5 green,t,0,5 green,t,1,5 "},
			{"delete green", "g,t,0,5 g,t,1,5 "},
			{"seek g --topic t:1 --to -2", "g,t,0,5 g,t,1,3 "},
			{"seek g --topic t:1 --to +4", "g,t,0,5 g,t,1,7 "},
			{"seek g --topic t:0 --to 4", "g,t,0,4 g,t,1,7 "},
			{"seek g --topic t:1 --to latest", "g,t,0,4 g,t,1,10 "},
			{"seek g --topic t:1 --to 1h", "g,t,0,4 g,t,1,0 "},
			{"seek g --topic t:0 --to earliest", "g,t,0,0 g,t,1,0 "},
			{"delete g", ""},
			{"undo g --to " + undoTo, "g,t,0,5 g,t,1,5 "},
			{"seek g --topic t --to 1", "g,t,0,1 g,t,1,1 g,t,2,1 g,t,3,1 "},
		} {
			args, before := append([]string{"groups"}, strings.Fields(c[0])...), exported()
			if code, out, stderr := call(t, env, args...); code != 0 || !strings.Contains(out, "add --execute to apply") || exported() != before {
				t.Errorf("%s: %d %s%s", c[0], code, out, stderr)
			}
			code, out, stderr := call(t, env, append(args, "--execute")...)
			if got := exported(); code != 0 || got != c[1] {
				t.Errorf("%s: %d, now %s\n%s%s", c[0], code, got, out, stderr)
			}
		}
		for args, want := range map[string]string{
			"undo g --to 30x":                  "invalid time",
			"undo g --to 2000-01-01":           "group g has no offsets as of 2000",
			"undo g --to 2000-01-02":           "commits are kept for 30 days at most",
			"undo g --to 1h":                   "The history's earliest time is 20",
			"undo g --to 2h":                   "begins again if they all lose their disks",
			"undo g --to 2000-01-03":           "offset-sidecar groups history --since 2000-01-03T00:00:00",
			"undo g --to 1h --live":            "the group is not mirrored",
			"undo g --to 1h --topic t:0":       "no offsets for --topic t:0 ",
			"undo g --to 1h --source disk":     "--source",
			"undo g":                           "and --to TIME",
			"undo nobody --to 1m":              "no such group",
			"undo g --to 1m --admin :1":        "cannot reach a sidecar at --admin",
			"seek g --topic t --to 11":         "past the end",
			"seek g --topic t --to 1700000000": "as an offset; for a Unix timestamp, use @1700000000",
			"seek g --topic t:9 --to 1":        "partition t-9 does not exist",
			"seek g --topic nowhere --to 1":    "topic nowhere does not exist",
			"seek g --topic t --to anywhere":   "also accepted: earliest, latest",
			"seek nobody --topic t --to -1":    "has no group nobody",
			"clone nobody g":                   "has no group nobody",
			"delete nobody":                    "has no group nobody",

			"seek g --topic t --to +9223372036854775807": "past the end",
		} {
			if code, _, stderr := call(t, env, append([]string{"groups"}, strings.Fields(args)...)...); code == exit.OK ||
				!strings.Contains(stderr, want) || strings.Contains(stderr, "groups seek --to") {
				t.Errorf("%s: %d %s", args, code, stderr)
			}
		}

		// In a recreated topic, the old offsets refer to different records or to none.
		cmdtest.FillTopic(t, kafka.Addrs()[0], "u")
		cmdtest.Commit(t, s.Addr(), "u", 5, "g")
		undoTo = moment()
		cmdtest.Commit(t, s.Addr(), "u", 9, "g")
		admin := kadm.NewClient(cmdtest.Client(t, kafka.Addrs()[0]))
		if _, err := admin.DeleteTopic(t.Context(), "t"); err != nil {
			t.Fatal(err)
		}
		if _, err := admin.CreateTopic(t.Context(), 4, 1, nil, "t"); err != nil {
			t.Fatal(err)
		}
		code, out, stderr := call(t, env, "groups", "undo", "g", "--to", undoTo, "--execute")
		if code != exit.Partial || !strings.Contains(out, "2 offsets changed") ||
			!strings.Contains(stderr, "g in t-0, t-1, t-2, t-3: the topic has been recreated") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
		if _, err := admin.DeleteTopics(t.Context(), "t", "u"); err != nil {
			t.Fatal(err)
		}
		code, out, stderr = call(t, env, "groups", "undo", "g", "--to", undoTo, "--execute")
		if code != exit.Failed || !strings.Contains(stderr, "nothing was done:\n  g in t-0, t-1, t-2, t-3, u-0, u-1: no such partition") {
			t.Errorf("%d %s%s", code, out, stderr)
		}
	})
}

// The commit, the printed time and the deletion are often less than a millisecond apart.
func TestUndoCommandPrintedByDeleteRestoresGroup(t *testing.T) {
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit)
		cmdtest.FillTopic(t, kafka.Addrs()[0], "t")
		_, s := run(t, t.TempDir(), kafka.Addrs(), "--upstream-offsets", "off")
		env := []string{"OFFSET_SIDECAR_LISTEN=" + s.Addr(), "OFFSET_SIDECAR_ADMIN=" + s.Status().Admin}
		for i := range int64(20) {
			cmdtest.Commit(t, s.Addr(), "t", i%10, "g")
			_, out, _ := call(t, env, "groups", "delete", "g", "--execute")
			_, undo, _ := strings.Cut(out, "'offset-sidecar ")
			undo, _, _ = strings.Cut(undo, "'")
			code, _, stderr := call(t, env, strings.Fields(undo)...)
			if _, got, _ := call(t, env, "groups", "export"); got != fmt.Sprintf("g,t,0,%d\ng,t,1,%[1]d\n", i%10) {
				t.Fatalf("%s: exit code %d, offsets %q\n%s", undo, code, got, stderr)
			}
		}
	})
}
