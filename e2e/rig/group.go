package rig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	Partitions = 4
	BatchSize  = 100 // records written in each phase
)

// Group is a consumer group of one client library, with its topic. It checks that every record is read exactly
// once while members join, leave and are killed.
type Group struct {
	Client   Client
	Addr     string
	Topic    string
	GroupID  string
	Admin    *kadm.Client
	Produced int
	Members  []*Member // including those that have exited
	A, B     *Member
}

// ProduceAndConsume produces one batch and calls WaitConsumed. It produces with the group's own client library if
// withOwnClient is set, and otherwise with franz-go.
func (g *Group) ProduceAndConsume(t *testing.T, withOwnClient bool) {
	t.Helper()
	if withOwnClient {
		g.Client.produceKeys(t, g.Addr, g.Topic, g.Produced, g.Produced+BatchSize)
	} else {
		Produce(t, g.Addr, g.Topic, g.Produced, g.Produced+BatchSize)
	}
	g.Produced += BatchSize
	g.WaitConsumed(t)
}

// WaitConsumed waits until all records are read and committed, and checks that none was skipped or read twice.
func (g *Group) WaitConsumed(t *testing.T) {
	t.Helper()
	defer func() {
		for _, m := range g.Members {
			if t.Failed() {
				t.Logf("%s (alive: %v) owns %v:\n%s", m.Name, m.Alive(), m.Assignment(), m.Tail(25))
			}
		}
	}()
	wait.NoError(t, func() error {
		if n := len(g.Received()); n < g.Produced {
			return fmt.Errorf("%d of %d records read", n, g.Produced)
		}
		return nil
	})
	next := map[int]int64{}
	for _, p := range g.Received() {
		if p.Offset != next[p.Partition] {
			t.Fatalf("partition %d: read offset %d, want %d", p.Partition, p.Offset, next[p.Partition])
		}
		next[p.Partition]++
	}
	WaitCaughtUp(t, g.Admin, g.GroupID, g.Topic)
}

// Received returns the records that all members have printed, sorted.
func (g *Group) Received() []Position {
	var all []Position
	for _, m := range g.Members {
		all = append(all, m.Received()...)
	}
	slices.SortFunc(all, func(a, b Position) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	return all
}

// Join starts a new member.
func (g *Group) Join(t *testing.T) *Member {
	t.Helper()
	m := g.Client.Consume(t, g.Addr, g.Topic, g.GroupID)
	g.Members = append(g.Members, m)
	return m
}

// WaitAssigned waits until these members own all partitions between them, and each owns at least one.
func (g *Group) WaitAssigned(t *testing.T, members ...*Member) {
	t.Helper()
	err := wait.Until(func() error {
		seen := map[string]bool{}
		for _, m := range members {
			owned := m.Assignment()
			if len(owned) == 0 {
				return fmt.Errorf("%s owns nothing", m.Name)
			}
			for _, p := range owned {
				if seen[p] {
					return fmt.Errorf("partition %s has two owners", p)
				}
				seen[p] = true
			}
		}
		if len(seen) != Partitions {
			return fmt.Errorf("owned: %v", slices.Sorted(maps.Keys(seen)))
		}
		return nil
	})
	if err != nil {
		for _, m := range members {
			t.Logf("%s:\n%s", m.Name, m.Tail(30))
		}
		t.Fatal(err)
	}
}

// KillMembers kills the members that are still running.
func (g *Group) KillMembers() {
	for _, m := range g.Members {
		if m.Alive() {
			m.Kill()
		}
	}
}

// WaitConsumedAtLeastOnce waits until each record was read at least once and all are committed.
func (g *Group) WaitConsumedAtLeastOnce(t *testing.T) {
	t.Helper()
	if err := wait.Until(func() error {
		next, twice := map[int]int64{}, 0
		for _, p := range g.Received() {
			switch expected := next[p.Partition]; {
			case p.Offset > expected:
				return fmt.Errorf("offset %d of partition %d was skipped", expected, p.Partition)
			case p.Offset < expected:
				twice++
			default:
				next[p.Partition]++
			}
		}
		all := 0
		for _, n := range next {
			all += int(n)
		}
		if all < g.Produced {
			return fmt.Errorf("%d of %d records read", all, g.Produced)
		}
		t.Logf("%d records read, %d of them twice", all, twice)
		return nil
	}); err != nil {
		for _, m := range g.Members {
			t.Logf("%s (alive: %v) owns %v:\n%s", m.Name, m.Alive(), m.Assignment(), m.Tail(25))
		}
		t.Fatal(err)
	}
	WaitCaughtUp(t, g.Admin, g.GroupID, g.Topic)
}
