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
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	kip848 = "kip848" // the drivers' flavour for group.protocol=consumer

	patience = 40 * time.Second
	// endless is a session that no test waits out: a group that goes on has not waited for its end.
	endless = 5 * time.Minute
)

var (
	endlessSessions = []string{"--group-consumer-session-timeout", endless.String(), "--group-consumer-max-session-timeout", endless.String()}
	endlessClassic  = fmt.Sprint("E2E_SESSION_MS=", endless.Milliseconds())
)

// speakers are the client libraries that have the consumer protocol, with it.
func speakers() map[string]client {
	return map[string]client{
		"java":       {name: "java", flavour: kip848, command: javaDriver},
		"librdkafka": {name: "librdkafka", flavour: kip848, command: pythonCopier("librdkafka.py")},
		"franz-go":   {name: "franz-go", flavour: kip848, command: franzDriver},
	}
}

// as is the same library with another flavour, and more in its environment.
func (c client) as(flavour string, env ...string) client {
	c.flavour, c.env = flavour, slices.Concat(c.env, env)
	return c
}

// crew is a group whose members say when they gain and lose partitions. At the test's end none may have had two owners.
type crew struct {
	*life
	cl       *kgo.Client // looks at the group
	silenced []change
}

// change is a line "gains" or "loses". One without a partition is the test's: the member was killed or stopped.
type change struct {
	at        int64
	who       *member
	gains     bool
	partition string
}

// newCrew makes a topic of the group's name.
func newCrew(t *testing.T, k *lab.Kafka, c client, addr, name string) *crew {
	t.Helper()
	g := &crew{life: &life{client: c, topic: topic(t, k, name, partitions), group: name}}
	g.lookThrough(t, addr)
	t.Cleanup(func() {
		g.end()
		g.neverTwoOwners(t)
		for i, m := range g.members {
			if t.Failed() {
				t.Logf("%s, member %d: %s %s:\n%s", name, i, m.Name, m.client.flavour, said(m))
			}
		}
	})
	return g
}

// crews are one for each of these clients.
func crews(t *testing.T, k *lab.Kafka, clients map[string]client, addr, prefix string) map[string]*crew {
	t.Helper()
	all := map[string]*crew{}
	for name, c := range clients {
		all[name] = newCrew(t, k, c, addr, prefix+"-"+name)
	}
	return all
}

// lookThrough sets where the test writes and asks, and where members join unless they are told another address.
func (g *crew) lookThrough(t *testing.T, addr string) {
	t.Helper()
	g.addr, g.cl, g.adm = addr, franz(t, addr), admin(t, addr)
}

func (g *crew) joinAs(t *testing.T, c client, addr string) *member {
	t.Helper()
	m := c.consume(t, addr, g.topic, g.group)
	g.members = append(g.members, m)
	return m
}

// joinByPattern subscribes to all topics that begin as the group's own.
func (g *crew) joinByPattern(t *testing.T, addr string) *member {
	t.Helper()
	m := g.client.consume(t, addr, "^"+g.topic+".*", g.group)
	g.members = append(g.members, m)
	return m
}

// silence kills or stops a member: its partitions may go to others without a word from it.
func (g *crew) silence(t *testing.T, m *member, by syscall.Signal) {
	t.Helper()
	check(t, m.Signal(by))
	g.silenced = append(g.silenced, change{at: time.Now().UnixMicro(), who: m})
	if by == syscall.SIGKILL {
		<-m.Ended()
	}
}

func (m *member) changes() (all []change) {
	for _, line := range m.Lines() {
		c, what := change{who: m}, ""
		if n, _ := fmt.Sscanf(line, "%s %d %s", &what, &c.at, &c.partition); n == 3 && (what == "gains" || what == "loses") {
			c.gains = what == "gains"
			all = append(all, c)
		}
	}
	return all
}

// holds is what the member has gained and not lost, as topic/partition.
func (m *member) holds() []string {
	held := map[string]bool{}
	for _, c := range m.changes() {
		if held[c.partition] = true; !c.gains {
			delete(held, c.partition)
		}
	}
	return slices.Sorted(maps.Keys(held))
}

// neverTwoOwners goes by the members' own times, which are of one clock: each says "loses" before it tells its coordinator.
func (g *crew) neverTwoOwners(t *testing.T) {
	t.Helper()
	all := slices.Clone(g.silenced)
	for _, m := range g.members {
		all = append(all, m.changes()...)
	}
	slices.SortStableFunc(all, func(a, b change) int { return cmp.Compare(a.at, b.at) })
	owners := map[string]*member{}
	for _, c := range all {
		switch owner := owners[c.partition]; {
		case c.partition == "":
			maps.DeleteFunc(owners, func(_ string, m *member) bool { return m == c.who })
		case c.gains && owner != nil && owner != c.who:
			t.Errorf("at %d member %d gained %s, which member %d had", c.at, slices.Index(g.members, c.who), c.partition, slices.Index(g.members, owner))
			fallthrough
		case c.gains:
			owners[c.partition] = c.who
		case owner == c.who:
			delete(owners, c.partition)
		}
	}
}

// rests waits until the group is stable, of that type, and has just these members, who share the topic evenly. It gives what a
// rebalance would change.
func (g *crew) rests(t *testing.T, kind string, members ...*member) (state string) {
	t.Helper()
	check(t, lab.Eventually(patience, func() error {
		var all []string
		for _, m := range members {
			holds := m.holds()
			if !m.Alive() {
				t.Fatalf("%s has ended:\n%s", m.Name, said(m))
			}
			if len(holds) < partitions/len(members) {
				return fmt.Errorf("%s holds %v", m.Name, holds)
			}
			all = append(all, holds...)
		}
		if slices.Sort(all); len(all) != partitions || len(slices.Compact(slices.Clone(all))) != partitions {
			return fmt.Errorf("the members hold %v", all)
		}
		ids, epoch, err := g.describe(t, kind)
		if err == nil && len(ids) != len(members) {
			err = fmt.Errorf("the members are %v", ids)
		}
		state = fmt.Sprint("epoch ", epoch, " of ", ids, ", changes")
		for _, m := range members {
			state += fmt.Sprint(" ", len(m.changes()))
		}
		return err
	}))
	return state
}

// describe gives the member ids of a group that is stable and of that type, and the epoch of a consumer group.
func (g *crew) describe(t *testing.T, kind string) (ids []string, epoch int32, err error) {
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{g.group}
	resp, err := req.RequestWith(within(t, 10*time.Second), g.cl)
	if err != nil {
		return nil, 0, err
	}
	of := resp.Groups[0]
	state, is := of.State, "consumer"
	for _, m := range of.Members {
		ids = append(ids, m.MemberID)
	}
	if err = kerr.ErrorForCode(of.ErrorCode); err == kerr.GroupIDNotFound {
		groups, failed := g.adm.DescribeGroups(within(t, 10*time.Second), g.group)
		state, is, err = groups[g.group].State, "classic", failed
		for _, m := range groups[g.group].Members {
			ids = append(ids, m.MemberID)
		}
	}
	if err == nil && (state != "Stable" || is != kind) {
		err = fmt.Errorf("the group is %s, and of the type %s", state, is)
	}
	slices.Sort(ids)
	return ids, of.Epoch, err
}

// stays checks that the group reads on, and has had no rebalance since rests gave that state.
func (g *crew) stays(t *testing.T, before, kind string, members ...*member) {
	t.Helper()
	g.more(t, false)
	if after := g.rests(t, kind, members...); after != before {
		t.Errorf("before: %s\nafter:  %s", before, after)
	}
}

// flows writes records while something happens, and then waits until each was read. A member may read what it cannot commit any
// more, so some are read twice.
func (g *crew) flows(t *testing.T, k *lab.Kafka, happens func()) {
	t.Helper()
	cl := franz(t, k.Addrs(), kgo.DefaultProduceTopic(g.topic), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	done := make(chan struct{})
	var writer sync.WaitGroup
	write := func() {
		if err := cl.ProduceSync(t.Context(), kgo.KeyStringRecord(fmt.Sprint("k", g.produced), "v")).FirstErr(); err != nil {
			t.Errorf("writing: %v", err)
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
		happens()
	}()
	for range partitions { // a driver does not repeat a commit that a rebalance has refused: these make up for it
		write()
	}
	g.skipsNothing(t)
}

// command runs one of our own, which must succeed, and print all these words.
func command(t *testing.T, args []string, wants ...string) {
	t.Helper()
	out, err := tryCommand(t, args...)
	check(t, err)
	says(t, out, wants...)
}

func tryCommand(t *testing.T, args ...string) (string, error) {
	t.Helper()
	binary, err := lab.Binary()
	check(t, err)
	return lab.Run(2*time.Minute, nil, binary, args...)
}

func says(t *testing.T, out string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
}
