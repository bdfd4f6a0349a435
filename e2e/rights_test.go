//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// TestTheDocumentedRightsAreEnough: where Kafka has ACLs, sidecars do without any right if they are told to. With those that
// docs/guides/security.md grants they go on from Kafka's offsets and write them there, begin by its word, and recover by it.
func TestTheDocumentedRightsAreEnough(t *testing.T) {
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: dir(t, "rights"), Heap: "256m", Props: map[string]string{
		"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}})
	check(t, err)
	t.Cleanup(k.Stop)
	there, name := admin(t, k.Addrs()), topic(t, k, "orders", 1)
	seed(t, there, name, 7, "billing")                   // and with it the topic of offsets
	check(t, transact(t, k.Addrs(), "billing", name, 7)) // and that of transactions

	const prefixed = "orders.billing" // the documented ACLs cover this group, but not "billing"
	seed(t, there, name, 7, prefixed)

	// A rule for somebody excludes all others. The broker itself is as anonymous as the sidecars and this test.
	for _, rule := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics(name).Operations(kadm.OpRead).Allow("User:ANONYMOUS").AllowHosts(),
		kadm.NewACLs().Topics("*").Groups("*").TransactionalIDs("*").Operations(kadm.OpAll).Allow("User:somebody").AllowHosts(),
		kadm.NewACLs().Clusters().Operations(kadm.OpClusterAction, kadm.OpAlter, kadm.OpDescribe).Allow("User:ANONYMOUS").AllowHosts(),
	} {
		created, err := there.CreateACLs(within(t, 10*time.Second), rule.ResourcePatternType(kadm.ACLPatternLiteral))
		check(t, err)
		for _, c := range created {
			check(t, c.Err)
		}
	}
	check(t, lab.Eventually(10*time.Second, func() error {
		if err := has(t, there, "billing", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the rules do not hold yet: %w", err)
		}
		return nil
	}))

	without := namedCluster(t, "without", k.Addrs(), 2, 2, "--upstream-offsets", "off")
	check(t, without.Up(1))
	for i, s := range without.Sidecars {
		check(t, dialRaw(t, s.Addr()).simpleCommit("billing", name, int64(i)))
	}
	without.Kill()
	lacks := sidecar(t, k)
	for range 2 {
		if err := transact(t, lacks.Addr(), "billing", name, 9); !errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			t.Errorf("a transaction without the right to it ends with %v", err)
		}
	}
	grant(t, k, "--operation", "Write", "--transactional-id", "billing.copier")
	for range 2 {
		if err := transact(t, lacks.Addr(), "billing", name, 9); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Errorf("offsets of a group without the right to it, in a transaction: %v", err)
		}
	}
	if said := complaints(lacks, "billing"); len(said) != 1 || !strings.Contains(said[0], "READ on the group") {
		t.Errorf("the log says %q", said)
	}
	lacks.Kill()

	page, err := os.ReadFile(filepath.Join(paths(t).Root, "docs/guides/security.md"))
	check(t, err)
	commands := regexp.MustCompile(`(?m)^    kafka-acls\.sh (.*)$`).FindAllStringSubmatch(string(page), -1)
	if len(commands) != 4 {
		t.Fatalf("the page has the commands %q", commands)
	}
	for _, c := range commands {
		tool(t, "", "org.apache.kafka.tools.AclCommand", strings.Fields(strings.NewReplacer("kafka:9092", k.Addrs(), "'", "").Replace(c[1]))...)
	}
	if err := has(t, there, "billing", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Errorf("the documented ACLs cover a group outside their prefix: %v", err)
	}
	with := namedCluster(t, "orders", k.Addrs(), 2, 0, "--bootstrap-arbiter", "upstream", "--auto-recover", "--mirror-every", "100ms")
	check(t, with.Up(1))
	active, err := with.Active()
	check(t, err)
	check(t, has(t, admin(t, active.Addr()), prefixed, name, 7))
	check(t, dialRaw(t, active.Addr()).simpleCommit(prefixed, name, 8))
	soon(t, there, prefixed, name, 8)
	check(t, transact(t, active.Addr(), prefixed, name, 9))
	check(t, has(t, admin(t, active.Addr()), prefixed, name, 9))
	for _, s := range with.Sidecars {
		if said := complaints(s, prefixed); len(said) > 0 {
			t.Errorf("the log says %q", said)
		}
	}
	written(t, there, "__offset_sidecar.orders") // else nobody could say that others were active
	active.Kill()
	check(t, with.Settled(90*time.Second, 1))
}

// grant gives the sidecars a right at the Kafka.
func grant(t *testing.T, k *lab.Kafka, right ...string) {
	t.Helper()
	tool(t, "", "org.apache.kafka.tools.AclCommand", append([]string{"--bootstrap-server", k.Addrs(), "--add", "--allow-principal", "User:ANONYMOUS"}, right...)...)
}

// transact commits an offset in a transaction of its own, as clients of before Kafka 4 do.
func transact(t *testing.T, addr, group, topic string, offset int64) error {
	t.Helper()
	cl, id := franz(t, addr, kgo.MaxVersions(kversion.V2_8_0())), group+".copier"
	ctx := within(t, 20*time.Second)
	begin := kmsg.NewPtrInitProducerIDRequest()
	begin.TransactionalID, begin.TransactionTimeoutMillis = &id, 10_000
	begun, err := begin.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(begun.ErrorCode)
	}
	if err != nil {
		return err
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = id, begun.ProducerID, begun.ProducerEpoch, group
	added, err := add.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(added.ErrorCode)
	}
	if err != nil {
		return err
	}
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, commit.Group, commit.Generation = id, begun.ProducerID, begun.ProducerEpoch, group, -1
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}}}
	committed, err := commit.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		return err
	}
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = id, begun.ProducerID, begun.ProducerEpoch, true
	ended, err := end.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(ended.ErrorCode)
	}
	return err
}
