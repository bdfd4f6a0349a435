//go:build e2e

package seek

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// history is a group and a topic of the same name, which has 100 records.
type history struct {
	*testing.T
	kafka *lab.Kafka
	admin *kadm.Client
	name  string
}

func TestUndoReadsKafkasHistory(t *testing.T) {
	t.Parallel()
	for _, version := range []string{lab.Oldest, lab.Newest} {
		t.Run(version, func(t *testing.T) {
			k := rig.OwnKafkaWith(t, lab.KafkaConfig{Version: version, Props: map[string]string{
				"log.cleaner.backoff.ms": "200", "broker.session.timeout.ms": "60000", "zookeeper.session.timeout.ms": "30000",
			}})
			run := func(name string, test func(history)) {
				t.Run(name, func(t *testing.T) {
					h := history{t, k, rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, name, 1)}
					rig.Produce(t, k.Addrs(), name, 0, 100)
					test(h)
				})
			}
			run("broker", func(h history) { h.testBroker(version == lab.Newest) })
			run("lost-disk", history.testLostDisk)
			run("transactions", func(h history) { h.testTransactions(k.Addrs()) })
			run("sidecar-transactions", func(h history) { h.testTransactions(rig.StartSidecar(h.T, k).Addr()) })
			run("window", history.testWindow)
			run("recreated", history.testRecreatedTopic)
			run("compacted", history.testCompaction)
		})
	}
}

// moment returns a time after all earlier commits and before all later ones, which have millisecond precision.
func moment() string {
	defer time.Sleep(2 * time.Millisecond)
	return time.Now().Format(time.RFC3339Nano)
}

func (h history) commit(offset int64) string {
	rig.SeedOffset(h.T, h.admin, h.name, offset, h.name)
	return moment()
}

// try runs a 'groups' subcommand on the group. It returns the output with single spaces, and any exit status.
func (h history) try(addr, command string) string {
	out, err := rig.TryCLI(h.T, strings.Fields("groups "+command+" --bootstrap "+addr+" "+h.name)...)
	if h.Logf("%s:\n%s", command, out); err != nil {
		out = err.Error()
	}
	return strings.Join(strings.Fields(out), " ")
}

func (h history) expect(addr, command string, wants ...string) string {
	h.Helper()
	out := h.try(addr, command)
	rig.CheckContains(h.T, out, wants...)
	return out
}

func (h history) testBroker(hasTopicIDs bool) {
	broker, tooEarly := h.kafka.Addrs(), moment()
	h.commit(50)
	then := h.commit(20)
	h.commit(90)
	rig.RunCLI(h.T, []string{"groups", "list", "-o", "csv", "--bootstrap", broker}, "broker,Empty,0,1,10,upstream")
	h.expect(broker, "describe", "broker 0 90 100 10")
	h.expect(broker, "peek", "k90")
	h.expect(broker, "history", "broker 0 50", "broker 0 20", "broker 0 90")
	h.expect(broker, "explain", "of commits and members from __consumer_offsets")
	for _, command := range []string{"pause", "resume", "undo --live --to " + then} {
		h.expect(broker, command, "exit status 1", "needs a sidecar")
	}
	h.expect(broker, "undo --to "+tooEarly, "exit status 1", "no earlier commit")
	out := h.expect(broker, "undo --execute --to "+then, "Source: Kafka's history", "broker 0 90 20")
	_, back, _ := strings.Cut(out, "To undo: offset-sidecar ")
	back, _, _ = strings.Cut(back, " --execute")
	rig.RunCLI(h.T, strings.Fields(back+" --execute "+h.name))
	rig.Check(h.T, rig.VerifyOffset(h.T, h.admin, h.name, h.name, 90))

	h.expect(broker, "delete --execute", "Deleted group")
	wait.For(h.T, "the tombstone is written", func() bool { return strings.Contains(h.try(broker, "history"), "0 deleted") })
	h.expect(broker, "describe", "has no group")
	h.expect(broker, "undo --to "+moment(), "exit status 1", "had been deleted at 20")

	// Without topic ids in its commits, Kafka's history looks the same as after the topic's deletion.
	if !hasTopicIDs {
		h.expect(broker, "undo --execute --to "+then, "exit status 1", "may have been recreated", "groups seek --to 20 ")
	} else {
		h.expect(broker, "undo --execute --to "+then, "were deleted at 20", "broker 0 - 20")
	}
}

func (h history) testLostDisk() {
	beforeSidecars := h.commit(10)
	s := rig.StartSidecar(h.T, h.kafka)
	rig.SeedOffset(h.T, rig.NewAdmin(h.T, s.Addr()), h.name, 30, h.name)
	rig.WaitOffset(h.T, h.admin, h.name, h.name, 30)
	then := moment()
	h.expect(s.Addr(), "undo --to "+then, "Source: the sidecars' history", "1 already correct")
	h.expect(s.Addr(), "undo --source kafka --to "+then, "Source: Kafka's history", "1 already correct")
	rig.TerminateCleanly(h.T, s)

	s = rig.StartSidecar(h.T, h.kafka)
	h.expect(s.Addr(), "undo --to "+beforeSidecars, "lost-disk 0 30 10")
	rig.SeedOffset(h.T, rig.NewAdmin(h.T, s.Addr()), h.name, 80, h.name)
	rig.RunCLI(h.T, []string{"groups", "history", h.name, "--since", "1h", "-o", "csv", "--admin", s.AdminAddr()}, ",0,10")
	h.expect(s.Addr(), "undo --source sidecars --to "+then, "exit status 1", "earliest time")
	h.expect(s.Addr(), "undo --execute --to "+then, "Source: Kafka's history", "lost-disk 0 80 30", "To undo: ")
	rig.WaitOffset(h.T, h.admin, h.name, h.name, 30)
}

// begin commits an offset in a new transaction, and returns the function that ends it.
func (h history) begin(addr string, offset int64) (end func(commit bool)) {
	id, ctx := fmt.Sprint(h.name, offset), rig.Context(h.T)
	client := rig.NewClient(h.T, addr, kgo.MaxVersions(kversion.V2_8_0()))
	var producer *kmsg.InitProducerIDResponse
	send := func(req kmsg.Request) {
		wait.NoError(h.T, func() error {
			switch resp, err := client.Request(ctx, req); resp := resp.(type) {
			case *kmsg.InitProducerIDResponse:
				producer = resp
				return cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			case *kmsg.AddOffsetsToTxnResponse:
				return cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			case *kmsg.EndTxnResponse:
				return cmp.Or(err, kerr.ErrorForCode(resp.ErrorCode))
			default:
				if err != nil {
					return err
				}
				return kerr.ErrorForCode(resp.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
			}
		})
	}
	send(&kmsg.InitProducerIDRequest{TransactionalID: &id, TransactionTimeoutMillis: 600_000, ProducerID: -1, ProducerEpoch: -1})
	pid, epoch := producer.ProducerID, producer.ProducerEpoch
	send(&kmsg.AddOffsetsToTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch, Group: h.name})
	send(&kmsg.TxnOffsetCommitRequest{
		TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch, Group: h.name, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{
			{Topic: h.name, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}},
		},
	})
	return func(commit bool) {
		send(&kmsg.EndTxnRequest{TransactionalID: id, ProducerID: pid, ProducerEpoch: epoch, Commit: commit})
		if commit {
			rig.WaitOffset(h.T, h.admin, h.name, h.name, offset)
		}
	}
}

func (h history) testTransactions(addr string) {
	h.commit(5)
	endFirst := h.begin(addr, 7) // it holds back the last stable offset
	h.begin(addr, 10)(true)
	h.begin(addr, 20)(false)
	end := h.begin(addr, 30)
	then := moment()
	end(true)
	h.expect(addr, "undo --to "+then, "Source: Kafka's history", "transactions 0 30 10")
	if out := h.expect(addr, "history", "transactions 0 30"); strings.Contains(out, "transactions 0 20") {
		h.Error("the history has an aborted commit")
	}
	endFirst(false)

	consumer := rig.NewClient(h.T, addr, kgo.ConsumerGroup(h.name), kgo.ConsumeTopics(h.name), kgo.DisableAutoCommit())
	rig.Check(h.T, consumer.PollFetches(rig.Context(h.T)).Err())
	if out := h.expect(addr, "undo --to "+then, "stop its consumers"); strings.Contains(out, "--live") {
		h.Error("--live is recommended, but would be refused")
	}
	consumer.Close()
	h.expect(addr, "undo --execute --wait 2m --to "+then, "1 offset changed")
}

func (h history) testRecreatedTopic() {
	then := h.commit(50)
	rig.RecreateTopic(h.T, h.kafka, h.name)
	rig.Produce(h.T, h.kafka.Addrs(), h.name, 0, 100)
	h.commit(3)
	h.expect(h.kafka.Addrs(), "undo --to "+then, "exit status 1", "been recreated")
}

func (h history) testCompaction() {
	broker, idle := h.kafka.Addrs(), rig.CreateTopic(h.T, h.kafka, "idle", 1)
	rig.Produce(h.T, broker, idle, 0, 100)
	rig.SeedOffset(h.T, h.admin, idle, 15, h.name)
	h.commit(90)
	then := h.commit(10)
	h.compactEagerly()
	wait.For(h.T, "compaction removes the commit", func() bool {
		h.commit(60)
		return !strings.Contains(h.try(broker, "history"), "compacted 0 10")
	})
	rig.SeedOffset(h.T, h.admin, idle, 70, h.name) // the last record is in the active segment, which the cleaner ignores
	h.expect(broker, "range --processed --from "+then, "exit status 1", "compacted-0: no history covers", "--written")
	h.expect(broker, "undo --execute --to "+then, "exit status 3", "idle 0 70 15", "compacted-0; compaction has removed")
	rig.Check(h.T, rig.VerifyOffset(h.T, h.admin, h.name, h.name, 60))
}

func (h history) compactEagerly() {
	configure := func(name, value string) {
		resp, err := h.admin.AlterTopicConfigs(rig.Context(h.T), []kadm.AlterConfig{{Name: name, Value: &value}}, "__consumer_offsets")
		rig.Check(h.T, err)
		rig.Check(h.T, resp[0].Err)
	}
	configure("min.cleanable.dirty.ratio", "0.001")
	configure("segment.ms", "500")
}
