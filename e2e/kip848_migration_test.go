//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A KIP-848 group stays with the upstream cluster while its members switch to a sidecar. It is then adopted, mirrored
// and handed back. No member exits and no record is skipped.
func TestKIP848GroupMigratesWhileConsuming(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, slices.Concat(fastMirrorFlags, longSessionFlags)...)
	upstream := newAdmin(t, k.Addrs())
	runPhase(t, "migrate", newTrackedGroups(t, k, kip848Clients(), k.Addrs(), "consumer-moves"), func(t *testing.T, g *trackedGroup) {
		g.a = g.join(t)
		g.produceAndConsume(t, false)
		g.b = g.joinAs(t, g.client, s.Addr())
		g.waitStable(t, "consumer", g.a, g.b) // according to the upstream coordinator
		g.produceAndConsume(t, false)

		g.produceDuring(t, k, func() {
			binary, err := lab.Binary()
			check(t, err)
			adopt := startBackground(t, "adopt", exec.Command(binary, "adopt", g.group, "--execute", "--bootstrap", s.Addr()))
			_, err = adopt.WaitLine(0, func(line string) bool { return strings.Contains(line, "waiting for") })
			check(t, err)
			g.a.leave(t) // the last direct consumer
			g.a = g.joinAs(t, kip848Clients()["franz-go"], s.Addr())
			expectExit(t, adopt, 0)
			g.connectTo(t, s.Addr())
			g.waitStable(t, "consumer", g.a, g.b)
		})
		waitClaimed(t, upstream, g.group, clusterName(t), s)
		waitCaughtUp(t, upstream, g.group, g.topic)

		g.produceDuring(t, k, func() {
			runCLI(t, []string{"handover", g.group, "--execute", "--bootstrap", s.Addr()})
			g.connectTo(t, k.Addrs())
			g.waitStable(t, "consumer", g.a, g.b)
		})
	})
}

// The group stays in the sidecar, and its member sees no error.
func TestKIP848MemberCopiesExactlyOnce(t *testing.T) {
	t.Parallel()
	const records = 500
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k)
	runPhase(t, "copy", kip848Clients(), func(t *testing.T, c client) {
		g := newCopyGroup(t, k, c, s.Addr(), "consumer-copy-"+c.name)
		produce(t, k.Addrs(), g.from, 0, records)
		waitCopiedCleanly(t, g.join(t, "50"), records)
		waitCaughtUp(t, newAdmin(t, s.Addr()), g.group, g.from)
		checkOwner(t, s, g.group, "here", "transactions")
		if typ := groupTypeOf(t, newClient(t, s.Addr()), g.group); typ != "consumer" {
			t.Errorf("the group has type %q, want consumer", typ)
		}
		g.leave(t)
		checkExactlyOnce(t, k.Addrs(), g.to, records)
	})
}

// The sidecar needs only topic ids from the upstream cluster to serve KIP-848. The group cannot be handed over to
// such a cluster.
func TestKIP848LifecycleOnOldKafka(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Oldest)
	s := startSidecar(t, k, slices.Concat(fastMirrorFlags, longSessionFlags)...)
	runPhase(t, "old", newTrackedGroups(t, k, kip848Clients(), s.Addr(), "consumer-life-old"), func(t *testing.T, g *trackedGroup) {
		// With a pattern, clients request metadata by topic id, which this Kafka version does not support.
		g.a, g.b = g.joinByPattern(t, g.addr), g.joinAs(t, kip848Clients()["franz-go"], g.addr)
		before := g.waitStable(t, "consumer", g.a, g.b)
		g.produceAndConsume(t, false)
		waitCaughtUp(t, newAdmin(t, k.Addrs()), g.group, g.topic)
		for _, execute := range []string{"--execute=false", "--execute"} {
			out, err := tryCLI(t, "handover", g.group, execute, "--bootstrap", s.Addr())
			if err == nil {
				t.Errorf("%s: handover to a Kafka version without KIP-848 was accepted", execute)
			}
			checkContains(t, out, "group.protocol=consumer, which the upstream cluster does not support")
		}
		g.checkNoRebalance(t, before, "consumer", g.a, g.b)
	})
}

// advertisesKIP848 reports whether a sidecar advertises both KIP-848 requests. Advertising only one is an error.
func advertisesKIP848(t *testing.T, s *lab.Sidecar) (bool, error) {
	t.Helper()
	r := dialRaw(t, s.Addr())
	defer r.Close()
	resp, err := r.roundTrip(kmsg.NewPtrApiVersionsRequest(), wait.Timeout)
	if err != nil {
		return false, err
	}
	keys := slices.DeleteFunc(resp.(*kmsg.ApiVersionsResponse).ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey != int16(kmsg.ConsumerGroupHeartbeat) && k.ApiKey != int16(kmsg.ConsumerGroupDescribe)
	})
	if len(keys) == 1 {
		return false, fmt.Errorf("only API key %d is advertised", keys[0].ApiKey)
	}
	return len(keys) == 2, nil
}

// Java and librdkafka exit with an error instead of hanging. franz-go falls back to the classic protocol.
func TestClientsFailFastWhenKIP848IsDisabled(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--group-protocols", "classic")
	if advertised, err := advertisesKIP848(t, s); advertised || err != nil {
		t.Errorf("KIP-848 is advertised (%v)", err)
	}
	name := createTopic(t, k, "hidden-protocol", partitions)
	runPhase(t, "hidden", kip848Clients(), func(t *testing.T, c client) {
		g := &testGroup{client: c, addr: s.Addr(), topic: name, group: "hidden-protocol-" + c.name,
			adm: newAdmin(t, s.Addr())}
		t.Cleanup(g.killMembers)
		g.a = g.join(t)
		if c.name == "franz-go" {
			g.produceAndConsume(t, false)
			return
		}
		_, err := g.a.Wait()
		check(t, err)
		checkContains(t, recentOutput(g.a), map[string]string{"java": "Set group.protocol=classic", "librdkafka": "API version not supported"}[c.name])
	})
}

// A failover resends a relayed join whose response was lost. Kafka alone would reject a static member's second join with
// an error that is fatal to clients.
func TestRelayedStaticJoinCanBeRepeated(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "passthrough")
	topic := createTopic(t, k, "repeated-join", 1)
	seedOffset(t, newAdmin(t, k.Addrs()), topic, 0, "repeated-join-first") // creates __consumer_offsets
	join := func(member string) error {
		req := joiningHeartbeat("repeated-join", member, topic)
		req.InstanceID = new("pod-0")
		_, err := sendConsumerHeartbeat(t, s.Addr(), req)
		return err
	}
	wait.NoError(t, func() error { return join("one") })
	check(t, join("one"))
	if err := join("two"); !errors.Is(err, kerr.UnreleasedInstanceID) {
		t.Errorf("another member with the same instance id got %v, want UNRELEASED_INSTANCE_ID", err)
	}
}
