package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// reported returns a report on a group of three members that has been stable for five minutes, with the change applied.
func reported(change func(r *Report, now time.Time)) string {
	now := time.Date(2030, 1, 2, 15, 4, 5, 0, time.UTC)
	r := &Report{Now: now, Known: true, Home: "here"}
	r.Group, r.State, r.ProtocolType, r.Protocol, r.Generation, r.Since = "orders", "Stable", "consumer", "range", 4, now.Add(-5*time.Minute)
	for i, client := range []string{"a", "b", "c"} {
		m := group.MemberDescription{Activity: group.Consuming, LastSeen: now.Add(-time.Second), SessionTimeout: 45_000, RebalanceTimeout: 300_000,
			Partitions: []group.TopicPartitions{{Topic: "t", Partitions: []int32{int32(i)}}}}
		m.ID, m.Client, m.Host = "id-"+client, client, "10.0.0.1"
		r.Members = append(r.Members, m)
	}
	r.Leader = "id-a"
	if change != nil {
		change(r, now)
	}
	r.Explain()
	return strings.Join([]string{r.Summary, strings.Join(r.Notes, "\n"), strings.Join(r.Committers, "\n"), strings.Join(r.Advice, "\n")}, "\n")
}

func refusedAt(at time.Time, why group.RejectReason) Refusal {
	return Refusal{
		Rejection: group.Rejection{Group: "orders", Client: "d", Host: "10.0.0.4", Asked: "to join", Error: "AN_ERROR", Reason: why, Why: "why", Hint: "the hint"},
		At:        at,
		Count:     7,
	}
}

func TestGroupExplanations(t *testing.T) {
	why := func(w group.RebalanceReason, client, reason string) group.Cause {
		return group.Cause{
			Why:     w,
			Timeout: 10_000,
			Count:   1,
			Members: []group.MemberName{{ID: "id-" + client, Client: client, Host: "10.0.0.1", Reason: reason}},
		}
	}
	late := func(client, reason string) group.Cause {
		c := why(group.Left, client, reason)
		c.Members[0].PollInterval = 300_000
		return c
	}
	waiting := func(now time.Time) []group.OffsetDescription {
		lag := int64(9)
		return []group.OffsetDescription{{
			Topic:       "t",
			Offset:      7,
			Lag:         &lag,
			Committed:   now.Add(-2 * time.Hour),
			Status:      "unread",
			StatusSince: now.Add(-time.Hour),
		}}
	}
	joining := func(r *Report, now time.Time) {
		r.State, r.Began, r.Until = "PreparingRebalance", now.Add(-12*time.Second), now.Add(4*time.Minute)
		r.Causes = []group.Cause{why(group.Joined, "b", "")}
		r.Members[0].Activity, r.Members[0].Since = group.Waiting, now.Add(-10*time.Second)
		r.Members[1].Activity, r.Members[1].Since = group.Waiting, now.Add(-12*time.Second)
		r.Members[2].Activity, r.Members[2].Since = group.Awaited, r.Began
	}
	for name, c := range map[string]struct {
		change func(r *Report, now time.Time)
		want   []string
	}{
		"healthy": {nil, []string{
			"The group is healthy. It has 3 members and has been stable for 5 minutes.",
			"a at 10.0.0.1 (leader) is assigned t 0; last heartbeat 1 second ago",
		}},
		"Kafka Streams waits after a seek": {func(r *Report, now time.Time) {
			joining(r, now)
			r.Initial, r.Control = true, &group.Control{AssignAfter: now.Add(3 * time.Second)}
		}, []string{"After a seek or pause, the group assigns no partitions until", "(3 seconds from now)"}},
		"a member is slow": {joining, []string{
			"has been rebalancing for 12 seconds because b at 10.0.0.1 joined. 2 of 3 members joined so far. It is waiting for c at 10.0.0.1 until 15:08:05Z (4 minutes from now) at the latest",
			"a at 10.0.0.1 (leader) joined 10 seconds ago and is waiting for the other members",
			"c at 10.0.0.1 has been holding up the rebalance for 12 seconds: it still sends heartbeats, so it is probably processing",
			"c at 10.0.0.1 polls too rarely and is delaying the rebalance",
		}},
		"a client was rejected": {func(r *Report, now time.Time) {
			r.Refusals = []Refusal{refusedAt(now.Add(-time.Minute), group.RejectAssignor)}
		},
			[]string{"A request from d at 10.0.0.4 was rejected 7 times, most recently 60 seconds ago: why.", "\nd at 10.0.0.4 was rejected (AN_ERROR): the hint"}},
		"a member revokes a topic without a name": {func(r *Report, now time.Time) {
			r.Type, r.State, r.Leader = group.ConsumerType, "Reconciling", ""
			r.Members[2].Activity, r.Members[2].Since = group.Revoking, now.Add(-2*time.Second)
		}, []string{"c at 10.0.0.1 was asked 2 seconds ago to revoke the partitions of a deleted or hidden topic"}},
		"a member's heartbeat is not due yet": {func(r *Report, now time.Time) {
			joining(r, now)
			r.Began, r.Members[2].LastSeen = now, now.Add(-2*time.Second)
		}, []string{"c at 10.0.0.1 will learn of the rebalance from its next heartbeat (the last was 2 seconds ago)"}},
		"a member is gone": {func(r *Report, now time.Time) {
			joining(r, now)
			r.Members[2].LastSeen = now.Add(-15 * time.Second)
		}, []string{"c at 10.0.0.1 has been holding up the rebalance for 12 seconds and may be down: its last heartbeat was 15 seconds ago, and its session expires in 30 seconds"}},
		"a member is quiet": {func(r *Report, now time.Time) { r.Members[1].LastSeen = now.Add(-30 * time.Second) },
			[]string{"Member b at 10.0.0.1 has sent no heartbeat for 30 seconds and will be removed in 15 seconds unless it sends one."}},
		"the leader assigns": {func(r *Report, now time.Time) {
			r.State, r.Began, r.Until = "CompletingRebalance", now.Add(-2*time.Second), now.Add(time.Minute)
			r.Causes = []group.Cause{why(group.SessionExpired, "d", "")}
			r.Members[0].Activity, r.Members[0].Since = group.Assigning, now.Add(-time.Second)
			r.Members[1].Activity, r.Members[1].Since = group.Synced, now.Add(-time.Second)
			r.Members[2].Activity = group.Unsynced
		}, []string{
			"because d at 10.0.0.1 sent no heartbeat for 10s (session.timeout.ms). All members have joined, and the leader, a at 10.0.0.1, is assigning",
			"a at 10.0.0.1 (leader) has been assigning the partitions for 1 second", "b at 10.0.0.1 has been waiting 1 second for the leader", "c at 10.0.0.1 has joined but has not requested its assignment",
		}},
		"a static member of the consumer protocol is away": {func(r *Report, now time.Time) {
			r.Type, r.State, r.Leader = group.ConsumerType, "Reconciling", ""
			r.Members[0].Type = group.ClassicType
			r.Members[2].Activity, r.Members[2].LastSeen = group.Away, now.Add(-5*time.Second)
		}, []string{
			"The group's assignment is incomplete. It is waiting for c at 10.0.0.1 to rejoin.", "a at 10.0.0.1 (classic protocol) is assigned t 0",
			"c at 10.0.0.1 has left; its assignment (t 2) is reserved for another 40 seconds",
		}},
		"a member commits often": {func(r *Report, now time.Time) {
			m := &r.Members[2]
			m.Commits, m.FirstCommit, m.LastCommit = 101, now.Add(-12*time.Second), now.Add(-2*time.Second)
			r.Members[0].Commits, r.Members[0].LastCommit = 1, now.Add(-time.Minute)
		}, []string{"c at 10.0.0.1: 101 commits, one every 100ms on average, the last 2 seconds ago\na at 10.0.0.1: 1 commit, 60 seconds ago"}},
		"a member exceeds max.poll.interval.ms": {func(r *Report, now time.Time) {
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Minute), Causes: []group.Cause{late("c", "consumer poll timeout has expired.")}}}
		}, []string{"A member exceeded max.poll.interval.ms", "c at 10.0.0.1 exceeded its max.poll.interval.ms (now 5m0s)"}},
		"the only member hangs": {func(r *Report, now time.Time) {
			r.State, r.Members, r.Offsets = "Empty", nil, waiting(now)
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Hour), Outcome: group.Emptied, Causes: []group.Cause{late("c", "")}}}
		}, []string{
			"no members for 5 minutes, since c at 10.0.0.1 (probably exceeded max.poll.interval.ms of 5m0s) left. It still has committed offsets for 1 partition",
			"c at 10.0.0.1 exceeded its max.poll.interval.ms", "rejoin the group on their next poll: if they do not, check their logs to find where they hang",
		}},
		"the group was released, and Kafka does not respond": {func(r *Report, now time.Time) {
			r.UpstreamError = "timeout"
			r.State, r.Members, r.Offsets, r.Released = "Empty", nil, waiting(now), true
		}, []string{"those offsets may have been changed or deleted upstream since"}},
		"the only member was killed": {func(r *Report, now time.Time) {
			r.State, r.Members, r.Offsets = "Empty", nil, waiting(now)
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Hour), Outcome: group.Emptied, Causes: []group.Cause{why(group.SessionExpired, "c", "")}}}
		}, []string{"since c at 10.0.0.1 sent no heartbeat for 10s (session.timeout.ms). It still has committed offsets", "check whether c at 10.0.0.1 is still running, and restart it if it hangs", "start the group's consumers"}},
		"more members than partitions": {func(r *Report, _ time.Time) { r.Members[2].Partitions = nil }, []string{"c at 10.0.0.1 is assigned no partitions", "1 member without partitions"}},
		"kafka-python lists topics without partitions": {func(r *Report, _ time.Time) {
			empty := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{{Topic: "t"}}}
			r.Members[2].Partitions = group.Assignment(empty.AppendTo(nil))
		}, []string{"c at 10.0.0.1 is assigned no partitions", "1 member without partitions"}},
		"workers have no partitions": {func(r *Report, _ time.Time) {
			r.Type, r.ProtocolType, r.Members[2].Partitions = group.ClassicType, "connect", nil
		}, []string{"healthy", "c at 10.0.0.1 has its assignment"}},
		"no members": {func(r *Report, _ time.Time) { r.State, r.Members = "Empty", nil }, []string{"The group has had no members for 5 minutes"}},
		"offsets only": {func(r *Report, _ time.Time) {
			r.State, r.ProtocolType, r.Members, r.Offsets = "Empty", "", nil, make([]group.OffsetDescription, 2)
		}, []string{"No member has joined the group through these sidecars: its offsets were imported, or its consumers use manual partition assignment. It has committed offsets for 2 partitions"}},
		"members at the upstream":   {func(r *Report, _ time.Time) { r.Occupied, r.Known, r.Members = true, false, nil }, []string{"members that bypass the sidecars", "adopt --check orders"}},
		"claimed by other sidecars": {func(r *Report, _ time.Time) { r.Occupied, r.Held, r.Home = true, true, "upstream" }, []string{"were killed and lost their data, in which case their claim expires at most 30s after they stopped"}},
		"not claimed":               {func(r *Report, _ time.Time) { r.Unprotected = "i/o timeout" }, []string{"why it is not claimed: i/o timeout"}},
		"owned upstream":            {func(r *Report, _ time.Time) { r.Home = "upstream" }, []string{"owned by the upstream cluster"}},
		"rebalancing upstream": {func(r *Report, _ time.Time) { r.Home, r.State = "upstream", "PreparingRebalance" },
			[]string{"A client that died while joining may not be listed"}},
		"being handed over": {func(r *Report, _ time.Time) { r.Home, r.Reason = "writing", ReasonHandover },
			[]string{"(step: writing offsets) because an operator ran 'offset-sidecar handover'."}},
		"leaving after a handover or a failed adoption": {func(r *Report, _ time.Time) { r.Home, r.Reason = "vacating", ReasonHandover },
			[]string{"(step: releasing the claim)."}},
		"a handover has failed": {func(r *Report, _ time.Time) { r.MigrationError = "no response" },
			[]string{"last migration failed: no response.", "to try again, run: 'offset-sidecar handover --execute orders'"}},
		"migrating": {func(r *Report, _ time.Time) { r.Home, r.Awaits = "adopting", "2 members" }, []string{"migrating to the sidecars (step: adopting). The migration is waiting for 2 members."}},
	} {
		got := reported(c.change)
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in\n%s", name, want, got)
			}
		}
	}
}

// The range assignor divides each topic separately, so a member can get nothing although there are more partitions than
// members.
func TestUnassignedMemberAdviceDoesNotGuessTheCause(t *testing.T) {
	got := reported(func(r *Report, _ time.Time) {
		for i := range 2 {
			owned := []int32{int32(i)}
			r.Members[i].Partitions = []group.TopicPartitions{{Topic: "t", Partitions: owned}, {Topic: "u", Partitions: owned}}
		}
		r.Members[2].Partitions = nil
	})
	want := "the group has 1 member without partitions (in total 3 members and 4 assigned partitions)"
	if !strings.Contains(got, want) || strings.Contains(got, "more members than partitions") {
		t.Errorf("want %q and no claim that there are too few partitions, got\n%s", want, got)
	}
}

// This happens when a user tries things out, or restarts an application.
func TestSingleRejoinGetsNoAdvice(t *testing.T) {
	got := reported(func(r *Report, now time.Time) {
		for i := range 4 {
			r.Rebalances = append(r.Rebalances, group.Rebalance{Ended: now, Causes: []group.Cause{{
				Why: []group.RebalanceReason{group.Joined, group.Left}[i%2], Count: 1, Members: []group.MemberName{{Client: "c", Host: "10.0.0.1"}},
			}}})
		}
	})
	if !strings.Contains(got, "is healthy") {
		t.Error(got)
	}
}

func TestRebalanceHistoryIsBounded(t *testing.T) {
	all, now := RebalanceHistory{}, time.Unix(1, 0)
	for i := range 2 * maxRememberedGroups {
		for generation := range int32(maxRebalances + 3) {
			now = now.Add(time.Second)
			all.Add(group.Rebalance{Group: fmt.Sprint("g", i), Generation: generation, Ended: now})
		}
	}
	last := all.byGroup[fmt.Sprint("g", 2*maxRememberedGroups-1)]
	if len(all.byGroup) != maxRememberedGroups || len(last) != maxRebalances || last[0].Generation != 3 || all.byGroup["g0"] != nil {
		t.Errorf("%d groups, the last: %+v", len(all.byGroup), last)
	}
}
