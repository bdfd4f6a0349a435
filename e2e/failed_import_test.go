//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/loopback"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"
)

// The cluster hides __consumer_offsets, and its coordinator loads for 50 s. Each library waits, and resumes at 40.
func TestClientsWaitForASlowImport(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes more than a minute")
	k := sharedKafka(t, lab.Newest)
	name := createTopic(t, k, "slow-import", 1)
	produce(t, k.Addrs(), name, 0, 100)
	var loaded atomic.Bool
	relay := &lab.Relay{OnResponse: func(e *lab.Exchange) error {
		if e.Key != kmsg.DescribeGroups || loaded.Load() {
			return nil
		}
		return e.EditResponse(func(r kmsg.Response) {
			r.(*kmsg.DescribeGroupsResponse).Groups[0].ErrorCode = kerr.CoordinatorLoadInProgress.Code
		})
	}}
	check(t, relay.Start(hideOffsetsTopic(t, k)))
	t.Cleanup(relay.Close)
	s := newSidecar(t, relay.Addr())
	check(t, s.Up())
	var members []*member
	for _, c := range allClients() {
		seedOffset(t, newAdmin(t, k.Addrs()), name, 40, name+"-"+c.name)
		m := c.consume(t, s.Addr(), name, name+"-"+c.name)
		t.Cleanup(m.Kill)
		members = append(members, m)
	}
	time.Sleep(50 * time.Second)
	loaded.Store(true)
	for _, m := range members {
		wait.NoError(t, func() error {
			if got := m.received(); len(got) != 60 || got[0].offset != 40 {
				return fmt.Errorf("%s has read %v, want 40 to 99:\n%s", m.client.name, got, m.Tail(10))
			}
			return nil
		})
	}
}

// One broker cannot create an offsets topic with three replicas. It has no offsets, so groups need not wait for them.
func TestGroupsWorkOnABrokerWithoutOffsetsTopic(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes a minute")
	k := dedicatedKafka(t, lab.KafkaConfig{Heap: "256m", Props: map[string]string{"offsets.topic.replication.factor": "3"}})
	name, s := createTopic(t, k, "no-offsets-topic", 1), startSidecar(t, k)
	produce(t, k.Addrs(), name, 0, 10)
	consumeRange(t, s.Addr(), name, 0, 10)
	checkContains(t, s.Tail(100), "lower their offsets.topic.replication.factor")
}

// A group at 40 is denied to the sidecars. With --require-import it fails as on Kafka. Without, it runs, and Kafka's
// offset can be restored after the grant.
func TestDeniedGroupFailsOrLeavesATrace(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Newest)
	name, upstream := createTopic(t, k, "denied-group", 1), newAdmin(t, k.Addrs())
	produce(t, k.Addrs(), name, 0, 110)
	required := name + "-required"
	seedOffset(t, upstream, name, 40, name, required)
	rule := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Groups(name).ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpAll).
			Deny("User:ANONYMOUS").DenyHosts()
	}
	_, err := upstream.CreateACLs(waitContext(t), rule())
	check(t, err)
	isDenied := func(err error) error {
		if !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("got %v, want GROUP_AUTHORIZATION_FAILED", err)
		}
		return nil
	}
	wait.NoError(t, func() error { return isDenied(verifyOffset(t, upstream, name, name, 40)) })

	strict, lenient := startSidecar(t, k, "--require-import", "--cluster", "strict"), startSidecar(t, k, fastMirrorFlags...)
	consumer := newClient(t, strict.Addr(), kgo.ConsumerGroup(required), kgo.ConsumeTopics(name))
	check(t, isDenied(consumer.PollRecords(waitContext(t), 1).Err()))
	explain, _ := tryCLI(t, "groups", "explain", required, "--admin", strict.AdminAddr())
	checkContains(t, explain, "--require-import", "Read ACL")
	check(t, dialRaw(t, lenient.Addr()).simpleCommit(name, name, 110))

	_, err = upstream.DeleteACLs(waitContext(t), rule())
	check(t, err)
	wait.NoError(t, func() error {
		if got := consumer.PollRecords(timeoutCtx(t, time.Second), 1).Records(); len(got) == 0 {
			return errors.New("the consumer has not resumed")
		} else if got[0].Offset != 40 {
			t.Fatalf("the consumer resumed at %d, want 40", got[0].Offset)
		}
		return nil
	})
	wait.NoError(t, func() error { // a consumer's fetch makes the sidecar check its ACLs again
		_, _ = dialRaw(t, lenient.Addr()).committed(name, name)
		return verifyOffset(t, upstream, name, name, 110)
	})
	explain, _ = tryCLI(t, "groups", "explain", name, "--admin", lenient.AdminAddr())
	command := regexp.MustCompile(`'offset-sidecar (groups undo [^']*)'`).FindStringSubmatch(explain)
	if command == nil {
		t.Fatalf("no command restores the offset:\n%s", explain)
	}
	_, err = tryCLI(t, append(strings.Fields(command[1]), "--admin", lenient.AdminAddr(), "--bootstrap", lenient.Addr())...)
	check(t, err)
	waitOffset(t, upstream, name, name, 40)
	if explain, _ = tryCLI(t, "groups", "explain", name, "--admin", lenient.AdminAddr()); strings.Contains(explain, "groups undo") {
		t.Errorf("the offset was restored, but explain says:\n%s", explain)
	}
}

// Only the clients have a login. Whichever broker coordinates a group, it is refused if it has offsets there.
func TestSidecarWithoutLoginRefusesGroupsWithOffsets(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes a minute")
	port, err := loopback.Reserve(2)
	check(t, err)
	k := dedicatedKafka(t, lab.KafkaConfig{Brokers: 2, Heap: "256m", SASLPort: port, Props: map[string]string{
		"offsets.topic.num.partitions": "4", "sasl.enabled.mechanisms": "PLAIN",
		"listener.name.sasl_plaintext.plain.sasl.jaas.config": `org.apache.kafka.common.security.plain.PlainLoginModule required user_app="secret";`,
	}})
	name := createTopic(t, k, "own-login", 1)
	produce(t, k.Addrs(), name, 0, 100)
	s := newSidecar(t, fmt.Sprintf("127.0.0.1:%d", port))
	check(t, s.Up())
	consume := func(group string) *kgo.Client {
		return newClient(t, s.Addr(), kgo.SASL(plain.Auth{User: "app", Pass: "secret"}.AsMechanism()),
			kgo.ConsumerGroup(group), kgo.ConsumeTopics(name), kgo.WithContext(t.Context()))
	}
	for i := range 4 {
		used := fmt.Sprint("used-", i)
		seedOffset(t, newAdmin(t, k.Addrs()), name, 40, used)
		check(t, consume(fmt.Sprint("new-", i)).PollRecords(waitContext(t), 1).Err())
		refused := consume(used)
		wait.NoError(t, func() error {
			explain, _ := tryCLI(t, "groups", "explain", used, "--admin", s.AdminAddr())
			if !strings.Contains(explain, "has offsets in the upstream cluster") || !strings.Contains(explain, "--upstream-config") {
				return fmt.Errorf("the refusal is not explained:\n%s", explain)
			}
			return nil
		})
		if member, _ := refused.GroupMetadata(); member != "" {
			t.Errorf("%s has the member %s", used, member)
		}
	}
}
