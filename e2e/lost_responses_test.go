//go:build e2e

package e2e

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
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
	check(t, r.Start(target))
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

// kthResponse selects the k-th group response, counting from 1.
func kthResponse(k int) func(*lab.Exchange) bool {
	return func(*lab.Exchange) bool {
		k--
		return k == 0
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
	*trackedGroup
	relay   *faultyRelay
	sidecar *lab.Sidecar
}

type groupChange struct {
	name string
	run  func()
}

// newLossyGroup starts two members in a group that the sidecar owns.
func newLossyGroup(t *testing.T, g *trackedGroup, s *lab.Sidecar, drop bool) *lossyGroup {
	t.Helper()
	l := &lossyGroup{trackedGroup: g, relay: newFaultyRelay(t, s.Addr(), drop), sidecar: s}
	l.client = l.client.withMode(l.client.mode, "E2E_CLIENT_ID="+l.group) // a sidecar identifies a process by its client id
	t.Cleanup(l.killMembers)                                              // before the relay closes
	l.a, l.b = l.joinAs(t, l.client, l.relay.Addr()), l.joinAs(t, l.client, l.relay.Addr())
	l.waitStable(t, l.groupType(), l.a, l.b)
	return l
}

func (g *lossyGroup) groupType() string {
	if g.client.mode == kip848 {
		return "consumer"
	}
	return "classic"
}

// changes returns a cycle that leaves the group as it was. Each step waits until every partition has one owner.
func (g *lossyGroup) changes(t *testing.T) []groupChange {
	var third *member
	migrate := func(subcommand string) func() {
		return func() {
			runCLI(t, []string{subcommand, g.group, "--execute", "--bootstrap", g.sidecar.Addr()})
			g.waitStable(t, g.groupType(), g.a, g.b)
		}
	}
	return []groupChange{
		{"join", func() {
			third = g.joinAs(t, g.client, g.relay.Addr())
			g.waitStable(t, g.groupType(), g.a, g.b, third)
		}},
		{"leave", func() {
			third.leave(t)
			g.waitStable(t, g.groupType(), g.a, g.b)
		}},
		{"handover", migrate("handover")},
		{"adopt", migrate("adopt")},
	}
}

// checkEveryPartitionIsRead writes to all partitions, and waits until those records are read and committed.
func (g *lossyGroup) checkEveryPartitionIsRead(t *testing.T) {
	t.Helper()
	produce(t, g.addr, g.topic, g.produced, g.produced+partitions)
	g.produced += partitions
	g.waitConsumedAtLeastOnce(t)
}

// TestEveryLostGroupResponseIsSurvived delays or drops the k-th group response of a join, a leave and a migration in
// each direction. The long form tries every k with both faults, until no change takes that many responses. The short
// form tries one fault per client, and one k per change.
func TestEveryLostGroupResponseIsSurvived(t *testing.T) {
	t.Parallel()
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, slices.Concat(fastMirrorFlags, longSessionFlags)...)
	all := map[string]client{}
	for name, c := range kip848Clients() {
		classic := map[string]string{"java": "cooperative", "librdkafka": "eager", "franz-go": "cooperative"}[name]
		for _, c := range []client{c, c.withMode(classic, "E2E_SESSION_MS=15000")} {
			if long || name != "franz-go" {
				all[name+"-"+c.mode+"-delay"] = c
			}
			if long || name == "franz-go" {
				all[name+"-"+c.mode+"-drop"] = c
			}
		}
	}
	runPhase(t, "lost", newTrackedGroups(t, k, all, s.Addr(), "lost"), func(t *testing.T, g *trackedGroup) {
		lossy := newLossyGroup(t, g, s, strings.HasSuffix(g.group, "-drop"))
		for first, faults := 1, 1; faults > 0 && (long || first == 1); first++ {
			faults = 0
			for i, change := range lossy.changes(t) {
				k := first
				if !long {
					k = []int{4, 2, 3, 5}[i] // an arbitrary sample; routine heartbeats count too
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
	longOnly(t, "it takes half a minute")
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, slices.Concat(fastMirrorFlags, longSessionFlags)...)
	g := newLossyGroup(t, newTrackedGroup(t, k, kip848Clients()["librdkafka"], s.Addr(), "missed-assignments"), s, false)
	selects := newAssignments()
	for _, change := range g.changes(t) {
		before := len(g.a.ownershipChanges()) + len(g.b.ownershipChanges())
		if lost := g.relay.during(selects, change.run); len(lost) == 0 {
			t.Errorf("%s: the relay did not delay any response", change.name)
		}
		moved := len(g.a.ownershipChanges()) + len(g.b.ownershipChanges()) - before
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
	k := sharedKafka(t, lab.Newest)
	s := startSidecar(t, k, slices.Concat(fastMirrorFlags, longSessionFlags)...)
	name := createTopic(t, k, "idle-member", 1)
	g := &testGroup{addr: s.Addr(), topic: name, group: name, adm: newAdmin(t, s.Addr())}
	t.Cleanup(g.killMembers)
	for _, subcommand := range []string{"handover", "adopt"} {
		// The range assignor gives the partition to the static member whose instance id sorts first.
		for _, instance := range []string{"b", "a"} {
			g.client = kip848Clients()["librdkafka"].withMode(kip848+":"+instance, "E2E_ASSIGNOR=range")
			m := g.join(t)
			wait.NoError(t, func() error {
				if len(m.ownedPartitions()) == 0 {
					return fmt.Errorf("member %s does not have the partition:\n%s", instance, m.Tail(20))
				}
				return nil
			})
			g.a, g.b = m, g.a
		}
		runCLI(t, []string{subcommand, name, "--execute", "--bootstrap", s.Addr()})
		produce(t, g.addr, name, g.produced, g.produced+10)
		g.produced += 10
		g.waitConsumedAtLeastOnce(t)
		g.a.leave(t)
		g.b.leave(t)
		leave := kmsg.NewPtrLeaveGroupRequest() // static members do not leave on close
		leave.Group = name
		leave.Members = []kmsg.LeaveGroupRequestMember{{InstanceID: new("a")}, {InstanceID: new("b")}}
		_, err := leave.RequestWith(waitContext(t), newClient(t, s.Addr()))
		check(t, err)
	}
}
