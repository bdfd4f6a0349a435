//go:build e2e

package seek

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// The subtests share a broker, because the last one denies its history to everyone.
func TestCommandsBesideKafkasTool(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: lab.Newest, Props: map[string]string{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true",
		"log.cleaner.backoff.ms":         "200",
		"broker.session.timeout.ms":      "60000",
	}})
	run := func(name string, test func(history)) {
		t.Run(name, func(t *testing.T) {
			test(history{t, k, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, name, 1)})
		})
	}
	run("topics", history.testSeveralTopics)
	run("mistake", history.testMistakenReset)
	run("gap", history.testResetBetweenHandoverAndAdoption)
}

// resetWithKafkasTool runs kafka-consumer-groups --reset-offsets at the broker.
func (h history) resetWithKafkasTool(id, flags string) {
	args := "--reset-offsets --execute --bootstrap-server " + h.kafka.Addrs() + " --group " + id + " " + flags
	h.Log(rig.KafkaTool(h.T, "", rig.GroupsTool, strings.Fields(args)...))
}

func (h history) offsetsOf(id string) (text string) {
	offsets, err := h.admin.FetchOffsets(rig.Context(h.T), id)
	rig.Check(h.T, err)
	for _, o := range offsets.Sorted() {
		text += fmt.Sprintf("%s-%d:%d ", o.Topic, o.Partition, o.At)
	}
	return text
}

func (h history) testSeveralTopics() {
	const twin = "twin"
	broker := h.kafka.Addrs()
	for _, topic := range []string{"a", "b", "c"} {
		rig.Produce(h.T, broker, rig.CreateTopic(h.T, h.kafka, topic, 3), 0, 30)
		rig.SeedOffset(h.T, h.admin, topic, 5, h.name, twin)
	}

	var then string
	for _, step := range []struct{ topics, to string }{
		{"--topic a:0,2 --topic b", "earliest"},
		{"--all-topics", "latest"},
	} {
		then = moment()
		h.expect(broker, "seek --execute --to "+step.to+" "+step.topics, "changed and verified")
		h.resetWithKafkasTool(twin, "--to-"+step.to+" "+step.topics)
		if ours, theirs := h.offsetsOf(h.name), h.offsetsOf(twin); ours != theirs {
			h.Errorf("%s: we set %s, and Kafka's tool %s", step.topics, ours, theirs)
		}
	}

	h.expect(broker, "undo --execute --topic b:0,2 --topic c --to "+then, "3 offsets changed")
	rig.CheckContains(h.T, h.offsetsOf(h.name), "a-0:10 a-2:10 b-0:0 b-1:10 b-2:0 c-0:5")
}

func (h history) testMistakenReset() {
	broker := h.kafka.Addrs()
	rig.Produce(h.T, broker, h.name, 0, 41)
	h.commit(30)
	h.commit(31)
	rig.ConsumeRange(h.T, broker, h.name, 31, 41)
	rig.Produce(h.T, broker, h.name, 41, 158)
	h.resetWithKafkasTool(h.name, "--all-topics --to-latest")
	rig.Produce(h.T, broker, h.name, 158, 160)
	rig.ConsumeRange(h.T, broker, h.name, 158, 160)

	out := h.expect(broker, "history", "0 158 +117 moved without members", "replays everything since")
	rows := regexp.MustCompile(`(\S+ \S+) mistake 0 (30|31|41|158) `).FindAllStringSubmatch(out, -1)
	if len(rows) != 4 {
		h.Fatalf("found the rows %q", rows)
	}
	for _, row := range rows {
		printed, offset := strings.Replace(row[1], " ", "T", 1), row[2]
		h.expect(broker, "undo --to "+printed, "mistake 0 160 "+offset+" ")
	}

	preview := regexp.MustCompile(`offset-sidecar groups (undo .*) --bootstrap`).FindStringSubmatch(out)
	if preview == nil {
		h.Fatal("no undo is suggested")
	}
	h.expect(broker, preview[1], "mistake 0 160 41 ", "Nothing was changed")

	var logStart kadm.Offsets
	logStart.AddOffset(h.name, 0, 42, -1)
	_, err := h.admin.DeleteRecords(rig.Context(h.T), logStart)
	rig.Check(h.T, err)
	if out := h.expect(broker, "history", "moved by 117 offsets"); strings.Contains(out, "groups undo") {
		h.Error("an undo is suggested, although the record at the old offset is gone")
	}
}

// resetWhileHandedOver commits 1000, hands the group over, resets it to 100, commits 1100 and adopts it. It returns a
// time just after the reset. binary is the sidecar's.
func (h history) resetWhileHandedOver(s *lab.Sidecar, binary, topic string) string {
	migrate := func(command string) {
		_, err := lab.Run(nil, binary, command, h.name, "--execute", "--bootstrap", s.Addr())
		rig.Check(h.T, err)
	}
	rig.SeedOffset(h.T, rig.NewAdmin(h.T, s.Addr()), topic, 1000, h.name)
	migrate("handover")
	h.resetWithKafkasTool(h.name, "--all-topics --to-offset 100")
	afterReset := moment()

	rig.SeedOffset(h.T, h.admin, topic, 1100, h.name)
	migrate("adopt")
	return afterReset
}

// Version 0.5.0 writes the history of one group, and the current version that of another.
func (h history) testResetBetweenHandoverAndAdoption() {
	broker := h.kafka.Addrs()
	rig.Produce(h.T, broker, h.name, 0, 1100)
	older := history{h.T, h.kafka, h.admin, "older"}

	olderBinary := rig.BuildVersion(h.T, "0.5.0")
	olderSidecar := rig.NewSidecar(h.T, broker, "--cluster", "older")
	olderSidecar.Command = func(cmd *exec.Cmd) { cmd.Path = olderBinary }
	rig.Check(h.T, olderSidecar.Up())
	sidecar := rig.StartSidecar(h.T, h.kafka)

	olderReset := older.resetWhileHandedOver(olderSidecar, olderBinary, h.name)
	rig.TerminateCleanly(h.T, olderSidecar)
	olderSidecar.Command = nil
	rig.Check(h.T, olderSidecar.Up())

	binary, err := lab.Binary()
	rig.Check(h.T, err)
	reset := h.resetWhileHandedOver(sidecar, binary, h.name)
	h.expect(sidecar.Addr(), "undo --to "+reset, "Source: Kafka's history", " 0 1100 100 ")
	older.expect(olderSidecar.Addr(), "undo --to "+olderReset, "Source: Kafka's history", " 0 1100 100 ")

	expectRefusals := func(cause string) {
		h.Helper()
		h.expect(sidecar.Addr(), "undo --execute --to "+reset, "exit status 1", "no history covers", cause)
		older.expect(olderSidecar.Addr(), "undo --execute --to "+olderReset, "exit status 1", "no history covers", cause)
	}

	h.compactEagerly()
	wait.For(h.T, "compaction removes the resets", func() bool {
		for _, id := range []string{h.name, older.name} {
			rig.SeedOffset(h.T, h.admin, h.name, 1, h.neighborOf(id))
		}
		return !strings.Contains(h.try(broker, "history")+older.try(broker, "history"), "gap 0 100 ")
	})
	expectRefusals("compaction")

	denial := kadm.NewACLs().Topics(group.OffsetsTopic).ResourcePatternType(kadm.ACLPatternLiteral).
		Operations(kadm.OpRead).Deny("User:ANONYMOUS").DenyHosts()
	_, err = h.admin.CreateACLs(rig.Context(h.T), denial)
	rig.Check(h.T, err)
	wait.For(h.T, "the ACL applies", func() bool { return strings.Contains(h.try(broker, "history"), "denied") })

	expectRefusals("access is denied")
	h.expect(sidecar.Addr(), "undo --source sidecars --to "+reset, " 0 1100 1000 ", "can skip records")
}

// neighborOf returns another group in the same partition of the offsets topic. Its commits make Kafka roll a segment.
func (h history) neighborOf(id string) string {
	topics, err := h.admin.ListTopicsWithInternal(rig.Context(h.T), group.OffsetsTopic)
	rig.Check(h.T, err)

	partitions := int32(len(topics[group.OffsetsTopic].Partitions))
	for i := 0; ; i++ {
		if name := fmt.Sprint("neighbor-", i); group.PartitionIn(name, partitions) == group.PartitionIn(id, partitions) {
			return name
		}
	}
}
