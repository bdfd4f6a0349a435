//go:build e2e

package ownership

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// directConsumers returns the clients that tests connect directly to the upstream cluster, by name.
func directConsumers() map[string]rig.Client {
	all := map[string]rig.Client{}
	for _, name := range []string{"java", "franz-go", "kcat"} {
		all[name] = rig.AllClients()[name]
	}
	next := all["java"]
	next.Mode = "kip848"
	all["java-kip848"] = next
	return all
}

// With --direct-consumers reject, Kafka refuses a consumer that bypasses the sidecars, whatever its client
// library. Read-only tools keep working and the group is not disturbed. After the last sidecar has
// exited, a direct consumer can resume from the group's offsets.
func TestDirectConsumerOfClaimedGroupIsRefused(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, append([]string{"--cluster", "claims", "--direct-consumers", "reject"}, rig.FastMirrorFlags...)...)
	upstream := rig.NewAdmin(t, k.Addrs())
	g := &rig.Group{Client: rig.AllClients()["franz-go"], Addr: s.Addr(),
		Topic: rig.CreateTopic(t, k, "claimed-topic", rig.Partitions), GroupID: "claimed", Admin: rig.NewAdmin(t, s.Addr())}
	t.Cleanup(g.KillMembers)
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
	before := rig.MemberIdentity(t, g.A)
	rig.WaitClaimed(t, upstream, g.GroupID, "claims", s)
	for line := range strings.Lines(k.Brokers[0].Tail(10_000)) {
		if strings.Contains(line, "WARN") && strings.Contains(line, "offset-sidecar.claims") {
			t.Errorf("the claim caused a broker warning: %s", line)
		}
	}

	rig.RunPhase(t, "refused", directConsumers(), func(t *testing.T, c rig.Client) {
		m := c.Consume(t, k.Addrs(), g.Topic, g.GroupID)
		defer m.Kill()
		m.ExpectRefused(t)
	})
	rig.WaitExplained(t, s, g.GroupID, "exclusive", "offset-sidecar handover ", "--execute claimed")
	if err := rig.DialRaw(t, k.Addrs()).SimpleCommit(g.GroupID, g.Topic, 0); !errors.Is(err, kerr.UnknownMemberID) {
		t.Errorf("a direct commit returned %v, want UNKNOWN_MEMBER_ID", err)
	}
	g.ProduceAndConsume(t, false)
	rig.WaitCaughtUp(t, upstream, g.GroupID, g.Topic)
	out := rig.KafkaTool(t, "", rig.GroupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", g.GroupID)
	if strings.Count(out, g.Topic+" ") != rig.Partitions {
		t.Errorf("kafka-consumer-groups does not list every partition of the claimed group:\n%s", out)
	}
	if strings.Count(out, " offset-sidecar.claims-") != rig.Partitions {
		t.Errorf("kafka-consumer-groups does not show the placeholder for every partition:\n%s", out)
	}
	if after := rig.MemberIdentity(t, g.A); after != before {
		t.Errorf("the member behind the sidecar changed from %s to %s", before, after)
	}

	g.A.Leave(t)
	g.Admin.Close()
	if code, err := s.Terminate(); err != nil || code != 0 {
		t.Errorf("exit status %d (%v)", code, err)
	}
	if ids, err := rig.MemberClientIDs(t, upstream, g.GroupID); err != nil || len(ids) > 0 {
		t.Errorf("after the sidecar exited, the upstream group still has the members %q (%v)", ids, err)
	}
	g.Addr, g.Admin = k.Addrs(), upstream
	g.A = g.Join(t)
	g.ProduceAndConsume(t, false)
}

// A direct consumer that retries without a pause, as Spring's does, stays out while the claim moves to another sidecar.
func TestFailoverKeepsDirectConsumersOut(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	c := rig.StartCluster(t, k, 3, 3, "--direct-consumers", "reject")
	upstream, topic, group := rig.NewAdmin(t, k.Addrs()), rig.CreateTopic(t, k, c.Name, 1), c.Name
	rig.Check(t, rig.DialRaw(t, rig.ActiveSidecar(t, c).Addr()).SimpleCommit(group, topic, 1))
	rig.WaitClaimed(t, upstream, group, c.Name, rig.ActiveSidecar(t, c))

	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType = 3, group, "consumer" // later versions first ask for a member id
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30_000, 30_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	direct := rig.DialRaw(t, k.Addrs())
	ctx, stop := context.WithCancel(t.Context())
	var joins sync.WaitGroup
	defer joins.Wait()
	defer stop()
	joins.Go(func() {
		for ctx.Err() == nil {
			response, err := direct.RoundTrip(join, wait.Timeout)
			if err == nil {
				err = kerr.ErrorForCode(response.(*kmsg.JoinGroupResponse).ErrorCode)
			}
			if !errors.Is(err, kerr.InconsistentGroupProtocol) {
				t.Errorf("a direct join returned %v, want INCONSISTENT_GROUP_PROTOCOL", err)
				return
			}
		}
	})

	mirrors := func(offset int64) {
		rig.CommitEventually(t, rig.ActiveSidecar(t, c), group, topic, offset)
		rig.WaitOffset(t, upstream, group, topic, offset)
	}
	first := rig.ActiveSidecar(t, c)
	first.Kill()
	mirrors(2)
	rig.Check(t, first.Up())
	rig.Check(t, c.WaitSettled(3))
	rig.TerminateCleanly(t, rig.ActiveSidecar(t, c))
	mirrors(3)
}

// A clean exit writes all offsets upstream, however long --mirror-every is.
func TestCleanExitMirrorsAllOffsets(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--mirror-every", "1h")
	name := rig.CreateTopic(t, k, "clean-exit", 1)
	r := rig.DialRaw(t, s.Addr())
	for offset := range 50 { // the first may be mirrored at once
		for g := range 10 {
			rig.Check(t, r.SimpleCommit(fmt.Sprint("clean-exit-", g), name, int64(offset)))
		}
	}
	start := time.Now()
	rig.Check(t, r.Close())
	code, err := s.Terminate()
	rig.Check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	t.Logf("the sidecar exited in %s", time.Since(start))
	upstream := rig.NewAdmin(t, k.Addrs())
	for g := range 10 {
		if err := rig.VerifyOffset(t, upstream, fmt.Sprint("clean-exit-", g), name, 49); err != nil {
			t.Error(err)
		}
	}
}

// In import mode, the sidecar assigns none of a group's partitions while it has members upstream, and logs one
// warning. Once those members have left, a waiting consumer resumes from their offsets.
func TestGroupWithUpstreamMembersIsNotServed(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, "--upstream-offsets", "import", "--commit-timeout", "1s")
	all := directConsumers()
	delete(all, "java-kip848") // its group has a different type
	delete(all, "kcat")
	groups := map[string]*rig.Group{}
	for name, c := range all {
		g := &rig.Group{Client: c, Addr: k.Addrs(), Topic: rig.CreateTopic(t, k, "taken-"+name, rig.Partitions),
			GroupID: "taken-" + name}
		t.Cleanup(g.KillMembers)
		groups[name] = g
	}
	rig.RunPhase(t, "taken", groups, func(t *testing.T, g *rig.Group) {
		g.Admin = rig.NewAdmin(t, g.Addr)
		g.A = g.Join(t)
		g.WaitAssigned(t, g.A)
		g.ProduceAndConsume(t, false)
		for _, r := range rejections(g.Topic, g.GroupID) {
			r.expect(t, s)
		}
		g.ProduceAndConsume(t, false)
		if warnings := rig.GroupWarnings(s, g.GroupID); len(warnings) != 1 || !strings.Contains(warnings[0], "members") {
			t.Errorf("warnings about the group: %q, want one about its upstream members", warnings)
		}
		waiting := rig.AllClients()["franz-go"].Consume(t, s.Addr(), g.Topic, g.GroupID)
		g.Members = append(g.Members, waiting)
		g.A.Leave(t)
		g.Addr, g.Admin = s.Addr(), rig.NewAdmin(t, s.Addr())
		g.WaitAssigned(t, waiting)
		g.ProduceAndConsume(t, false)
	})
}

// With --require-import=false, a sidecar without ACLs for a group serves it as in off mode, and warns once per group. It
// still mirrors the groups that it may use, even without ACLs for its own control group.
func TestGroupsWithoutUpstreamACLsAreServedLocally(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	name := rig.CreateTopic(t, k, "no-acls", 1)
	upstream := rig.NewAdmin(t, k.Addrs())
	rig.SeedOffset(t, upstream, name, 7, "forbidden-1", "forbidden-2")
	// A resource without ACLs is open to everyone. An ACL for another user locks out our clients, which are all
	// anonymous.
	rule := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Groups("forbidden-",
			"__offset_sidecar."+rig.ClusterName(t)).ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpAll).Allow("User:other").AllowHosts()
	}
	created, err := upstream.CreateACLs(rig.Context(t), rule())
	rig.Check(t, err)
	for _, acl := range created {
		rig.Check(t, acl.Err)
	}
	allow := func() {
		_, err := upstream.DeleteACLs(rig.Context(t), rule())
		rig.Check(t, err)
		wait.NoError(t, func() error { return rig.VerifyOffset(t, upstream, "forbidden-1", name, 7) })
	}
	t.Cleanup(func() { _, _ = upstream.DeleteACLs(context.Background(), rule()) }) // t.Context() has ended by then
	wait.NoError(t, func() error {
		if err := rig.VerifyOffset(t, upstream, "forbidden-1", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})

	s := rig.StartSidecar(t, k, append([]string{"--require-import=false"}, rig.FastMirrorFlags...)...)
	local, r := rig.NewAdmin(t, s.Addr()), rig.DialRaw(t, s.Addr())
	rig.Check(t, rig.ExerciseGroup(r, "forbidden-calls", name))
	for _, group := range []string{"forbidden-1", "forbidden-2"} {
		rig.Check(t, rig.VerifyOffset(t, local, group, name, -1))
		for offset := range int64(20) {
			rig.Check(t, r.SimpleCommit(group, name, offset))
		}
		rig.Check(t, rig.VerifyOffset(t, local, group, name, 19))
	}
	rig.Check(t, r.SimpleCommit("allowed", name, 1))
	rig.WaitOffset(t, upstream, "allowed", name, 1) // the other groups would have been mirrored by now
	for _, group := range []string{"forbidden-1", "forbidden-2", "__offset_sidecar." + rig.ClusterName(t)} {
		if warnings := rig.GroupWarnings(s, group); len(warnings) != 1 ||
			!strings.Contains(warnings[0], "missing upstream ACLs") {
			t.Errorf("warnings %q about group %s, want one about missing ACLs", warnings, group)
		}
	}
	allow()
	if err := rig.VerifyOffset(t, upstream, "forbidden-2", name, 7); err != nil {
		t.Error(err)
	}
}
