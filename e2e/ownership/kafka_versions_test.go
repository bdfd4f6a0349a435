//go:build e2e

package ownership

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// upstreamVariants are the Kafka versions and configurations to test against. They differ in their group coordinator
// and in how they describe groups.
var upstreamVariants = []struct {
	name  string
	kafka lab.KafkaConfig
}{
	{"2.8.2", lab.KafkaConfig{Version: lab.Oldest}},
	{"3.7.2", lab.KafkaConfig{Version: "3.7.2"}},
	{"3.9.1", lab.KafkaConfig{Version: "3.9.1"}}, // advertises KIP-848 requests that it does not serve
	{"4.0.0", lab.KafkaConfig{Version: "4.0.0"}},
	{"newest", lab.KafkaConfig{}},
	{"newest without KIP-848", lab.KafkaConfig{Props: map[string]string{"group.coordinator.rebalance.protocols": "classic"}}},
	{"newest with the features of an old one", lab.KafkaConfig{Feature: "group.version=0"}},
	{"Redpanda stand-in", lab.KafkaConfig{Redpanda: true}},
}

// shortMatrix lists the variants that run without E2E_LONG. Each takes about a minute.
var shortMatrix = []string{"2.8.2", "newest"}

// checkUnusedGroupsAreDescribed checks that a new sidecar describes an empty upstream group, and reports a missing one
// as the request's version requires (KIP-1043), even if the upstream cluster lacks that version.
func checkUnusedGroupsAreDescribed(t *testing.T, s *lab.Sidecar, empty string) {
	t.Helper()
	for version, missing := range map[int16]int16{3: 0, 6: kerr.GroupIDNotFound.Code} {
		req := &kmsg.DescribeGroupsRequest{Version: version, Groups: []string{"missing", empty}}
		resp, err := rig.DialRaw(t, s.Addr()).RoundTrip(req, wait.Timeout)
		rig.Check(t, err)
		g := resp.(*kmsg.DescribeGroupsResponse).Groups
		if len(g) != 2 || g[0].State != "Dead" || g[0].ErrorCode != missing || g[1].State != "Empty" ||
			g[1].ErrorCode != 0 {
			t.Errorf("DescribeGroups v%d returned %+v", version, g)
		}
	}
}

// With default settings, a group that ran directly against Kafka resumes behind a sidecar, which claims it and
// mirrors its offsets. The sidecar is killed, then replaced by one with an empty disk, then stopped for good, and the
// group resumes directly against Kafka. Each record is read once.
func TestEveryKafkaVersion(t *testing.T) {
	t.Parallel()
	for _, variant := range upstreamVariants {
		t.Run(variant.name, func(t *testing.T) {
			if !slices.Contains(shortMatrix, variant.name) {
				rig.LongOnly(t, "it starts a Kafka cluster of its own")
			}
			k := rig.OwnKafkaWith(t, variant.kafka)
			upstream := rig.NewAdmin(t, k.Addrs())
			groups := map[string]*rig.Group{}
			for _, name := range []string{"java", "franz-go", "kcat"} {
				g := &rig.Group{Client: rig.AllClients()[name], Addr: k.Addrs(),
					Topic: rig.CreateTopic(t, k, "comes-"+name, rig.Partitions), GroupID: "comes-" + name, Admin: upstream}
				t.Cleanup(g.KillMembers)
				groups[name] = g
			}
			resume := func(t *testing.T, g *rig.Group) {
				g.A = g.Join(t)
				g.ProduceAndConsume(t, false)
			}

			groups = rig.RunPhase(t, "direct", groups, func(t *testing.T, g *rig.Group) {
				resume(t, g)
				g.A.Leave(t)
			})
			s := rig.StartSidecar(t, k)
			checkUnusedGroupsAreDescribed(t, s, "comes-java")
			local := rig.NewAdmin(t, s.Addr())
			groups = rig.RunPhase(t, "behind a sidecar", groups, func(t *testing.T, g *rig.Group) {
				g.Addr, g.Admin = s.Addr(), local
				resume(t, g)
				rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), s)
				rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)
				direct := g.Client.Consume(t, k.Addrs(), g.Topic, g.GroupID)
				g.Members = append(g.Members, direct)
				g.WaitAssigned(t, g.A, direct)
				g.ProduceAndConsume(t, false)
				direct.Leave(t)
				rig.RunCLI(t, []string{"adopt", g.GroupID, "--execute", "--bootstrap", s.Addr()})
				g.WaitAssigned(t, g.A)
			})
			rig.RunPhase(t, "in transactions", map[string]rig.Client{"java": rig.Copiers()["java"],
				"librdkafka": rig.Copiers()["librdkafka"]}, func(t *testing.T, c rig.Client) {
				g := rig.NewCopyGroup(t, k, c, s.Addr(), "copied-by-"+c.Name)
				rig.Produce(t, k.Addrs(), g.From, 0, 100)
				g.Join(t, "20")
				rig.WaitCaughtUp(t, local, g.GroupID, g.From)
				g.Leave(t)
				rig.CheckExactlyOnce(t, k.Addrs(), g.To, 100)
			})
			s.Kill()
			rig.Check(t, s.Up())
			groups = rig.RunPhase(t, "the sidecar is killed", groups, func(t *testing.T, g *rig.Group) {
				g.ProduceAndConsume(t, false)
				rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)
				rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), nil)
			})
			rig.TerminateCleanly(t, s)
			rig.Check(t, s.Wipe())
			rig.Check(t, s.Up())
			groups = rig.RunPhase(t, "the sidecar's disk is wiped", groups, func(t *testing.T, g *rig.Group) {
				wait.NoError(t, func() error { // records read before the member rejoins would be read twice
					groups, err := local.DescribeGroups(rig.Context(t), g.GroupID)
					if err == nil && groups[g.GroupID].State != "Stable" {
						err = fmt.Errorf("the group is %s", groups[g.GroupID].State)
					}
					return err
				})
				g.ProduceAndConsume(t, false)
				rig.WaitClaimed(t, upstream, g.GroupID, rig.ClusterName(t), s)
				g.A.Leave(t)
			})
			rig.TerminateCleanly(t, s)
			rig.RunPhase(t, "direct again", groups, func(t *testing.T, g *rig.Group) {
				if ids, err := rig.MemberClientIDs(t, upstream, g.GroupID); err != nil || len(ids) > 0 {
					t.Errorf("after the sidecar exited, the upstream group still has the members %q (%v)", ids, err)
				}
				g.Addr, g.Admin = k.Addrs(), upstream
				rig.Check(t, rig.CaughtUp(t, g.Admin, g.GroupID, g.Topic))
				resume(t, g)
				g.A.Leave(t)
			})
		})
	}
}
