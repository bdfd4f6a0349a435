package main

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"

	"github.com/offset-sidecar/offset-sidecar/internal/cmdtest"
	"github.com/offset-sidecar/offset-sidecar/internal/devkafka"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestCommandsEscapeControlCharactersInNames(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const evil = "\x1b[2J\a\r\nFORGED\t\x7f\u009b\u202e"
		const active, idle, direct = "active" + evil, "idle" + evil, "direct" + evil
		kafka := cmdtest.Kafka(t, "", devkafka.DataLimit).Addrs()
		_, s := run(t, t.TempDir(), kafka, "--zone", "a", "--max-drain", "100ms")
		cmdtest.Produce(t, s.Addr(), "t", 0, 3)
		for group, addr := range map[string]string{active: s.Addr(), direct: kafka[0]} {
			client := cmdtest.Client(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics("t"), kgo.ClientID("client"+evil))
			if err := client.PollRecords(t.Context(), 1).Err(); err != nil {
				t.Fatal(err)
			}
			if err := client.CommitUncommittedOffsets(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		offsets := kadm.Offsets{"t": {0: {Topic: "t", At: 1, LeaderEpoch: -1, Metadata: evil}}}
		if err := kadm.NewClient(cmdtest.Client(t, s.Addr())).CommitAllOffsets(t.Context(), idle, offsets); err != nil {
			t.Fatal(err)
		}
		rows, _ := json.Marshal([]map[string]any{
			{"group": "new" + evil, "topic": "t", "partition": 0, "offset": 1},
			{"group": idle, "topic": "topic" + evil, "partition": 0, "offset": 1},
		})
		env := []string{"OFFSET_SIDECAR_ADMIN=" + s.Status().Admin, "OFFSET_SIDECAR_LISTEN=" + s.Addr()}
		commands := [][]string{
			{"status"}, {"doctor"}, {"doctor", "-o", "json"}, {"groups", "list"}, {"groups", "list", "-o", "json"},
			{"groups", "export", "--format", "json"}, {"groups", "import", cmdtest.File(t, "rows.json", string(rows))},
			{"adopt", "--check", direct}, {"adopt", direct},
		}
		for _, group := range []string{active, idle, "idlE" + evil} {
			for _, command := range []string{
				"groups describe", "groups describe -o json", "groups explain", "groups history", "groups delete",
				"groups seek --topic t --to earliest", "groups undo --to 1s", "adopt --check", "adopt", "handover", "trace",
			} {
				commands = append(commands, append(strings.Fields(command), group))
			}
		}
		for _, args := range commands {
			_, stdout, stderr := call(t, env, args...)
			// Any other mention of --help is a usage error, after which the command would have printed no name.
			text := strings.Replace(stdout+stderr, "see 'offset-sidecar groups import --help' or", "", 1)
			if strings.Contains(text, "\nFORGED") || strings.Contains(text, "--help") ||
				strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) }) {
				t.Errorf("%q prints %q", args, text)
			}
		}
		if _, list, _ := call(t, env, "groups", "list"); !strings.Contains(list, `idle\x1b[2J\a\r\nFORGED\t\x7f\u009b\u202e`) {
			t.Errorf("the escaped name is missing from %q", list)
		}
		if _, csv, _ := call(t, env, "groups", "export"); !strings.Contains(csv, idle) {
			t.Errorf("export must not escape names: %q", csv)
		}
	})
}
