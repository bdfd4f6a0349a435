//go:build e2e

package e2e

import (
	"fmt"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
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
		resp, err := dialRaw(t, s.Addr()).roundTrip(req, wait.Timeout)
		check(t, err)
		g := resp.(*kmsg.DescribeGroupsResponse).Groups
		if len(g) != 2 || g[0].State != "Dead" || g[0].ErrorCode != missing || g[1].State != "Empty" || g[1].ErrorCode != 0 {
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
				longOnly(t, "it starts a Kafka cluster of its own")
			}
			k := dedicatedKafka(t, variant.kafka)
			upstream := newAdmin(t, k.Addrs())
			groups := map[string]*testGroup{}
			for _, name := range []string{"java", "franz-go", "kcat"} {
				g := &testGroup{client: allClients()[name], addr: k.Addrs(),
					topic: createTopic(t, k, "comes-"+name, partitions), group: "comes-" + name, adm: upstream}
				t.Cleanup(g.killMembers)
				groups[name] = g
			}
			resume := func(t *testing.T, g *testGroup) {
				g.a = g.join(t)
				g.produceAndConsume(t, false)
			}

			groups = runPhase(t, "direct", groups, func(t *testing.T, g *testGroup) {
				resume(t, g)
				g.a.leave(t)
			})
			s := startSidecar(t, k)
			checkUnusedGroupsAreDescribed(t, s, "comes-java")
			local := newAdmin(t, s.Addr())
			groups = runPhase(t, "behind a sidecar", groups, func(t *testing.T, g *testGroup) {
				g.addr, g.adm = s.Addr(), local
				resume(t, g)
				waitClaimed(t, upstream, g.group, clusterName(t), s)
				waitCaughtUp(t, upstream, g.group, g.topic)
				bypassing := allClients()["franz-go"].consume(t, k.Addrs(), g.topic, g.group) // one client is enough: only the broker varies here
				defer bypassing.Kill()
				bypassing.expectRefused(t)
			})
			runPhase(t, "in transactions", map[string]client{"java": copiers()["java"], "librdkafka": copiers()["librdkafka"]}, func(t *testing.T, c client) {
				g := newCopyGroup(t, k, c, s.Addr(), "copied-by-"+c.name)
				produce(t, k.Addrs(), g.from, 0, 100)
				g.join(t, "20")
				waitCaughtUp(t, local, g.group, g.from)
				g.leave(t)
				checkExactlyOnce(t, k.Addrs(), g.to, 100)
			})
			s.Kill()
			check(t, s.Up())
			groups = runPhase(t, "the sidecar is killed", groups, func(t *testing.T, g *testGroup) {
				g.produceAndConsume(t, false)
				waitClaimed(t, upstream, g.group, clusterName(t), s)
			})
			terminateCleanly(t, s)
			check(t, s.Wipe())
			check(t, s.Up())
			groups = runPhase(t, "the sidecar's disk is wiped", groups, func(t *testing.T, g *testGroup) {
				wait.NoError(t, func() error { // records read before the member rejoins would be read twice
					groups, err := local.DescribeGroups(waitContext(t), g.group)
					if err == nil && groups[g.group].State != "Stable" {
						err = fmt.Errorf("the group is %s", groups[g.group].State)
					}
					return err
				})
				g.produceAndConsume(t, false)
				waitClaimed(t, upstream, g.group, clusterName(t), s)
				g.a.leave(t)
			})
			terminateCleanly(t, s)
			runPhase(t, "direct again", groups, func(t *testing.T, g *testGroup) {
				if ids, err := memberClientIDs(t, upstream, g.group); err != nil || len(ids) > 0 {
					t.Errorf("after the sidecar exited, the upstream group still has the members %q (%v)", ids, err)
				}
				g.addr, g.adm = k.Addrs(), upstream
				check(t, caughtUp(t, g.adm, g.group, g.topic))
				resume(t, g)
				g.a.leave(t)
			})
		})
	}
}

// terminateCleanly sends SIGTERM and checks that the sidecar exits with status 0.
func terminateCleanly(t *testing.T, s *lab.Sidecar) {
	t.Helper()
	if code, err := s.Terminate(); err != nil || code != 0 {
		t.Errorf("exit status %d (%v)", code, err)
	}
}
