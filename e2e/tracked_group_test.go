//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	kip848 = "kip848" // the driver mode for group.protocol=consumer

	// longSession is a session timeout that outlasts every test. A group that makes progress did not wait for it.
	longSession = 10 * time.Minute
)

var (
	longSessionFlags = []string{"--group-consumer-session-timeout", longSession.String(),
		"--group-consumer-max-session-timeout", longSession.String()}
	longClassicSessionEnv = fmt.Sprint("E2E_SESSION_MS=", longSession.Milliseconds())
)

// kip848Clients returns the client libraries that support KIP-848, configured to use it.
func kip848Clients() map[string]client {
	return map[string]client{
		"java":       {name: "java", mode: kip848, command: javaDriver},
		"librdkafka": {name: "librdkafka", mode: kip848, command: pythonScript("librdkafka.py")},
		"franz-go":   {name: "franz-go", mode: kip848, command: franzDriver},
	}
}

// withMode returns a copy of c with another consumer mode and extra environment variables.
func (c client) withMode(mode string, env ...string) client {
	c.mode, c.env = mode, slices.Concat(c.env, env)
	return c
}

// trackedGroup is a group whose members report when they gain and lose partitions. When the test ends, it checks that
// no partition ever had two owners.
type trackedGroup struct {
	*testGroup
	cl            *kgo.Client // describes the group
	interruptions []ownershipChange
}

// ownershipChange is a "gains" or "loses" line. If partition is empty, the test killed or paused the member.
type ownershipChange struct {
	at        int64
	member    *member
	gained    bool
	partition string
}

// newTrackedGroup creates a topic and returns a group of the same name, without members.
func newTrackedGroup(t *testing.T, k *lab.Kafka, c client, addr, name string) *trackedGroup {
	t.Helper()
	g := &trackedGroup{testGroup: &testGroup{client: c, topic: createTopic(t, k, name, partitions), group: name}}
	g.connectTo(t, addr)
	t.Cleanup(func() {
		g.killMembers()
		g.checkSingleOwnership(t)
		for i, m := range g.members {
			if t.Failed() {
				t.Logf("%s, member %d: %s %s:\n%s", name, i, m.Name, m.client.mode, recentOutput(m))
			}
		}
	})
	return g
}

// newTrackedGroups returns one group per client.
func newTrackedGroups(t *testing.T, k *lab.Kafka, clients map[string]client, addr, prefix string) map[string]*trackedGroup {
	t.Helper()
	all := map[string]*trackedGroup{}
	for name, c := range clients {
		all[name] = newTrackedGroup(t, k, c, addr, prefix+"-"+name)
	}
	return all
}

// connectTo sets the address that the test produces to and queries, and that join uses.
func (g *trackedGroup) connectTo(t *testing.T, addr string) {
	t.Helper()
	g.addr, g.cl, g.adm = addr, newClient(t, addr), newAdmin(t, addr)
}

func (g *trackedGroup) joinAs(t *testing.T, c client, addr string) *member {
	t.Helper()
	m := c.consume(t, addr, g.topic, g.group)
	g.members = append(g.members, m)
	return m
}

// joinByPattern starts a member that subscribes to all topics whose names start with the group's topic.
func (g *trackedGroup) joinByPattern(t *testing.T, addr string) *member {
	t.Helper()
	m := g.client.consume(t, addr, "^"+g.topic+".*", g.group)
	g.members = append(g.members, m)
	return m
}

// interrupt kills or pauses a member, and records that its partitions may move without a "loses" line.
func (g *trackedGroup) interrupt(t *testing.T, m *member, sig syscall.Signal) {
	t.Helper()
	check(t, m.Signal(sig))
	g.interruptions = append(g.interruptions, ownershipChange{at: time.Now().UnixMicro(), member: m})
	if sig == syscall.SIGKILL {
		<-m.Done()
	}
}

func (m *member) ownershipChanges() (all []ownershipChange) {
	for _, line := range m.Lines() {
		c, what := ownershipChange{member: m}, ""
		if n, _ := fmt.Sscanf(line, "%s %d %s", &what, &c.at, &c.partition); n == 3 && (what == "gains" || what == "loses") {
			c.gained = what == "gains"
			all = append(all, c)
		}
	}
	return all
}

// ownedPartitions returns the partitions that the member has gained and not lost, as topic/partition.
func (m *member) ownedPartitions() []string {
	owned := map[string]bool{}
	for _, c := range m.ownershipChanges() {
		if owned[c.partition] = true; !c.gained {
			delete(owned, c.partition)
		}
	}
	return slices.Sorted(maps.Keys(owned))
}

// checkSingleOwnership replays the members' ownership changes in time order. They share one clock, and each member
// prints "loses" before it reports the revocation to its coordinator.
func (g *trackedGroup) checkSingleOwnership(t *testing.T) {
	t.Helper()
	all := slices.Clone(g.interruptions)
	for _, m := range g.members {
		all = append(all, m.ownershipChanges()...)
	}
	slices.SortStableFunc(all, func(a, b ownershipChange) int { return cmp.Compare(a.at, b.at) })
	owners := map[string]*member{}
	for _, c := range all {
		switch owner := owners[c.partition]; {
		case c.partition == "":
			maps.DeleteFunc(owners, func(_ string, m *member) bool { return m == c.member })
		case c.gained && owner != nil && owner != c.member:
			t.Errorf("at %d, member %d gained %s while member %d still owned it", c.at,
				slices.Index(g.members, c.member), c.partition, slices.Index(g.members, owner))
			fallthrough
		case c.gained:
			owners[c.partition] = c.member
		case owner == c.member:
			delete(owners, c.partition)
		}
	}
}

// waitStable waits until the group is stable, has the wanted type and consists of exactly these members, with the
// partitions spread evenly. It returns a summary that any rebalance would change.
func (g *trackedGroup) waitStable(t *testing.T, wantType string, members ...*member) (state string) {
	t.Helper()
	wait.NoError(t, func() error {
		var all []string
		for _, m := range members {
			owned := m.ownedPartitions()
			if !m.Alive() {
				t.Fatalf("%s exited:\n%s", m.Name, recentOutput(m))
			}
			if len(owned) < partitions/len(members) {
				return fmt.Errorf("%s owns only %v", m.Name, owned)
			}
			all = append(all, owned...)
		}
		if slices.Sort(all); len(all) != partitions || len(slices.Compact(slices.Clone(all))) != partitions {
			return fmt.Errorf("the members own %v, want each partition once", all)
		}
		ids, epoch, err := g.describe(t, wantType)
		if err == nil && len(ids) != len(members) {
			err = fmt.Errorf("the members are %v", ids)
		}
		state = fmt.Sprint("epoch ", epoch, " of ", ids, ", changes")
		for _, m := range members {
			state += fmt.Sprint(" ", len(m.ownershipChanges()))
		}
		return err
	})
	return state
}

// describe returns the group's member ids and, for a KIP-848 group, its epoch. It fails unless the group is stable
// and has the wanted type.
func (g *trackedGroup) describe(t *testing.T, wantType string) (ids []string, epoch int32, err error) {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{g.group}
	resp, err := req.RequestWith(waitContext(t), g.cl)
	if err != nil {
		return nil, 0, err
	}
	described := resp.Groups[0]
	state, gotType := described.State, "consumer"
	for _, m := range described.Members {
		ids = append(ids, m.MemberID)
	}
	if err = kerr.ErrorForCode(described.ErrorCode); err == kerr.GroupIDNotFound {
		groups, describeErr := g.adm.DescribeGroups(waitContext(t), g.group)
		state, gotType, err = groups[g.group].State, "classic", describeErr
		for _, m := range groups[g.group].Members {
			ids = append(ids, m.MemberID)
		}
	}
	if err == nil && (state != "Stable" || gotType != wantType) {
		err = fmt.Errorf("the group has state %s and type %s", state, gotType)
	}
	slices.Sort(ids)
	return ids, described.Epoch, err
}

// checkNoRebalance checks that the group still consumes and has not rebalanced. The argument before is the summary from
// an earlier call to waitStable.
func (g *trackedGroup) checkNoRebalance(t *testing.T, before, wantType string, members ...*member) {
	t.Helper()
	g.produceAndConsume(t, false)
	if after := g.waitStable(t, wantType, members...); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
}

// produceDuring produces records while action runs, and then waits until each was read at least once. Duplicates are
// allowed, because a member may read records that it can no longer commit.
func (g *trackedGroup) produceDuring(t *testing.T, k *lab.Kafka, action func()) {
	t.Helper()
	cl := newClient(t, k.Addrs(), kgo.DefaultProduceTopic(g.topic), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	done := make(chan struct{})
	var writer sync.WaitGroup
	write := func() {
		if err := cl.ProduceSync(t.Context(), kgo.KeyStringRecord(fmt.Sprint("k", g.produced), "v")).FirstErr(); err != nil {
			t.Errorf("produce: %v", err)
		}
		g.produced++
	}
	writer.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); ; write() {
			select {
			case <-tick:
			case <-done:
				return
			}
		}
	})
	func() {
		defer writer.Wait()
		defer close(done)
		action()
	}()
	for range partitions { // drivers do not retry a commit that failed in a rebalance; cause a new one
		write()
	}
	g.waitConsumedAtLeastOnce(t)
}

// runCLI runs an offset-sidecar subcommand and checks that it succeeds and prints all of wants.
func runCLI(t *testing.T, args []string, wants ...string) {
	t.Helper()
	out, err := tryCLI(t, args...)
	check(t, err)
	checkContains(t, out, wants...)
}

func tryCLI(t *testing.T, args ...string) (string, error) {
	t.Helper()
	binary, err := lab.Binary()
	check(t, err)
	return lab.Run(nil, binary, args...)
}

// checkContains checks that out contains all of wants, treating any run of whitespace as one space.
func checkContains(t *testing.T, out string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("missing %q in:\n%s", want, out)
		}
	}
}
