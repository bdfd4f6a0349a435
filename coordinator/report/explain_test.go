package report

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// reported returns a report on a group of three members that has been stable for five minutes, with the change applied.
func reported(change func(r *Report, now time.Time)) string {
	now := time.Date(2030, 1, 2, 15, 4, 5, 0, time.UTC)
	r := &Report{Now: now, Known: true, Home: "here"}
	r.Group, r.State, r.ProtocolType, r.Protocol, r.Generation, r.Since = "orders", "Stable", "consumer", "range", 4, now.Add(-5*time.Minute)
	for i, client := range []string{"a", "b", "c"} {
		m := group.MemberDescription{Doing: group.Consuming, Heard: now.Add(-time.Second), SessionTimeout: 45_000, RebalanceTimeout: 300_000,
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
	return Refusal{Rejection: group.Rejection{Group: "orders", Client: "d", Host: "10.0.0.4", Asked: "to join", Error: "AN_ERROR", Reason: why, Why: "why", Hint: "the way out"}, At: at, Count: 7}
}

func TestGroupExplanations(t *testing.T) {
	why := func(w group.RebalanceReason, client, reason string) group.Cause {
		return group.Cause{Why: w, Timeout: 10_000, Count: 1, Members: []group.MemberName{{ID: "id-" + client, Client: client, Host: "10.0.0.1", Reason: reason}}}
	}
	late := func(client, reason string) group.Cause {
		c := why(group.Left, client, reason)
		c.Members[0].PollInterval = 300_000
		return c
	}
	waiting := func(now time.Time) []group.OffsetDescription {
		lag := int64(9)
		return []group.OffsetDescription{{Topic: "t", Offset: 7, Lag: &lag, Committed: now.Add(-2 * time.Hour), Status: "unread", StatusSince: now.Add(-time.Hour)}}
	}
	joining := func(r *Report, now time.Time) {
		r.State, r.Began, r.Until = "PreparingRebalance", now.Add(-12*time.Second), now.Add(4*time.Minute)
		r.Causes = []group.Cause{why(group.Joined, "b", "")}
		r.Members[0].Doing, r.Members[0].Since = group.Waiting, now.Add(-10*time.Second)
		r.Members[1].Doing, r.Members[1].Since = group.Waiting, now.Add(-12*time.Second)
		r.Members[2].Doing, r.Members[2].Since = group.Awaited, r.Began
	}
	for name, c := range map[string]struct {
		change func(r *Report, now time.Time)
		want   []string
	}{
		"well": {nil, []string{"The group is well: 3 members have had their partitions for 5 minutes.", "a at 10.0.0.1 (leader) has t 0, heard from 1 second ago"}},
		"a member is slow": {joining, []string{
			"has been rebalancing for 12 seconds, because b at 10.0.0.1 joined. 2 of 3 members have joined; they wait for c at 10.0.0.1, until 15:08:05Z (4 minutes from now) at most",
			"a at 10.0.0.1 (leader) joined 10 seconds ago and waits for the others",
			"the others have waited for c at 10.0.0.1 for 12 seconds: it sends heartbeats, so it runs, and is busy",
			"c at 10.0.0.1 polls too rarely, and the others wait",
		}},
		"a client was refused": {func(r *Report, now time.Time) {
			r.Refusals = []Refusal{refusedAt(now.Add(-time.Minute), group.RejectAssignor)}
		},
			[]string{"for 5 minutes. But d at 10.0.0.4 was refused 7 times, last 60 seconds ago: why.", "\nd at 10.0.0.4 was refused (AN_ERROR): the way out"}},
		"a member is gone": {func(r *Report, now time.Time) {
			joining(r, now)
			r.Members[2].Heard = now.Add(-15 * time.Second)
		}, []string{"the others have waited for c at 10.0.0.1 for 12 seconds, and it was last heard from 15 seconds ago: it may be gone; its session ends in 30 seconds"}},
		"a member is quiet": {func(r *Report, now time.Time) { r.Members[1].Heard = now.Add(-30 * time.Second) },
			[]string{"but b at 10.0.0.1 was last heard from 30 seconds ago: unless it is heard from again, it is removed in 15 seconds."}},
		"the leader assigns": {func(r *Report, now time.Time) {
			r.State, r.Began, r.Until = "CompletingRebalance", now.Add(-2*time.Second), now.Add(time.Minute)
			r.Causes = []group.Cause{why(group.SessionExpired, "d", "")}
			r.Members[0].Doing, r.Members[0].Since = group.Assigning, now.Add(-time.Second)
			r.Members[1].Doing, r.Members[1].Since = group.Synced, now.Add(-time.Second)
			r.Members[2].Doing = group.Unsynced
		}, []string{
			"because d at 10.0.0.1 sent no heartbeat for 10s (session.timeout.ms). All have joined; now the leader, a at 10.0.0.1, assigns",
			"a at 10.0.0.1 (leader) has been assigning the partitions for 1 second", "b at 10.0.0.1 has waited for 1 second for the leader", "c at 10.0.0.1 has joined but not yet asked",
		}},
		"a static member of the consumer protocol is away": {func(r *Report, now time.Time) {
			r.Type, r.State, r.Leader = group.ConsumerType, "Reconciling", ""
			r.Members[0].Type = group.ClassicType
			r.Members[2].Doing, r.Members[2].Heard = group.Away, now.Add(-5*time.Second)
		}, []string{
			"The group is not complete. It waits for c at 10.0.0.1 to come back.", "a at 10.0.0.1 (classic protocol) has t 0",
			"c at 10.0.0.1 has left; t 2 wait for its return for another 40 seconds",
		}},
		"somebody commits often": {func(r *Report, now time.Time) {
			m := &r.Members[2]
			m.Commits, m.FirstCommit, m.LastCommit = 101, now.Add(-12*time.Second), now.Add(-2*time.Second)
			r.Members[0].Commits, r.Members[0].LastCommit = 1, now.Add(-time.Minute)
		}, []string{"c at 10.0.0.1: 101 times, every 100ms on average, last 2 seconds ago\na at 10.0.0.1: once, 60 seconds ago"}},
		"a member exceeds max.poll.interval.ms": {func(r *Report, now time.Time) {
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Minute), Causes: []group.Cause{late("c", "consumer poll timeout has expired.")}}}
		}, []string{"not well, as a member has not polled in time lately", "c at 10.0.0.1 does not poll within its max.poll.interval.ms (now 5m0s)"}},
		"the only member hangs": {func(r *Report, now time.Time) {
			r.State, r.Members, r.Offsets = "Empty", nil, waiting(now)
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Hour), Outcome: group.Emptied, Causes: []group.Cause{late("c", "")}}}
		}, []string{
			"no members for 5 minutes, since c at 10.0.0.1 (which had probably not polled for 5m0s, its max.poll.interval.ms) left; its offsets in 1 partition are kept",
			"c at 10.0.0.1 does not poll within its max.poll.interval.ms", "join again as soon as they poll: if they do not, see in their logs where they hang",
		}},
		"the only member was killed": {func(r *Report, now time.Time) {
			r.State, r.Members, r.Offsets = "Empty", nil, waiting(now)
			r.Rebalances = []group.Rebalance{{Ended: now.Add(-time.Hour), Outcome: group.Emptied, Causes: []group.Cause{why(group.SessionExpired, "c", "")}}}
		}, []string{"since c at 10.0.0.1 sent no heartbeat for 10s (session.timeout.ms); its offsets", "see whether c at 10.0.0.1 still runs: if it hangs, it has to be restarted", "start the group's consumers"}},
		"a member crashes at a record": {func(r *Report, now time.Time) {
			r.Offsets = waiting(now)
			for range 2 {
				r.Rebalances = append(r.Rebalances, group.Rebalance{Ended: now.Add(-time.Minute), Causes: []group.Cause{why(group.SessionExpired, "c", "")}})
			}
		}, []string{"c at 10.0.0.1 is lost again and again", "It has not got beyond offset 7 of t-0 since: perhaps it fails at that record"}},
		"a member comes and goes": {func(r *Report, now time.Time) {
			for i := range 6 {
				w := []group.RebalanceReason{group.Joined, group.Left}[i%2]
				r.Rebalances = append(r.Rebalances, group.Rebalance{Ended: now.Add(-time.Minute), Causes: []group.Cause{why(w, "c", "")}})
			}
		}, []string{"c at 10.0.0.1 leaves and comes back again and again"}},
		"more members than partitions": {func(r *Report, _ time.Time) { r.Members[2].Partitions = nil }, []string{"c at 10.0.0.1 has no partitions", "1 member without partitions"}},
		"no members":                   {func(r *Report, _ time.Time) { r.State, r.Members = "Empty", nil }, []string{"The group has had no members for 5 minutes"}},
		"offsets alone": {func(r *Report, _ time.Time) {
			r.State, r.ProtocolType, r.Members, r.Offsets = "Empty", "", nil, make([]group.OffsetDescription, 2)
		}, []string{"never had members: clients that commit in it (2 partitions) choose their partitions"}},
		"members at the upstream": {func(r *Report, _ time.Time) { r.Occupied, r.Known, r.Members = true, false, nil }, []string{"members that bypass the sidecars", "adopt --check orders"}},
		"sidecars that are gone":  {func(r *Report, _ time.Time) { r.Occupied, r.Held, r.Home = true, true, "upstream" }, []string{"were killed and have lost their data. In the latter case it is served again 30s after their end"}},
		"at home there":           {func(r *Report, _ time.Time) { r.Home = "upstream" }, []string{"at home at your Kafka"}},
		"on its way":              {func(r *Report, _ time.Time) { r.Home, r.Awaits = "adopting", "2 members" }, []string{"moving to another home: adopting, and waits for 2 members."}},
	} {
		got := reported(c.change)
		for _, want := range c.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: no %q in\n%s", name, want, got)
			}
		}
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
	if strings.Contains(got, "again and again") {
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
