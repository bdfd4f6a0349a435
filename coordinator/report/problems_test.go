package report

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// problemCase adds one problem to a healthy group.
type problemCase struct {
	name    string
	opening string // how the summary begins if this is the worst problem
	cause   func(r *Report, now time.Time)
}

// problemCases has every kind of problem, worst first. Any two can be combined.
var problemCases = []problemCase{
	{"held", "Other sidecars have claimed", func(r *Report, _ time.Time) { r.Held, r.Occupied = true, true }},
	{"refused", "Consumers cannot join", func(r *Report, _ time.Time) { r.Refused = "it is a share group" }},
	{"occupied", "The group has members that bypass", func(r *Report, _ time.Time) { r.Occupied = true }},
	{"outage", "Kafka is down", func(r *Report, _ time.Time) { r.Outage = []string{"Kafka is down."} }},
	{"stalled migration", "The group is migrating", func(r *Report, _ time.Time) {
		if r.Refused == "" && !r.Occupied { // these conflicts only block a group that the sidecars own
			r.Home, r.Awaits = "adopting", "2 members"
		}
	}},
	{"transactional group without login", "The group's transactional commits and offset fetches are rejected",
		func(r *Report, _ time.Time) { r.Reason, r.Denied, r.NoLogin = ReasonTransactions, true, true }},
	{"transactional group without ACL", "The group's transactional commits and offset fetches are rejected",
		func(r *Report, _ time.Time) { r.Reason, r.Denied = ReasonTransactions, true }},
	{"rejected transaction", "A request from producer at", func(r *Report, now time.Time) {
		f := refusedAt(now, group.RejectTransactions)
		f.Client = "producer"
		r.Refusals = append(r.Refusals, f)
	}},
	{"hanging transaction", "A hanging transaction", func(r *Report, now time.Time) {
		r.PendingOffsets = &PendingOffsets{
			Partitions:   []group.TopicPartitions{{Topic: "t", Partitions: []int32{0}}},
			Transactions: []Transaction{{ID: "x", Since: now.Add(-time.Hour)}},
		}
	}},
	{"silent member", "Member b at 10.0.0.1 has sent no heartbeat", func(r *Report, now time.Time) {
		r.Members[1].LastSeen = now.Add(-30 * time.Second)
	}},
	{"absent static member", "Member a at 10.0.0.1 has left", func(r *Report, _ time.Time) {
		r.Members[0].Activity = group.Away
	}},
	{"member without its assignment", "The group's assignment has not reached c", func(r *Report, _ time.Time) {
		r.Members[2].Activity = group.Unsynced
	}},
	{"stalled", "The group is stalled", withStatus("stalled")},
	{"unread", "The group is unhealthy: it is not consuming", withStatus("unread")},
	{"uncommitted", "The group's progress in 1 of", withStatus("uncommitted")},
	{"behind", "The group is too slow: it is falling behind", withStatus("behind")},
	{"deleted records", "Records in u-0 were deleted", func(r *Report, _ time.Time) {
		start := int64(9)
		r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: "u", Offset: 1, Start: &start})
	}},
	{"offset past the end", "The committed offset for v-0 is out of range", func(r *Report, _ time.Time) {
		end := int64(1)
		r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: "v", Offset: 9, End: &end})
	}},
	{"rejection", "A request from d at 10.0.0.4 was rejected", func(r *Report, now time.Time) {
		r.Refusals = append(r.Refusals, refusedAt(now, group.RejectAssignor))
	}},
	{"trouble", "The group's offsets are not in sync", func(r *Report, _ time.Time) { r.Trouble = "it timed out" }},
	{"no login", "The group's offsets are not mirrored, because the sidecar has no", func(r *Report, _ time.Time) {
		if !r.Denied { // a denial has only one cause
			r.Denied, r.NoLogin = true, true
		}
	}},
	{"denied", "The group's offsets are not mirrored, because the sidecar lacks", func(r *Report, _ time.Time) {
		r.Denied = true
	}},
	{"failed lookup", "The group's upstream state could not be fetched", func(r *Report, _ time.Time) {
		r.UpstreamError = "connection refused"
	}},
	{"poll timeout", "A member exceeded max.poll.interval.ms", withRebalances("e", group.NotRejoined, 1)},
	{"crashing member", "Members have recently disappeared", withRebalances("f", group.MemberRestarted, 3)},
	{"changing subscription", "Members have recently changed", withRebalances("g", group.Resubscribed, 3)},
	{"missing topic", "Topic gone does not exist", func(r *Report, _ time.Time) { r.MissingTopics = []string{"gone"} }},
	{"member without partitions", "The group has 1 member without partitions", func(r *Report, _ time.Time) {
		r.Members[2].Partitions = nil
	}},
}

func withStatus(status string) func(*Report, time.Time) {
	return func(r *Report, now time.Time) {
		r.Offsets = append(r.Offsets, group.OffsetDescription{Topic: "t", Partition: int32(len(r.Offsets)), Offset: 7,
			Status: status, StatusSince: now.Add(-time.Hour)})
	}
}

func withRebalances(client string, why group.RebalanceReason, n int) func(*Report, time.Time) {
	return func(r *Report, now time.Time) {
		cause := group.Cause{Why: why, At: now.Add(-time.Minute), Count: 1, Members: []group.MemberName{{Client: client}}}
		for range n {
			r.Rebalances = append(r.Rebalances, group.Rebalance{Ended: now, Causes: []group.Cause{cause}})
		}
	}
}

// explainWith returns the explanation of a group that has the given problems.
func explainWith(cases ...problemCase) Explanation {
	var report *Report
	reported(func(r *Report, now time.Time) {
		report = r
		for _, c := range cases {
			c.cause(r, now)
		}
	})
	return report.Explanation
}

func TestSummaryBeginsWithWorstProblem(t *testing.T) {
	if got := explainWith(); !strings.HasPrefix(got.Summary, "The group is healthy.") || len(got.Advice) > 0 {
		t.Fatalf("without problems: %+v", got)
	}
	for i, worst := range problemCases {
		t.Run(worst.name, func(t *testing.T) {
			check := func(with string, cases ...problemCase) {
				t.Helper()
				got := explainWith(cases...).Summary
				if !strings.HasPrefix(got, worst.opening) || strings.Contains(got, "is healthy") {
					t.Fatalf("with %s: got %q, want it to begin with %q", with, got, worst.opening)
				}
			}
			check("no other problem", worst)
			for _, lesser := range problemCases[i+1:] {
				check(lesser.name, worst, lesser)
			}
			check("all lesser problems", problemCases[i:]...)
		})
	}
}

func TestAdviceBeginsWithWorstProblem(t *testing.T) {
	for i, worst := range problemCases {
		want := explainWith(worst).Advice
		got := explainWith(problemCases[i:]...).Advice
		// A poll timeout makes the advice on slow or missing commits redundant.
		if worst.name == "uncommitted" || worst.name == "behind" {
			continue
		}
		if len(want) > 0 && slices.Index(got, want[0]) != 0 {
			t.Errorf("%s: got %q, want it to begin with %q", worst.name, got, want[0])
		}
	}
}

// A group that is not stable, or not owned by the sidecars, also has its problems reported first.
func TestProblemPrecedesGroupState(t *testing.T) {
	hanging := problemCases[slices.IndexFunc(problemCases, func(c problemCase) bool {
		return c.name == "hanging transaction"
	})]
	for state, cause := range map[string]func(*Report, time.Time){
		"is owned by the upstream cluster": func(r *Report, _ time.Time) { r.Home = "upstream" },
		"has had no members":               func(r *Report, _ time.Time) { r.State, r.Members = "Empty", nil },
		"has been rebalancing":             func(r *Report, _ time.Time) { r.State = "PreparingRebalance" },
	} {
		got := explainWith(hanging, problemCase{cause: cause}).Summary
		if !strings.HasPrefix(got, hanging.opening) || !strings.Contains(got, state) {
			t.Errorf("got %q, want %q and then %q", got, hanging.opening, state)
		}
	}
}
