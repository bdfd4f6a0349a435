//go:build e2e

package core

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

// With every client library, a group consumes while members join, leave and are killed, and while the sidecar and the
// broker are killed and restarted. All records are committed before each fault, so a duplicate or a gap means that a
// commit was lost or wrong.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	k := rig.OwnKafka(t, lab.Newest)
	all := rig.AllClients()
	if rig.Direct {
		delete(all, "sarama-1.38") // Kafka 4 rejects its OffsetCommit v1
	}
	runLifecycle(t, k, all)
}

// TestLifecycle on the oldest Kafka version. Two clients skip the broker kill, which they also fail without a sidecar.
// kcat exits on an unknown topic, which a ZooKeeper-based broker reports for every topic while it starts. kafka-python
// 3.0.12 often stops sending heartbeats.
func TestLifecycleOnOldKafka(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes a minute; TestEveryKafkaVersion is a shorter test of this version")
	runLifecycle(t, rig.OwnKafka(t, lab.Oldest), rig.AllClients(), "kcat", "kafka-python")
}

// runLifecycle runs all phases. The clients named in skipBrokerKill drop out before the broker is killed.
func runLifecycle(t *testing.T, k *lab.Kafka, clients map[string]rig.Client, skipBrokerKill ...string) {
	var s *lab.Sidecar
	addr := k.Addrs()
	if !rig.Direct {
		s = rig.StartSidecar(t, k)
		addr = s.Addr()
	}
	groups := map[string]*rig.Group{}
	for name, c := range clients {
		g := &rig.Group{Client: c, Addr: addr, Topic: rig.CreateTopic(t, k, "life-"+name, rig.Partitions),
			GroupID: "group-" + name, Admin: rig.NewAdmin(t, addr)}
		defer g.KillMembers()
		groups[name] = g
	}

	groups = rig.RunPhase(t, "one member reads", groups, func(t *testing.T, g *rig.Group) {
		g.A = g.Join(t)
		g.WaitAssigned(t, g.A)
		g.ProduceAndConsume(t, true)
	})
	groups = rig.RunPhase(t, "a second joins", groups, func(t *testing.T, g *rig.Group) {
		g.B = g.Join(t)
		g.WaitAssigned(t, g.A, g.B)
		g.ProduceAndConsume(t, false)
	})
	groups = rig.RunPhase(t, "the second leaves", groups, func(t *testing.T, g *rig.Group) {
		g.B.Leave(t)
		g.WaitAssigned(t, g.A)
		if s != nil {
			if out := rig.WaitExplained(t, s, g.GroupID); strings.Contains(out, "sent no heartbeat") {
				t.Errorf("the member's session expired, so it did not leave:\n%s", out)
			}
		}
		g.ProduceAndConsume(t, false)
	})
	groups = rig.RunPhase(t, "another is killed", groups, func(t *testing.T, g *rig.Group) {
		g.B = g.Join(t)
		g.WaitAssigned(t, g.A, g.B)
		g.ProduceAndConsume(t, false)
		g.B.Kill()
		g.WaitAssigned(t, g.A)
		g.ProduceAndConsume(t, false)
	})
	if s != nil {
		s.Kill()
		rig.Check(t, s.Up())
		groups = rig.RunPhase(t, "the sidecar is killed", groups, func(t *testing.T, g *rig.Group) {
			g.ProduceAndConsume(t, true)
		})
		_, err := s.Terminate()
		rig.Check(t, err)
		rig.Check(t, s.Up())
		groups = rig.RunPhase(t, "the sidecar is restarted", groups, func(t *testing.T, g *rig.Group) {
			g.ProduceAndConsume(t, false)
		})
	}
	groups = rig.RunPhase(t, "the client is killed", groups, func(t *testing.T, g *rig.Group) {
		g.A.Kill()
		rig.Produce(t, g.Addr, g.Topic, g.Produced, g.Produced+rig.BatchSize) // while no member is running
		g.Produced += rig.BatchSize
		g.A = g.Join(t)
		g.WaitAssigned(t, g.A)
		g.WaitConsumed(t)
		g.ProduceAndConsume(t, false)
	})
	maps.DeleteFunc(groups, func(name string, _ *rig.Group) bool { return slices.Contains(skipBrokerKill, name) })
	k.Brokers[0].Kill()
	restoreTopics(t, k, groups)
	groups = rig.RunPhase(t, "the broker is killed", groups,
		func(t *testing.T, g *rig.Group) { g.ProduceAndConsume(t, true) })
	if rig.Long {
		rig.Check(t, k.Brokers[0].Signal(syscall.SIGTERM))
		_, err := k.Brokers[0].Wait()
		rig.Check(t, err)
		restoreTopics(t, k, groups)
		groups = rig.RunPhase(t, "the broker is restarted", groups, func(t *testing.T, g *rig.Group) {
			g.ProduceAndConsume(t, false)
		})
	}
	rig.RunPhase(t, "all leave", groups, func(t *testing.T, g *rig.Group) { g.A.Leave(t) })
}

// restoreTopics restarts the brokers, and waits until they serve the groups' topics. A ZooKeeper-based broker reports
// them as unknown at first, which fails a new producer.
func restoreTopics(t *testing.T, k *lab.Kafka, groups map[string]*rig.Group) {
	t.Helper()
	rig.RestoreBrokers(t, k)
	upstream := rig.NewAdmin(t, k.Addrs())
	for _, g := range groups {
		wait.NoError(t, func() error {
			ends, err := upstream.ListEndOffsets(rig.Context(t), g.Topic)
			return errors.Join(err, ends.Error())
		})
	}
}

// With every library that supports KIP-848, a group consumes with one and then two members. The sidecar is killed.
// Then one member is paused past its session timeout and resumes, one leaves, and one is killed.
func TestKIP848Lifecycle(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--group-consumer-session-timeout", "8s", "--group-consumer-min-session-timeout", "8s")
	all := rig.NewTrackedGroups(t, k, rig.KIP848Clients(), s.Addr(), "consumer-life")
	all = rig.RunPhase(t, "a second joins", all, func(t *testing.T, g *rig.TrackedGroup) {
		g.A = g.Join(t)
		g.WaitStable(t, "consumer", g.A)
		g.ProduceAndConsume(t, false)
		g.B = g.Join(t)
		g.WaitStable(t, "consumer", g.A, g.B)
		g.ProduceAndConsume(t, false)
	})
	before := map[*rig.TrackedGroup]string{}
	for _, g := range all {
		before[g] = g.WaitStable(t, "consumer", g.A, g.B)
	}
	s.Kill()
	rig.Check(t, s.Up())
	all = rig.RunPhase(t, "the sidecar is killed", all, func(t *testing.T, g *rig.TrackedGroup) {
		g.CheckNoRebalance(t, before[g], "consumer", g.A, g.B)
	})
	rig.RunPhase(t, "members leave", all, func(t *testing.T, g *rig.TrackedGroup) {
		g.ProduceDuring(t, k, func() {
			g.Interrupt(t, g.B, syscall.SIGSTOP)
			g.WaitStable(t, "consumer", g.A)
			rig.Check(t, g.B.Signal(syscall.SIGCONT))
			g.WaitStable(t, "consumer", g.A, g.B)

			g.A.Leave(t)
			g.WaitStable(t, "consumer", g.B)
			g.A = g.Join(t)
			g.WaitStable(t, "consumer", g.A, g.B)

			g.Interrupt(t, g.B, syscall.SIGKILL)
			g.WaitStable(t, "consumer", g.A)
		})
		g.A.Leave(t)
	})
}
