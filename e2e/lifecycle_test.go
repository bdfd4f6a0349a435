//go:build e2e

package e2e

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	partitions = 4
	batchSize  = 100 // records written in each phase
)

// testGroup is a consumer group of one client library, with its topic. It checks that every record is read exactly
// once while members join, leave and are killed.
type testGroup struct {
	client   client
	addr     string
	topic    string
	group    string
	adm      *kadm.Client
	produced int
	members  []*member // including those that have exited
	a, b     *member
}

// produceAndConsume produces one batch and calls waitConsumed. It produces with the group's own client library if
// withOwnClient is set, and otherwise with franz-go.
func (g *testGroup) produceAndConsume(t *testing.T, withOwnClient bool) {
	t.Helper()
	if withOwnClient {
		g.client.produce(t, g.addr, g.topic, g.produced, g.produced+batchSize)
	} else {
		produce(t, g.addr, g.topic, g.produced, g.produced+batchSize)
	}
	g.produced += batchSize
	g.waitConsumed(t)
}

// waitConsumed waits until all records are read and committed, and checks that none was skipped or read twice.
func (g *testGroup) waitConsumed(t *testing.T) {
	t.Helper()
	defer func() {
		for _, m := range g.members {
			if t.Failed() {
				t.Logf("%s (alive: %v) owns %v:\n%s", m.Name, m.Alive(), m.assignment(), m.Tail(25))
			}
		}
	}()
	wait.NoError(t, func() error {
		if n := len(g.received()); n < g.produced {
			return fmt.Errorf("%d of %d records read", n, g.produced)
		}
		return nil
	})
	next := map[int]int64{}
	for _, p := range g.received() {
		if p.offset != next[p.partition] {
			t.Fatalf("partition %d: read offset %d, want %d", p.partition, p.offset, next[p.partition])
		}
		next[p.partition]++
	}
	waitCaughtUp(t, g.adm, g.group, g.topic)
}

// received returns the records that all members have printed, sorted.
func (g *testGroup) received() []position {
	var all []position
	for _, m := range g.members {
		all = append(all, m.received()...)
	}
	slices.SortFunc(all, func(a, b position) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})
	return all
}

// join starts a new member.
func (g *testGroup) join(t *testing.T) *member {
	t.Helper()
	m := g.client.consume(t, g.addr, g.topic, g.group)
	g.members = append(g.members, m)
	return m
}

// waitAssigned waits until these members own all partitions between them, and each owns at least one.
func (g *testGroup) waitAssigned(t *testing.T, members ...*member) {
	t.Helper()
	err := wait.Until(func() error {
		seen := map[string]bool{}
		for _, m := range members {
			owned := m.assignment()
			if len(owned) == 0 {
				return fmt.Errorf("%s owns nothing", m.Name)
			}
			for _, p := range owned {
				if seen[p] {
					return fmt.Errorf("partition %s has two owners", p)
				}
				seen[p] = true
			}
		}
		if len(seen) != partitions {
			return fmt.Errorf("owned: %v", slices.Sorted(maps.Keys(seen)))
		}
		return nil
	})
	if err != nil {
		for _, m := range members {
			t.Logf("%s:\n%s", m.Name, m.Tail(30))
		}
		t.Fatal(err)
	}
}

// killMembers kills the members that are still running.
func (g *testGroup) killMembers() {
	for _, m := range g.members {
		if m.Alive() {
			m.Kill()
		}
	}
}

// With every client library, a group consumes while members join, leave and are killed, and while the sidecar and the
// broker are killed and restarted. All records are committed before each fault, so a duplicate or a gap means that a
// commit was lost or wrong.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	k := ownKafka(t, lab.Newest)
	all := allClients()
	if direct {
		delete(all, "sarama-1.38") // Kafka 4 rejects its OffsetCommit v1
	}
	runLifecycle(t, k, all)
}

// Kafka 4 has no OffsetCommit v1, so the sidecar must convert what it relays to a group that the upstream owns.
func TestOldSaramaCommitsToUpstreamOwnedGroup(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "passthrough")
	const name = "old-sarama-upstream"
	g := &testGroup{client: allClients()["sarama-1.38"], addr: s.Addr(),
		topic: createTopic(t, k, name, partitions), group: name, adm: newAdmin(t, k.Addrs())}
	defer g.killMembers()
	for range 2 {
		g.a = g.join(t)
		g.produceAndConsume(t, true)
		g.a.leave(t)
	}
}

// TestLifecycle on the oldest Kafka version. Two clients skip the broker kill, which they also fail without a sidecar.
// kcat exits on an unknown topic, which a ZooKeeper-based broker reports for every topic while it starts. kafka-python
// 3.0.12 often stops sending heartbeats.
func TestLifecycleOnOldKafka(t *testing.T) {
	t.Parallel()
	longOnly(t, "it takes a minute; TestEveryKafkaVersion is a shorter test of this version")
	runLifecycle(t, ownKafka(t, lab.Oldest), allClients(), "kcat", "kafka-python")
}

// runLifecycle runs all phases. The clients named in skipBrokerKill drop out before the broker is killed.
func runLifecycle(t *testing.T, k *lab.Kafka, clients map[string]client, skipBrokerKill ...string) {
	var s *lab.Sidecar
	addr := k.Addrs()
	if !direct {
		s = startSidecar(t, k)
		addr = s.Addr()
	}
	groups := map[string]*testGroup{}
	for name, c := range clients {
		g := &testGroup{client: c, addr: addr, topic: createTopic(t, k, "life-"+name, partitions),
			group: "group-" + name, adm: newAdmin(t, addr)}
		defer g.killMembers()
		groups[name] = g
	}

	groups = runPhase(t, "one member reads", groups, func(t *testing.T, g *testGroup) {
		g.a = g.join(t)
		g.waitAssigned(t, g.a)
		g.produceAndConsume(t, true)
	})
	groups = runPhase(t, "a second joins", groups, func(t *testing.T, g *testGroup) {
		g.b = g.join(t)
		g.waitAssigned(t, g.a, g.b)
		g.produceAndConsume(t, false)
	})
	groups = runPhase(t, "the second leaves", groups, func(t *testing.T, g *testGroup) {
		g.b.leave(t)
		g.waitAssigned(t, g.a)
		if s != nil {
			if out := waitExplained(t, s, g.group); strings.Contains(out, "sent no heartbeat") {
				t.Errorf("the member's session expired, so it did not leave:\n%s", out)
			}
		}
		g.produceAndConsume(t, false)
	})
	groups = runPhase(t, "another is killed", groups, func(t *testing.T, g *testGroup) {
		g.b = g.join(t)
		g.waitAssigned(t, g.a, g.b)
		g.produceAndConsume(t, false)
		g.b.Kill()
		g.waitAssigned(t, g.a)
		g.produceAndConsume(t, false)
	})
	if s != nil {
		s.Kill()
		check(t, s.Up())
		groups = runPhase(t, "the sidecar is killed", groups, func(t *testing.T, g *testGroup) {
			g.produceAndConsume(t, true)
		})
		_, err := s.Terminate()
		check(t, err)
		check(t, s.Up())
		groups = runPhase(t, "the sidecar is restarted", groups, func(t *testing.T, g *testGroup) {
			g.produceAndConsume(t, false)
		})
	}
	groups = runPhase(t, "the client is killed", groups, func(t *testing.T, g *testGroup) {
		g.a.Kill()
		produce(t, g.addr, g.topic, g.produced, g.produced+batchSize) // while no member is running
		g.produced += batchSize
		g.a = g.join(t)
		g.waitAssigned(t, g.a)
		g.waitConsumed(t)
		g.produceAndConsume(t, false)
	})
	maps.DeleteFunc(groups, func(name string, _ *testGroup) bool { return slices.Contains(skipBrokerKill, name) })
	k.Brokers[0].Kill()
	restoreTopics(t, k, groups)
	groups = runPhase(t, "the broker is killed", groups, func(t *testing.T, g *testGroup) { g.produceAndConsume(t, true) })
	if long {
		check(t, k.Brokers[0].Signal(syscall.SIGTERM))
		_, err := k.Brokers[0].Wait()
		check(t, err)
		restoreTopics(t, k, groups)
		groups = runPhase(t, "the broker is restarted", groups, func(t *testing.T, g *testGroup) {
			g.produceAndConsume(t, false)
		})
	}
	runPhase(t, "all leave", groups, func(t *testing.T, g *testGroup) { g.a.leave(t) })
}

// restoreTopics restarts the brokers, and waits until they serve the groups' topics. A ZooKeeper-based broker reports
// them as unknown at first, which fails a new producer.
func restoreTopics(t *testing.T, k *lab.Kafka, groups map[string]*testGroup) {
	t.Helper()
	restoreBrokers(t, k)
	upstream := newAdmin(t, k.Addrs())
	for _, g := range groups {
		wait.NoError(t, func() error {
			ends, err := upstream.ListEndOffsets(waitContext(t), g.topic)
			return errors.Join(err, ends.Error())
		})
	}
}
