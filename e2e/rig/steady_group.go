package rig

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// Bystander is a group that keeps consuming while other clients misbehave. It must not be affected.
type Bystander struct {
	*Group
	assignmentCount int
}

// NewBystander starts the group and waits until it has consumed a batch.
func NewBystander(t *testing.T, k *lab.Kafka, s *lab.Sidecar) *Bystander {
	t.Helper()
	name := "bystander-" + strings.ToLower(t.Name())
	g := &Group{Client: AllClients()["franz-go"], Addr: s.Addr(),
		Topic: CreateTopic(t, k, name, Partitions), GroupID: name, Admin: NewAdmin(t, s.Addr())}
	t.Cleanup(g.KillMembers)
	g.A = g.Join(t)
	g.WaitAssigned(t, g.A)
	g.ProduceAndConsume(t, false)
	return &Bystander{Group: g, assignmentCount: CountAssignments(g.A)}
}

// CheckUndisturbed checks that the group still consumes, has not rebalanced and has logged no error.
func (b *Bystander) CheckUndisturbed(t *testing.T) {
	t.Helper()
	b.ProduceAndConsume(t, false)
	if assignmentCount := CountAssignments(b.A); assignmentCount != b.assignmentCount {
		t.Errorf("the bystander was rebalanced:\n%s", b.A.Tail(20))
	}
	for _, line := range b.A.Lines() {
		if strings.Contains(line, "WARN") || strings.Contains(line, "ERROR") || strings.HasPrefix(line, "commit:") {
			t.Errorf("the bystander logged an error: %s", line)
		}
	}
}

// SteadyGroup is a group that must not rebalance, with two members at different sidecars. Those two sidecars must
// keep running, because most libraries rejoin after a second without a coordinator.
type SteadyGroup struct {
	*Group
	before string
}

// StartSteadyGroups starts one group per driver, with a member at each of the first two hosts.
func StartSteadyGroups(t *testing.T, k *lab.Kafka, hosts []*lab.Sidecar, drivers ...string) []*SteadyGroup {
	t.Helper()
	var all []*SteadyGroup
	for _, name := range drivers {
		topic := CreateTopic(t, k, "calm-"+name+"-"+strings.ToLower(t.Name()), Partitions)
		l := &Group{Client: AllClients()[name], Topic: topic, GroupID: topic, Admin: NewAdmin(t, hosts[0].Addr())}
		t.Cleanup(l.KillMembers)
		all = append(all, &SteadyGroup{Group: l})
		l.Addr = hosts[0].Addr()
		l.A = l.Join(t)
		l.Addr = hosts[1].Addr()
		l.B = l.Join(t)
	}
	for _, g := range all {
		g.WaitAssigned(t, g.A, g.B)
		g.Addr = k.Addrs()
		g.ProduceAndConsume(t, false)
		g.before = g.snapshot(t)
	}
	return all
}

// snapshot returns a summary that any rebalance would change: the member ids, the number of assignments, and the
// generation if the driver prints it.
func (g *SteadyGroup) snapshot(t *testing.T) string {
	t.Helper()
	groups, err := g.Admin.DescribeGroups(Context(t), g.GroupID)
	Check(t, err)
	Check(t, groups.Error())
	var ids []string
	for _, m := range groups[g.GroupID].Members {
		ids = append(ids, m.MemberID)
	}
	slices.Sort(ids)
	counts := fmt.Sprint(CountAssignments(g.A), " ", CountAssignments(g.B))
	if strings.HasPrefix(g.Client.Name, "franz") || g.Client.Name == "sarama" {
		counts += MemberIdentity(t, g.A) + MemberIdentity(t, g.B)
	}
	return fmt.Sprint(groups[g.GroupID].State, " ", ids, " told ", counts)
}

// CheckSteadyGroups checks that each group still consumes and commits, and has not rebalanced.
func CheckSteadyGroups(t *testing.T, groups []*SteadyGroup) {
	t.Helper()
	var disturbed []string
	for _, g := range groups {
		g.ProduceAndConsume(t, false)
		if after := g.snapshot(t); after != g.before {
			disturbed = append(disturbed, fmt.Sprintf("%s: before: %s\nafter: %s\n%s\n%s", g.GroupID,
				g.before, after, RecentOutput(g.A), RecentOutput(g.B)))
		}
	}
	for _, g := range disturbed {
		t.Error(g)
	}
}
