//go:build e2e

package operations

import (
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

// kafka-topics, the console producer and consumer, and kafka-consumer-groups work through the sidecar.
func TestKafkasOwnToolsWork(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	checkKafkaTools(t, rig.StartSidecar(t, k).Addr())
}

// The same tools work against the embedded broker of 'offset-sidecar dev'.
func TestKafkasOwnToolsWorkInDevMode(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	s := rig.NewSidecar(t, "")
	s.Subcommand, s.Args = "dev", nil
	rig.Check(t, s.Up())
	checkKafkaTools(t, s.Addr())
}

func checkKafkaTools(t *testing.T, addr string) {
	t.Helper()
	hasLine := func(out string, words ...string) {
		t.Helper()
		for line := range strings.SplitSeq(out, "\n") {
			found := true
			for _, w := range words {
				found = found && strings.Contains(line, w)
			}
			if found {
				return
			}
		}
		t.Errorf("no line with %q in\n%s", words, out)
	}
	topics := "org.apache.kafka.tools.TopicCommand"
	rig.KafkaTool(t, "", topics, "--bootstrap-server", addr, "--create", "--topic", "tools", "--partitions", "1")
	hasLine(rig.KafkaTool(t, "", topics, "--bootstrap-server", addr, "--list"), "tools")
	hasLine(rig.KafkaTool(t, "", topics, "--bootstrap-server", addr, "--describe", "--topic", "tools"), "Partition: 0")
	rig.KafkaTool(t, "one\ntwo\nthree\n", "org.apache.kafka.tools.ConsoleProducer",
		"--bootstrap-server", addr, "--topic", "tools")
	consume := func(n string) string {
		return rig.KafkaTool(t, "", "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", addr, "--topic", "tools", "--group", "console",
			"--from-beginning", "--max-messages", n, "--timeout-ms", "20000")
	}
	if out := consume("2"); !strings.Contains(out, "one\ntwo\n") {
		t.Errorf("the console consumer printed\n%s", out)
	}
	if out := consume("1"); !strings.Contains(out, "three\n") || strings.Contains(out, "two") {
		t.Errorf("the console consumer did not resume; it printed\n%s", out)
	}
	hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--list", "--state"), "console", "Empty")
	hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--describe", "--group", "console"),
		"console", "tools", "3")
	hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--describe", "--all-groups", "--state"),
		"console", "Empty")
	hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--reset-offsets", "--group", "console",
		"--topic", "tools", "--to-earliest", "--execute"), "console", "tools", "0")
	if out := consume("3"); !strings.Contains(out, "one\ntwo\nthree\n") {
		t.Errorf("after the reset the console consumer printed\n%s", out)
	}
	hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr,
		"--delete-offsets", "--group", "console", "--topic", "tools"), "tools", "Successful")
	if out := rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--list"); strings.Contains(out, "console") {
		hasLine(rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--delete", "--group", "console"),
			"successful")
	}
	if out := rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", addr, "--list"); strings.Contains(out, "console") {
		t.Errorf("a deleted group is still listed:\n%s", out)
	}
}
