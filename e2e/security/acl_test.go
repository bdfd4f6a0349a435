//go:build e2e

package security

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// With --upstream-offsets off, sidecars need no group ACLs. With the ACLs in docs/guides/security.md, they can
// import, mirror, bootstrap through the upstream cluster and recover automatically.
func TestDocumentedACLsAreSufficient(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes two minutes")
	k, err := lab.StartKafka(lab.KafkaConfig{Dir: rig.TempDir(t, "acls"), Heap: "256m", Props: map[string]string{
		"authorizer.class.name":          "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
		"allow.everyone.if.no.acl.found": "true"}})
	rig.Check(t, err)
	t.Cleanup(k.Stop)
	upstream, name := rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, "orders", 1)
	rig.SeedOffset(t, upstream, name, 7, "billing")                     // also creates __consumer_offsets
	rig.Check(t, commitInTransaction(t, k.Addrs(), "billing", name, 7)) // also creates __transaction_state

	const prefixed = "orders.billing" // the documented ACLs cover this group, but not "billing"
	rig.SeedOffset(t, upstream, name, 7, prefixed)

	// An ACL for one user locks out all others. The broker is anonymous, like the sidecars and this test.
	for _, rule := range []*kadm.ACLBuilder{
		kadm.NewACLs().Topics(name).Operations(kadm.OpRead).Allow("User:ANONYMOUS").AllowHosts(),
		kadm.NewACLs().Topics("*").Groups("*").TransactionalIDs("*").Operations(kadm.OpAll).Allow("User:other").AllowHosts(),
		kadm.NewACLs().Clusters().Operations(kadm.OpClusterAction, kadm.OpAlter,
			kadm.OpDescribe).Allow("User:ANONYMOUS").AllowHosts(),
	} {
		created, err := upstream.CreateACLs(rig.Context(t), rule.ResourcePatternType(kadm.ACLPatternLiteral))
		rig.Check(t, err)
		for _, c := range created {
			rig.Check(t, c.Err)
		}
	}
	wait.NoError(t, func() error {
		if err := rig.VerifyOffset(t, upstream, "billing", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACLs are not in effect yet: %w", err)
		}
		return nil
	})

	without := rig.NewNamedCluster(t, "without", k.Addrs(), 2, 2, "--upstream-offsets", "off")
	rig.Check(t, without.Up(1))
	for i, s := range without.Sidecars {
		rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit("billing", name, int64(i)))
	}
	without.Kill()
	unauthorized := rig.StartSidecar(t, k)
	for range 2 {
		if err := commitInTransaction(t, unauthorized.Addr(), "billing", name, 9); !errors.Is(err, kerr.TransactionalIDAuthorizationFailed) {
			t.Errorf("a transaction without an ACL returned %v, want TRANSACTIONAL_ID_AUTHORIZATION_FAILED", err)
		}
	}
	grantACL(t, k, "--operation", "Write", "--transactional-id", "billing.copier")
	wait.NoError(t, func() error {
		if err := commitInTransaction(t, k.Addrs(), "billing", name, 9); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})
	for range 2 {
		if err := commitInTransaction(t, unauthorized.Addr(), "billing", name, 9); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			t.Errorf("a transactional commit without a group ACL returned %v, want GROUP_AUTHORIZATION_FAILED", err)
		}
	}
	_, err = unauthorized.WaitLine(0, func(line string) bool {
		return strings.Contains(line, "to commit in a transaction")
	})
	rig.Check(t, err)
	if warnings := rig.GroupWarnings(unauthorized, "billing"); len(warnings) != 1 ||
		!strings.Contains(warnings[0], "READ on the group") {
		t.Errorf("warnings about the group: %q, want one that names the missing ACL", warnings)
	}
	unauthorized.Kill()

	guide, err := os.ReadFile(filepath.Join(rig.Paths(t).Root, "docs/guides/security.md"))
	rig.Check(t, err)
	commands := regexp.MustCompile(`(?m)^    kafka-acls\.sh (.*)$`).FindAllStringSubmatch(string(guide), -1)
	if len(commands) != 4 {
		t.Fatalf("the security guide has the commands %q, want 4", commands)
	}
	for _, c := range commands {
		rig.KafkaTool(t, "", "org.apache.kafka.tools.AclCommand",
			strings.Fields(strings.NewReplacer("User:orders", "User:ANONYMOUS", "kafka:9092", k.Addrs(), "'",
				"").Replace(c[1]))...)
	}
	if err := rig.VerifyOffset(t, upstream, "billing", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Errorf("the documented ACLs cover a group outside their prefix: %v", err)
	}
	with := rig.NewNamedCluster(t, "orders", k.Addrs(), 2, 0, "--bootstrap-arbiter", "upstream",
		"--auto-recover", "--mirror-every", "100ms")
	rig.Check(t, with.Up(1))
	active, err := with.Active()
	rig.Check(t, err)
	rig.Check(t, rig.VerifyOffset(t, rig.NewAdmin(t, active.Addr()), prefixed, name, 7))
	rig.Check(t, rig.DialRaw(t, active.Addr()).SimpleCommit(prefixed, name, 8))
	rig.WaitOffset(t, upstream, prefixed, name, 8)
	rig.Check(t, commitInTransaction(t, active.Addr(), prefixed, name, 9))
	rig.WaitOffset(t, upstream, prefixed, name, 9) // Kafka writes the transaction's markers after it responds to EndTxn
	rig.Check(t, rig.VerifyOffset(t, rig.NewAdmin(t, active.Addr()), prefixed, name, 9))
	for _, s := range with.Sidecars {
		if warnings := rig.GroupWarnings(s, prefixed); len(warnings) > 0 {
			t.Errorf("unexpected warnings: %q", warnings)
		}
	}
	rig.WaitAnyOffset(t, upstream, "__offset_sidecar.orders") // without it the survivor cannot tell who was active
	active.Kill()
	rig.Check(t, with.WaitSettled(1))
	with.Kill()

	// The prefix covers every namespace. With ACLs on the literal name, the sidecars use that name.
	grantACL(t, k, "--operation", "Read", "--operation", "Write", "--operation", "Create",
		"--topic", "__offset_sidecar.literal")
	grantACL(t, k, "--operation", "Read", "--group", "__offset_sidecar.literal")
	for cluster, group := range map[string]string{"orders": "orders.staging", "literal": "literal"} {
		c := rig.NewNamedCluster(t, cluster, k.Addrs(), 2, 0, "--bootstrap-arbiter", "upstream", "--namespace", "staging")
		rig.Check(t, c.Up(1))
		rig.WaitAnyOffset(t, upstream, "__offset_sidecar."+group)
	}
}

// A topic that may not be described gets the same errors through a sidecar as from Kafka, and keeps its offsets.
func TestHiddenTopicFailsAsOnKafka(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	name, upstream := rig.CreateTopic(t, k, "describe-denied", 1), rig.NewAdmin(t, k.Addrs())
	rig.SeedOffset(t, upstream, name, 7, name)
	rule := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Topics(name).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).
			Deny("User:ANONYMOUS").DenyHosts()
	}
	_, err := upstream.CreateACLs(rig.Context(t), rule())
	rig.Check(t, err)
	denied := func(addr string) error {
		if err := rig.DialRaw(t, addr).SimpleCommit(name, name, 8); !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return fmt.Errorf("a commit through %s returned %v, want TOPIC_AUTHORIZATION_FAILED", addr, err)
		}
		return nil
	}
	wait.NoError(t, func() error {
		topics, err := upstream.ListTopics(rig.Context(t), name)
		if !errors.Is(err, kerr.TopicAuthorizationFailed) && !errors.Is(topics[name].Err, kerr.TopicAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})
	s := rig.StartSidecar(t, k)
	rig.Check(t, denied(k.Addrs()))
	rig.Check(t, denied(s.Addr()))
	_, err = s.WaitLine(0, func(line string) bool { return strings.Contains(line, "ACLs hide partition "+name) })
	rig.Check(t, err)

	_, err = upstream.DeleteACLs(rig.Context(t), rule())
	rig.Check(t, err)
	local := rig.NewAdmin(t, s.Addr())
	wait.NoError(t, func() error { return rig.VerifyOffset(t, local, name, name, 7) }) // after ownership.ImportValidFor
	rig.Check(t, rig.DialRaw(t, s.Addr()).SimpleCommit(name, name, 8))
}

// grantACL adds an upstream ACL for the anonymous user, which the sidecars use.
func grantACL(t *testing.T, k *lab.Kafka, aclArgs ...string) {
	t.Helper()
	rig.KafkaTool(t, "", "org.apache.kafka.tools.AclCommand",
		append([]string{"--bootstrap-server", k.Addrs(), "--add", "--allow-principal", "User:ANONYMOUS"}, aclArgs...)...)
}

// commitInTransaction commits an offset in its own transaction, as clients did before Kafka 4.
func commitInTransaction(t *testing.T, addr, group, topic string, offset int64) error {
	t.Helper()
	cl, id := rig.NewClient(t, addr, kgo.MaxVersions(kversion.V2_8_0())), group+".copier"
	ctx := rig.Context(t)
	initReq := kmsg.NewPtrInitProducerIDRequest()
	initReq.TransactionalID, initReq.TransactionTimeoutMillis = &id, 10_000
	producer, err := initReq.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(producer.ErrorCode)
	}
	if err != nil {
		return err
	}
	add := kmsg.NewPtrAddOffsetsToTxnRequest()
	add.TransactionalID, add.ProducerID, add.ProducerEpoch, add.Group = id, producer.ProducerID,
		producer.ProducerEpoch, group
	added, err := add.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(added.ErrorCode)
	}
	if err != nil {
		return err
	}
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, commit.Group, commit.Generation = id,
		producer.ProducerID, producer.ProducerEpoch, group, -1
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: topic,
		Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}}}
	committed, err := commit.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(committed.Topics[0].Partitions[0].ErrorCode)
	}
	if err != nil {
		return err
	}
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = id, producer.ProducerID,
		producer.ProducerEpoch, true
	ended, err := end.RequestWith(ctx, cl)
	if err == nil {
		err = kerr.ErrorForCode(ended.ErrorCode)
	}
	return err
}
