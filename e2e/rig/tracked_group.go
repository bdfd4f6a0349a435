package rig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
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
	KIP848 = "kip848" // the driver mode for group.protocol=consumer

	// LongSession is a session timeout that outlasts every test. A group that makes progress did not wait for it.
	LongSession = 5 * time.Minute
)

var (
	LongSessionFlags = []string{"--group-consumer-session-timeout", LongSession.String(),
		"--group-consumer-max-session-timeout", LongSession.String()}
	LongClassicSessionEnv = fmt.Sprint("E2E_SESSION_MS=", LongSession.Milliseconds())
)

// TrackedGroup is a group whose members report when they gain and lose partitions. When the test ends, it checks that
// no partition ever had two owners.
type TrackedGroup struct {
	*Group
	cl            *kgo.Client // describes the group
	interruptions []OwnershipChange
}

// OwnershipChange is a "gains" or "loses" line. If partition is empty, the test killed or paused the member.
type OwnershipChange struct {
	at        int64
	member    *Member
	gained    bool
	partition string
}

// NewTrackedGroup creates a topic and returns a group of the same name, without members.
func NewTrackedGroup(t *testing.T, k *lab.Kafka, c Client, addr, name string) *TrackedGroup {
	t.Helper()
	g := &TrackedGroup{Group: &Group{Client: c, Topic: CreateTopic(t, k, name, Partitions), GroupID: name}}
	g.ConnectTo(t, addr)
	t.Cleanup(func() {
		g.KillMembers()
		g.checkSingleOwnership(t)
		for i, m := range g.Members {
			if t.Failed() {
				t.Logf("%s, member %d: %s %s:\n%s", name, i, m.Name, m.Client.Mode, RecentOutput(m))
			}
		}
	})
	return g
}

// NewTrackedGroups returns one group per client.
func NewTrackedGroups(t *testing.T, k *lab.Kafka, clients map[string]Client, addr, prefix string) map[string]*TrackedGroup {
	t.Helper()
	all := map[string]*TrackedGroup{}
	for name, c := range clients {
		all[name] = NewTrackedGroup(t, k, c, addr, prefix+"-"+name)
	}
	return all
}

// ConnectTo sets the address that the test produces to and queries, and that join uses.
func (g *TrackedGroup) ConnectTo(t *testing.T, addr string) {
	t.Helper()
	g.Addr, g.cl, g.Admin = addr, NewClient(t, addr), NewAdmin(t, addr)
}

// JoinAs starts a member with the given client and address.
func (g *TrackedGroup) JoinAs(t *testing.T, c Client, addr string) *Member {
	t.Helper()
	m := c.Consume(t, addr, g.Topic, g.GroupID)
	g.Members = append(g.Members, m)
	return m
}

// JoinByPattern starts a member that subscribes to all topics whose names start with the group's topic.
func (g *TrackedGroup) JoinByPattern(t *testing.T, addr string) *Member {
	t.Helper()
	m := g.Client.Consume(t, addr, "^"+g.Topic+".*", g.GroupID)
	g.Members = append(g.Members, m)
	return m
}

// Interrupt kills or pauses a member, and records that its partitions may move without a "loses" line.
func (g *TrackedGroup) Interrupt(t *testing.T, m *Member, sig syscall.Signal) {
	t.Helper()
	Check(t, m.Signal(sig))
	g.interruptions = append(g.interruptions, OwnershipChange{at: time.Now().UnixMicro(), member: m})
	if sig == syscall.SIGKILL {
		<-m.Done()
	}
}

// checkSingleOwnership replays the members' ownership changes in time order. They share one clock, and each member
// prints "loses" before it reports the revocation to its coordinator.
func (g *TrackedGroup) checkSingleOwnership(t *testing.T) {
	t.Helper()
	all := slices.Clone(g.interruptions)
	for _, m := range g.Members {
		all = append(all, m.OwnershipChanges()...)
	}
	slices.SortStableFunc(all, func(a, b OwnershipChange) int { return cmp.Compare(a.at, b.at) })
	owners := map[string]*Member{}
	for _, c := range all {
		switch owner := owners[c.partition]; {
		case c.partition == "":
			maps.DeleteFunc(owners, func(_ string, m *Member) bool { return m == c.member })
		case c.gained && owner != nil && owner != c.member:
			t.Errorf("at %d, member %d gained %s while member %d still owned it", c.at,
				slices.Index(g.Members, c.member), c.partition, slices.Index(g.Members, owner))
			fallthrough
		case c.gained:
			owners[c.partition] = c.member
		case owner == c.member:
			delete(owners, c.partition)
		}
	}
}

// WaitStable waits until the group is stable, has the wanted type and consists of exactly these members, with the
// partitions spread evenly. It returns a summary that any rebalance would change.
func (g *TrackedGroup) WaitStable(t *testing.T, wantType string, members ...*Member) (state string) {
	t.Helper()
	wait.NoError(t, func() error {
		var all []string
		for _, m := range members {
			owned := m.OwnedPartitions()
			if !m.Alive() {
				t.Fatalf("%s exited:\n%s", m.Name, RecentOutput(m))
			}
			if len(owned) < Partitions/len(members) {
				return fmt.Errorf("%s owns only %v", m.Name, owned)
			}
			all = append(all, owned...)
		}
		if slices.Sort(all); len(all) != Partitions || len(slices.Compact(slices.Clone(all))) != Partitions {
			return fmt.Errorf("the members own %v, want each partition once", all)
		}
		ids, epoch, err := g.describe(t, wantType)
		if err == nil && len(ids) != len(members) {
			err = fmt.Errorf("the members are %v", ids)
		}
		state = fmt.Sprint("epoch ", epoch, " of ", ids, ", changes")
		for _, m := range members {
			state += fmt.Sprint(" ", len(m.OwnershipChanges()))
		}
		return err
	})
	return state
}

// describe returns the group's member ids and, for a KIP-848 group, its epoch. It fails unless the group is stable
// and has the wanted type.
func (g *TrackedGroup) describe(t *testing.T, wantType string) (ids []string, epoch int32, err error) {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{g.GroupID}
	resp, err := req.RequestWith(Context(t), g.cl)
	if err != nil {
		return nil, 0, err
	}
	described := resp.Groups[0]
	state, gotType := described.State, "consumer"
	for _, m := range described.Members {
		ids = append(ids, m.MemberID)
	}
	if err = kerr.ErrorForCode(described.ErrorCode); err == kerr.GroupIDNotFound {
		groups, describeErr := g.Admin.DescribeGroups(Context(t), g.GroupID)
		state, gotType, err = groups[g.GroupID].State, "classic", describeErr
		for _, m := range groups[g.GroupID].Members {
			ids = append(ids, m.MemberID)
		}
	}
	if err == nil && (state != "Stable" || gotType != wantType) {
		err = fmt.Errorf("the group has state %s and type %s", state, gotType)
	}
	slices.Sort(ids)
	return ids, described.Epoch, err
}

// CheckNoRebalance checks that the group still consumes and has not rebalanced. The argument before is the summary from
// an earlier call to WaitStable.
func (g *TrackedGroup) CheckNoRebalance(t *testing.T, before, wantType string, members ...*Member) {
	t.Helper()
	g.ProduceAndConsume(t, false)
	if after := g.WaitStable(t, wantType, members...); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
}

// ProduceDuring produces records while action runs, and then waits until each was read at least once. Duplicates are
// allowed, because a member may read records that it can no longer commit.
func (g *TrackedGroup) ProduceDuring(t *testing.T, k *lab.Kafka, action func()) {
	t.Helper()
	cl := NewClient(t, k.Addrs(), kgo.DefaultProduceTopic(g.Topic), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	done := make(chan struct{})
	var writer sync.WaitGroup
	write := func() {
		if err := cl.ProduceSync(t.Context(), kgo.KeyStringRecord(fmt.Sprint("k", g.Produced), "v")).FirstErr(); err != nil {
			t.Errorf("produce: %v", err)
		}
		g.Produced++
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
	for range Partitions { // drivers do not retry a commit that failed in a rebalance; cause a new one
		write()
	}
	g.WaitConsumedAtLeastOnce(t)
}
