//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// memberIdentity returns the member id and generation that a Go driver reports.
func memberIdentity(t *testing.T, m *member) string {
	t.Helper()
	mark := m.Mark()
	check(t, m.WriteLine("show"))
	line, err := m.WaitLine(mark, func(l string) bool { return strings.HasPrefix(l, "member ") })
	check(t, err)
	return line
}

// countAssignments returns how many assignments a member has printed.
func countAssignments(m *member) int {
	n := 0
	for _, line := range m.protocolLines() {
		if line == "assigned" || strings.HasPrefix(line, "assigned ") {
			n++
		}
	}
	return n
}

// startStaticGroup starts two static members and waits until they share the topic and have consumed it.
func startStaticGroup(t *testing.T, k *lab.Kafka, s *lab.Sidecar, driver string) *testGroup {
	t.Helper()
	name := "static-" + driver + "-" + strings.ToLower(t.Name())
	g := &testGroup{client: allClients()[driver], addr: s.Addr(),
		topic: createTopic(t, k, name, partitions), group: name, adm: newAdmin(t, s.Addr())}
	t.Cleanup(g.killMembers)
	g.client.mode = "static:one"
	g.a = g.join(t)
	g.waitAssigned(t, g.a)
	g.client.mode = "static:two"
	g.b = g.join(t)
	g.waitAssigned(t, g.a, g.b)
	g.produceAndConsume(t, false)
	return g
}

// checkMembershipUnchanged runs action and checks that the member ids and the generation stay the same.
func (g *testGroup) checkMembershipUnchanged(t *testing.T, action func()) {
	t.Helper()
	type snapshot struct {
		a, b                       string
		assignmentsA, assignmentsB int
		members                    string
	}
	take := func() snapshot {
		return snapshot{memberIdentity(t, g.a), memberIdentity(t, g.b), countAssignments(g.a),
			countAssignments(g.b), staticMemberIDs(t, g.adm, g.group)}
	}
	before := take()
	action()
	g.produceAndConsume(t, false)
	if after := take(); after != before {
		t.Errorf("before: %+v\nafter:  %+v", before, after)
	}
}

func staticMemberIDs(t *testing.T, adm *kadm.Client, group string) string {
	t.Helper()
	groups, err := adm.DescribeGroups(waitContext(t), group)
	check(t, err)
	check(t, groups.Error())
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
	k := threeBrokers(t)
	g := startStaticGroup(t, k, startSidecar(t, k), "franz-go")
	idleFor := 5 * time.Second
	if long {
		idleFor = 2 * time.Minute
	}
	g.checkMembershipUnchanged(t, func() { time.Sleep(idleFor) })
}

// Sarama uses one connection for fetches and group requests. The broker behind it, which the client believes to be
// the coordinator, is killed and restarted.
func TestStaticMembersSurviveLossOfTheirBroker(t *testing.T) {
	longOnly(t, "it takes a minute")
	k := threeBrokers(t)
	s := startSidecar(t, k)
	g := startStaticGroup(t, k, s, "sarama")
	coordinators := g.adm.FindGroupCoordinators(waitContext(t), g.group)
	check(t, coordinators.Error())
	victim := k.Brokers[coordinators[g.group].NodeID-1]
	g.checkMembershipUnchanged(t, func() {
		victim.Kill()
		wait.NoError(t, func() error {
			for p := range int32(partitions) {
				if now, err := partitionLeader(t, k, g.topic, p); err != nil || now < 0 || now == int32(victim.ID) {
					return fmt.Errorf("partition %d is led by %d (%v)", p, now, err)
				}
			}
			return nil
		})
		g.produceAndConsume(t, false)
		restoreBrokers(t, k)
	})
}

// Restarting the sidecar, after a kill or SIGTERM, does not start a new generation.
func TestStaticMembersSurviveSidecarRestarts(t *testing.T) {
	k := threeBrokers(t)
	s := startSidecar(t, k)
	g := startStaticGroup(t, k, s, "franz-go")
	times := 3
	if long {
		times = 50
	}
	g.checkMembershipUnchanged(t, func() {
		for range times {
			s.Kill()
			check(t, s.Up())
			g.produceAndConsume(t, false)
		}
		_, err := s.Terminate()
		check(t, err)
		check(t, s.Up())
	})
}
