//go:build e2e

package groups

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// lateBy is longer than librdkafka waits for a KIP-848 heartbeat response: the interval, plus up to one second.
const lateBy = 3500 * time.Millisecond

var groupRequests = []kmsg.Key{
	kmsg.JoinGroup, kmsg.SyncGroup, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.ConsumerGroupHeartbeat, kmsg.OffsetFetch,
	kmsg.OffsetCommit,
}

// faultyRelay sits between consumers and a sidecar, and delays or drops the group responses that a test selects.
type faultyRelay struct {
	lab.Relay
	drop bool // close the connection; otherwise delay the response

	mu      sync.Mutex
	selects func(*lab.Exchange) bool
	faults  []string
}

func newFaultyRelay(t *testing.T, target string, drop bool) *faultyRelay {
	t.Helper()
	r := &faultyRelay{drop: drop}
	r.OnResponse = r.onResponse
	rig.Check(t, r.Start(target))
	t.Cleanup(r.Close)
	return r
}

func (r *faultyRelay) onResponse(e *lab.Exchange) error {
	r.mu.Lock()
	selected := r.selects != nil && slices.Contains(groupRequests, e.Key) && r.selects(e)
	if selected {
		r.faults = append(r.faults, e.Key.Name())
	}
	r.mu.Unlock()
	if selected && r.drop {
		return errors.New("dropped")
	}
	if selected {
		time.Sleep(lateBy)
	}
	return nil
}

// during runs step while the selected responses are lost, and returns their names.
func (r *faultyRelay) during(selects func(*lab.Exchange) bool, step func()) []string {
	r.mu.Lock()
	r.selects, r.faults = selects, nil
	r.mu.Unlock()
	step()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.selects = nil
	return r.faults
}

// kthResponse selects the k-th group response, counting from 1. An exchange that repeats an earlier one does not count,
// or routine heartbeats would use up k while a member starts.
func kthResponse(k int) func(*lab.Exchange) bool {
	seen := map[string]bool{}
	return func(e *lab.Exchange) bool {
		exchange := string(e.Request[8:]) + string(e.Response[4:]) // after the correlation ids
		isNew := !seen[exchange]
		seen[exchange] = true
		return isNew && len(seen) == k
	}
}

// newAssignments selects each KIP-848 response that is the first to give a member a different assignment.
func newAssignments() func(*lab.Exchange) bool {
	last := map[string]string{}
	return func(e *lab.Exchange) (changed bool) {
		_ = e.EditResponse(func(response kmsg.Response) {
			if resp, ok := response.(*kmsg.ConsumerGroupHeartbeatResponse); ok && resp.Assignment != nil {
				assignment := fmt.Sprint(resp.Assignment.Topics)
				changed, last[*resp.MemberID] = last[*resp.MemberID] != assignment, assignment
			}
		})
		return changed
	}
}

// lossyGroup is a group whose members reach their sidecar through a faultyRelay.
type lossyGroup struct {
	*rig.TrackedGroup
	relay   *faultyRelay
	sidecar *lab.Sidecar
}

type groupChange struct {
	name string
	run  func()
}

// newLossyGroup starts two members in a group that the sidecar owns.
func newLossyGroup(t *testing.T, g *rig.TrackedGroup, s *lab.Sidecar, drop bool) *lossyGroup {
	t.Helper()
	l := &lossyGroup{TrackedGroup: g, relay: newFaultyRelay(t, s.Addr(), drop), sidecar: s}
	l.Client = l.Client.WithMode(l.Client.Mode, "E2E_CLIENT_ID="+l.GroupID) // a sidecar identifies a process by its client id
	t.Cleanup(l.KillMembers)                                                // before the relay closes
	l.A, l.B = l.JoinAs(t, l.Client, l.relay.Addr()), l.JoinAs(t, l.Client, l.relay.Addr())
	l.WaitStable(t, l.groupType(), l.A, l.B)
	return l
}

func (g *lossyGroup) groupType() string {
	if g.Client.Mode == rig.KIP848 {
		return "consumer"
	}
	return "classic"
}

// changes returns a cycle that leaves the group as it was. Each step waits until every partition has one owner.
func (g *lossyGroup) changes(t *testing.T) []groupChange {
	var third *rig.Member
	migrate := func(subcommand string) func() {
		return func() {
			rig.RunCLI(t, []string{subcommand, g.GroupID, "--execute", "--bootstrap", g.sidecar.Addr()})
			g.WaitStable(t, g.groupType(), g.A, g.B)
		}
	}
	return []groupChange{
		{"join", func() {
			third = g.JoinAs(t, g.Client, g.relay.Addr())
			g.WaitStable(t, g.groupType(), g.A, g.B, third)
		}},
		{"leave", func() {
			third.Leave(t)
			g.WaitStable(t, g.groupType(), g.A, g.B)
		}},
		{"handover", migrate("handover")},
		{"adopt", migrate("adopt")},
	}
}

// checkEveryPartitionIsRead writes to all partitions, and waits until those records are read and committed.
func (g *lossyGroup) checkEveryPartitionIsRead(t *testing.T) {
	t.Helper()
	rig.Produce(t, g.Addr, g.Topic, g.Produced, g.Produced+rig.Partitions)
	g.Produced += rig.Partitions
	g.WaitConsumedAtLeastOnce(t)
}

// TestEveryLostGroupResponseIsSurvived delays or drops the k-th group response of a join, a leave and a migration in
// each direction. The long form tries every k with both faults, until no change takes that many responses. The short
// form tries one fault per client, and one k per change.
func TestEveryLostGroupResponseIsSurvived(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, slices.Concat(rig.FastMirrorFlags, rig.LongSessionFlags)...)
	all := map[string]rig.Client{}
	for name, c := range rig.KIP848Clients() {
		classic := map[string]string{"java": "cooperative", "librdkafka": "eager", "franz-go": "cooperative"}[name]
		for _, c := range []rig.Client{c, c.WithMode(classic, "E2E_SESSION_MS=15000")} {
			if rig.Long || name != "franz-go" {
				all[name+"-"+c.Mode+"-delay"] = c
			}
			if rig.Long || name == "franz-go" {
				all[name+"-"+c.Mode+"-drop"] = c
			}
		}
	}
	rig.RunPhase(t, "lost", rig.NewTrackedGroups(t, k, all, s.Addr(), "lost"), func(t *testing.T, g *rig.TrackedGroup) {
		lossy := newLossyGroup(t, g, s, strings.HasSuffix(g.GroupID, "-drop"))
		for first, faults := 1, 1; faults > 0 && (rig.Long || first == 1); first++ {
			faults = 0
			for i, change := range lossy.changes(t) {
				k := first
				if !rig.Long {
					k = []int{4, 2, 3, 5}[i] // an arbitrary sample
				}
				lost := lossy.relay.during(kthResponse(k), change.run)
				t.Logf("%s, response %d: lost %v", change.name, k, lost)
				faults += len(lost)
				lossy.checkEveryPartitionIsRead(t)
			}
			if first == 1 && faults == 0 {
				t.Error("the relay did not delay or drop any response")
			}
		}
	})
}

// TestLibrdkafkaGetsEveryAssignmentThatItMissed delays the first response with each new assignment until librdkafka
// has given up on it. No member is fenced, so a join moves one partition and a leave moves it back.
func TestLibrdkafkaGetsEveryAssignmentThatItMissed(t *testing.T) {
	t.Parallel()
	rig.LongOnly(t, "it takes half a minute")
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, slices.Concat(rig.FastMirrorFlags, rig.LongSessionFlags)...)
	g := newLossyGroup(t, rig.NewTrackedGroup(t, k, rig.KIP848Clients()["librdkafka"], s.Addr(),
		"missed-assignments"), s, false)
	selects := newAssignments()
	for _, change := range g.changes(t) {
		before := len(g.A.OwnershipChanges()) + len(g.B.OwnershipChanges())
		if lost := g.relay.during(selects, change.run); len(lost) == 0 {
			t.Errorf("%s: the relay did not delay any response", change.name)
		}
		moved := len(g.A.OwnershipChanges()) + len(g.B.OwnershipChanges()) - before
		if (change.name == "join" || change.name == "leave") && moved != 1 {
			t.Errorf("%s: the other members gained or lost %d partitions, want 1", change.name, moved)
		}
		g.checkEveryPartitionIsRead(t)
	}
}

// A member that once had a partition and has none now has nothing to acknowledge when the migration revokes its
// partitions.
func TestGroupWithIdleLibrdkafkaMemberMigrates(t *testing.T) {
	t.Parallel()
	k := rig.SharedKafka(t, lab.Newest)
	s := rig.StartSidecar(t, k, slices.Concat(rig.FastMirrorFlags, rig.LongSessionFlags)...)
	name := rig.CreateTopic(t, k, "idle-member", 1)
	g := &rig.Group{Addr: s.Addr(), Topic: name, GroupID: name, Admin: rig.NewAdmin(t, s.Addr())}
	t.Cleanup(g.KillMembers)
	for _, subcommand := range []string{"handover", "adopt"} {
		// The range assignor gives the partition to the static member whose instance id sorts first.
		for _, instance := range []string{"b", "a"} {
			g.Client = rig.KIP848Clients()["librdkafka"].WithMode(rig.KIP848+":"+instance, "E2E_ASSIGNOR=range")
			m := g.Join(t)
			wait.NoError(t, func() error {
				if len(m.OwnedPartitions()) == 0 {
					return fmt.Errorf("member %s does not have the partition:\n%s", instance, m.Tail(20))
				}
				return nil
			})
			g.A, g.B = m, g.A
		}
		rig.RunCLI(t, []string{subcommand, name, "--execute", "--bootstrap", s.Addr()})
		rig.Produce(t, g.Addr, name, g.Produced, g.Produced+10)
		g.Produced += 10
		g.WaitConsumedAtLeastOnce(t)
		g.A.Leave(t)
		g.B.Leave(t)
		leave := kmsg.NewPtrLeaveGroupRequest() // static members do not leave on close
		leave.Group = name
		leave.Members = []kmsg.LeaveGroupRequestMember{{InstanceID: new("a")}, {InstanceID: new("b")}}
		_, err := leave.RequestWith(rig.Context(t), rig.NewClient(t, s.Addr()))
		rig.Check(t, err)
	}
}
