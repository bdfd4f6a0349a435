//go:build e2e

package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// memberClientIDs returns the client ids of a group's members.
func memberClientIDs(t *testing.T, upstream *kadm.Client, group string) ([]string, error) {
	t.Helper()
	groups, err := upstream.DescribeGroups(waitContext(t), group)
	if err != nil {
		return nil, err
	}
	var ids []string
	for _, m := range groups[group].Members {
		ids = append(ids, m.ClientID)
	}
	return ids, nil
}

// waitClaimed waits until the group's only upstream member is the placeholder member of s, whose client id contains
// the admin address.
func waitClaimed(t *testing.T, upstream *kadm.Client, group, cluster string, s *lab.Sidecar) {
	t.Helper()
	want := "offset-sidecar/" + cluster + "@" + s.AdminAddr()
	if err := wait.Until(func() error {
		ids, err := memberClientIDs(t, upstream, group)
		for i := range ids {
			// The client id has an ";id=" suffix in the lease group, or while another cluster has the same name.
			ids[i], _, _ = strings.Cut(ids[i], ";id=")
		}
		if err == nil && !slices.Equal(ids, []string{want}) {
			err = fmt.Errorf("the upstream group has the members %q, want only %s", ids, want)
		}
		return err
	}); err != nil {
		t.Error(err)
	}
}

// directConsumers returns the clients that tests connect directly to the upstream cluster, by name.
func directConsumers() map[string]client {
	all := map[string]client{}
	for _, name := range []string{"java", "franz-go", "kcat"} {
		all[name] = allClients()[name]
	}
	next := all["java"]
	next.mode = "kip848"
	all["java-kip848"] = next
	return all
}

// expectRefused waits until Kafka has refused the consumer, and checks that it got no partitions and no records.
func (m *member) expectRefused(t *testing.T) {
	t.Helper()
	_, err := m.WaitLine(0, func(line string) bool {
		line = strings.ToLower(strings.NewReplacer("_", "", " ", "").Replace(line))
		return strings.Contains(line, "inconsistentgroupprotocol") || strings.Contains(line, "groupidnotfound")
	})
	check(t, err)
	if owned, got := m.assignment(), m.received(); len(owned)+len(got) > 0 {
		t.Errorf("the refused consumer owned %v and read %d records:\n%s", owned, len(got), m.Tail(30))
	}
}

// Kafka refuses a consumer that bypasses the sidecars, whatever its client library, because it would get partitions
// that others are reading. Read-only tools keep working and the group is not disturbed. After the last sidecar has
// exited, a direct consumer can resume from the group's offsets.
func TestDirectConsumerOfClaimedGroupIsRefused(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, append([]string{"--cluster", "claims"}, fastMirrorFlags...)...)
	upstream := newAdmin(t, k.Addrs())
	g := &testGroup{client: allClients()["franz-go"], addr: s.Addr(),
		topic: createTopic(t, k, "claimed-topic", partitions), group: "claimed", adm: newAdmin(t, s.Addr())}
	t.Cleanup(g.killMembers)
	g.a = g.join(t)
	g.produceAndConsume(t, false)
	before := memberIdentity(t, g.a)
	waitClaimed(t, upstream, g.group, "claims", s)
	for line := range strings.Lines(k.Brokers[0].Tail(10_000)) {
		if strings.Contains(line, "WARN") && strings.Contains(line, "offset-sidecar.claims") {
			t.Errorf("the claim caused a broker warning: %s", line)
		}
	}

	runPhase(t, "refused", directConsumers(), func(t *testing.T, c client) {
		m := c.consume(t, k.Addrs(), g.topic, g.group)
		defer m.Kill()
		m.expectRefused(t)
	})
	if err := dialRaw(t, k.Addrs()).simpleCommit(g.group, g.topic, 0); !errors.Is(err, kerr.UnknownMemberID) {
		t.Errorf("a direct commit returned %v, want UNKNOWN_MEMBER_ID", err)
	}
	g.produceAndConsume(t, false)
	waitCaughtUp(t, upstream, g.group, g.topic)
	out := kafkaTool(t, "", groupsTool, "--bootstrap-server", k.Addrs(), "--describe", "--group", g.group)
	if strings.Count(out, g.topic+" ") != partitions {
		t.Errorf("kafka-consumer-groups does not list every partition of the claimed group:\n%s", out)
	}
	if after := memberIdentity(t, g.a); after != before {
		t.Errorf("the member behind the sidecar changed from %s to %s", before, after)
	}

	g.a.leave(t)
	g.adm.Close()
	if code, err := s.Terminate(); err != nil || code != 0 {
		t.Errorf("exit status %d (%v)", code, err)
	}
	if ids, err := memberClientIDs(t, upstream, g.group); err != nil || len(ids) > 0 {
		t.Errorf("after the sidecar exited, the upstream group still has the members %q (%v)", ids, err)
	}
	g.addr, g.adm = k.Addrs(), upstream
	g.a = g.join(t)
	g.produceAndConsume(t, false)
}

// A direct consumer that retries without a pause, as Spring's does, stays out while the claim moves to another sidecar.
func TestFailoverKeepsDirectConsumersOut(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	c := startCluster(t, k, 3, 3)
	upstream, topic, group := newAdmin(t, k.Addrs()), createTopic(t, k, c.Name, 1), c.Name
	check(t, dialRaw(t, activeSidecar(t, c).Addr()).simpleCommit(group, topic, 1))
	waitClaimed(t, upstream, group, c.Name, activeSidecar(t, c))

	join := kmsg.NewPtrJoinGroupRequest()
	join.Version, join.Group, join.ProtocolType = 3, group, "consumer" // later versions first ask for a member id
	join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 30_000, 30_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	direct := dialRaw(t, k.Addrs())
	ctx, stop := context.WithCancel(t.Context())
	var joins sync.WaitGroup
	defer joins.Wait()
	defer stop()
	joins.Go(func() {
		for ctx.Err() == nil {
			response, err := direct.roundTrip(join, wait.Timeout)
			if err == nil {
				err = kerr.ErrorForCode(response.(*kmsg.JoinGroupResponse).ErrorCode)
			}
			if !errors.Is(err, kerr.InconsistentGroupProtocol) {
				t.Errorf("a direct join returned %v, want INCONSISTENT_GROUP_PROTOCOL", err)
				return
			}
		}
	})

	first := activeSidecar(t, c)
	first.Kill()
	waitClaimed(t, upstream, group, c.Name, activeSidecar(t, c))
	check(t, first.Up())
	check(t, c.WaitSettled(3))
	terminateCleanly(t, activeSidecar(t, c))
	waitClaimed(t, upstream, group, c.Name, activeSidecar(t, c))
}

// A clean exit writes all offsets upstream, however long --mirror-every is.
func TestCleanExitMirrorsAllOffsets(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--mirror-every", "1h")
	name := createTopic(t, k, "clean-exit", 1)
	r := dialRaw(t, s.Addr())
	for offset := range 50 { // the first may be mirrored at once
		for g := range 10 {
			check(t, r.simpleCommit(fmt.Sprint("clean-exit-", g), name, int64(offset)))
		}
	}
	start := time.Now()
	check(t, r.Close())
	code, err := s.Terminate()
	check(t, err)
	if code != 0 {
		t.Errorf("exit status %d", code)
	}
	t.Logf("the sidecar exited in %s", time.Since(start))
	upstream := newAdmin(t, k.Addrs())
	for g := range 10 {
		if err := verifyOffset(t, upstream, fmt.Sprint("clean-exit-", g), name, 49); err != nil {
			t.Error(err)
		}
	}
}

// In import mode, the sidecar assigns none of a group's partitions while it has members upstream, and logs one
// warning. Once those members have left, a waiting consumer resumes from their offsets.
func TestGroupWithUpstreamMembersIsNotServed(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, "--upstream-offsets", "import", "--commit-timeout", "1s")
	all := directConsumers()
	delete(all, "java-kip848") // its group has a different type
	delete(all, "kcat")
	groups := map[string]*testGroup{}
	for name, c := range all {
		g := &testGroup{client: c, addr: k.Addrs(), topic: createTopic(t, k, "taken-"+name, partitions),
			group: "taken-" + name}
		t.Cleanup(g.killMembers)
		groups[name] = g
	}
	runPhase(t, "taken", groups, func(t *testing.T, g *testGroup) {
		g.adm = newAdmin(t, g.addr)
		g.a = g.join(t)
		g.waitAssigned(t, g.a)
		g.produceAndConsume(t, false)
		for _, r := range rejections(g.topic, g.group) {
			r.expect(t, s)
		}
		g.produceAndConsume(t, false)
		if warnings := groupWarnings(s, g.group); len(warnings) != 1 || !strings.Contains(warnings[0], "members") {
			t.Errorf("warnings about the group: %q, want one about its upstream members", warnings)
		}
		waiting := allClients()["franz-go"].consume(t, s.Addr(), g.topic, g.group)
		g.members = append(g.members, waiting)
		g.a.leave(t)
		g.addr, g.adm = s.Addr(), newAdmin(t, s.Addr())
		g.waitAssigned(t, waiting)
		g.produceAndConsume(t, false)
	})
}

// A sidecar without ACLs for a group serves it as with --upstream-offsets off, and warns once per group. It still
// mirrors the groups that it may use, even without ACLs for its own control group.
func TestGroupsWithoutUpstreamACLsAreServedLocally(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	name := createTopic(t, k, "no-acls", 1)
	upstream := newAdmin(t, k.Addrs())
	seedOffset(t, upstream, name, 7, "forbidden-1", "forbidden-2")
	// A resource without ACLs is open to everyone. An ACL for another user locks out our clients, which are all
	// anonymous.
	rule := func() *kadm.ACLBuilder {
		return kadm.NewACLs().Groups("forbidden-",
			"__offset_sidecar."+clusterName(t)).ResourcePatternType(kadm.ACLPatternPrefixed).Operations(kadm.OpAll).Allow("User:other").AllowHosts()
	}
	created, err := upstream.CreateACLs(waitContext(t), rule())
	check(t, err)
	for _, acl := range created {
		check(t, acl.Err)
	}
	allow := func() {
		_, err := upstream.DeleteACLs(waitContext(t), rule())
		check(t, err)
		wait.NoError(t, func() error { return verifyOffset(t, upstream, "forbidden-1", name, 7) })
	}
	t.Cleanup(func() { _, _ = upstream.DeleteACLs(context.Background(), rule()) }) // t.Context() has ended by then
	wait.NoError(t, func() error {
		if err := verifyOffset(t, upstream, "forbidden-1", name, 7); !errors.Is(err, kerr.GroupAuthorizationFailed) {
			return fmt.Errorf("the ACL is not in effect yet: %w", err)
		}
		return nil
	})

	s := startSidecar(t, k, fastMirrorFlags...)
	local, r := newAdmin(t, s.Addr()), dialRaw(t, s.Addr())
	check(t, exerciseGroup(r, "forbidden-calls", name))
	for _, group := range []string{"forbidden-1", "forbidden-2"} {
		check(t, verifyOffset(t, local, group, name, -1))
		for offset := range int64(20) {
			check(t, r.simpleCommit(group, name, offset))
		}
		check(t, verifyOffset(t, local, group, name, 19))
	}
	check(t, r.simpleCommit("allowed", name, 1))
	waitOffset(t, upstream, "allowed", name, 1) // the other groups would have been mirrored by now
	for _, group := range []string{"forbidden-1", "forbidden-2", "__offset_sidecar." + clusterName(t)} {
		if warnings := groupWarnings(s, group); len(warnings) != 1 || !strings.Contains(warnings[0], "missing upstream ACLs") {
			t.Errorf("warnings %q about group %s, want one about missing ACLs", warnings, group)
		}
	}
	allow()
	if err := verifyOffset(t, upstream, "forbidden-2", name, 7); err != nil {
		t.Error(err)
	}
}
