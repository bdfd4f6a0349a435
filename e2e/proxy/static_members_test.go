//go:build e2e

package proxy

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// startStaticGroup starts two static members and waits until they share the topic and have consumed it.
func startStaticGroup(t *testing.T, k *lab.Kafka, s *lab.Sidecar, driver string) *rig.Group {
	t.Helper()
	name := "static-" + driver + "-" + strings.ToLower(t.Name())
	g := &rig.Group{Client: rig.AllClients()[driver], Addr: s.Addr(),
		Topic: rig.CreateTopic(t, k, name, rig.Partitions), GroupID: name, Admin: rig.NewAdmin(t, s.Addr())}
	t.Cleanup(g.KillMembers)
	g.Client.Mode = "static:one"
	g.A = g.Join(t)
	g.WaitAssigned(t, g.A)
	g.Client.Mode = "static:two"
	g.B = g.Join(t)
	g.WaitAssigned(t, g.A, g.B)
	g.ProduceAndConsume(t, false)
	return g
}

// checkNoCallbacks is like checkMembershipUnchanged, and also checks that no member runs a rebalance callback.
func checkNoCallbacks(t *testing.T, g *rig.Group, action func()) {
	t.Helper()
	callbacks := func() int { return rig.CountAssignments(g.A) + rig.CountAssignments(g.B) }
	before := callbacks()
	checkMembershipUnchanged(t, g, action)
	if n := callbacks() - before; n != 0 {
		t.Errorf("the members ran %d rebalance callbacks", n)
	}
}

// checkMembershipUnchanged runs action and checks that the member ids, the generation and the partitions stay the same.
func checkMembershipUnchanged(t *testing.T, g *rig.Group, action func()) {
	t.Helper()
	take := func() string {
		g.WaitAssigned(t, g.A, g.B)
		return fmt.Sprintln(g.A.Assignment(), g.B.Assignment(), rig.MemberIdentity(t, g.A), rig.MemberIdentity(t, g.B),
			staticMemberIDs(t, g.Admin, g.GroupID))
	}
	before := take()
	action()
	g.ProduceAndConsume(t, false)
	if after := take(); after != before {
		t.Errorf("before: %safter:  %s", before, after)
	}
}

func staticMemberIDs(t *testing.T, adm *kadm.Client, group string) string {
	t.Helper()
	groups, err := adm.DescribeGroups(rig.Context(t), group)
	rig.Check(t, err)
	rig.Check(t, groups.Error())
	var all []string
	for _, m := range groups[group].Members {
		if m.InstanceID == nil {
			t.Fatalf("member %s is not static", m.MemberID)
		}
		all = append(all, *m.InstanceID+"="+m.MemberID)
	}
	slices.Sort(all)
	return fmt.Sprint(all)
}

// franz-go closes connections that are idle for a second, including the one on which it joined.
func TestStaticMembersSurviveClosedIdleConnections(t *testing.T) {
	k := rig.ThreeBrokers(t)
	g := startStaticGroup(t, k, rig.StartSidecar(t, k), "franz-go")
	idleFor := 5 * time.Second
	if rig.Long {
		idleFor = 2 * time.Minute
	}
	checkNoCallbacks(t, g, func() { time.Sleep(idleFor) })
}

// Sarama uses one connection for fetches and group requests. The broker behind it, which the client believes to be
// the coordinator, is killed and restarted.
func TestStaticMembersSurviveLossOfTheirBroker(t *testing.T) {
	rig.LongOnly(t, "it takes a minute")
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	g := startStaticGroup(t, k, s, "sarama")
	coordinators := g.Admin.FindGroupCoordinators(rig.Context(t), g.GroupID)
	rig.Check(t, coordinators.Error())
	victim := k.Brokers[coordinators[g.GroupID].NodeID-1]
	checkNoCallbacks(t, g, func() {
		victim.Kill()
		wait.NoError(t, func() error {
			for p := range int32(rig.Partitions) {
				if now, err := partitionLeader(t, k, g.Topic, p); err != nil || now < 0 || now == int32(victim.ID) {
					return fmt.Errorf("partition %d is led by %d (%v)", p, now, err)
				}
			}
			return nil
		})
		g.ProduceAndConsume(t, false)
		rig.RestoreBrokers(t, k)
	})
}

// Restarting the sidecar, after a kill or SIGTERM, does not start a new generation. If a heartbeat finds the sidecar
// down, franz-go reports its partitions as lost and rejoins, so its callbacks may run.
func TestStaticMembersSurviveSidecarRestarts(t *testing.T) {
	k := rig.ThreeBrokers(t)
	s := rig.StartSidecar(t, k)
	g := startStaticGroup(t, k, s, "franz-go")
	times := 3
	if rig.Long {
		times = 50
	}
	checkMembershipUnchanged(t, g, func() {
		for range times {
			s.Kill()
			rig.Check(t, s.Up())
			g.ProduceAndConsume(t, false)
		}
		_, err := s.Terminate()
		rig.Check(t, err)
		rig.Check(t, s.Up())
	})
}
