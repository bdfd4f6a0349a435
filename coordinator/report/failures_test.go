package report

import (
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// withCauses adds one rebalance for each reason, a second apart and ending a second ago, and then applies change.
func withCauses(change func(*Report), reasons ...group.RebalanceReason) func(*Report, time.Time) {
	return func(r *Report, now time.Time) {
		for i, why := range reasons {
			at := now.Add(time.Duration(i-len(reasons)) * time.Second)
			cause := group.Cause{Why: why, At: at, Count: 1, Members: []group.MemberName{{ID: "x", Client: "x"}}}
			r.Rebalances = append(r.Rebalances, group.Rebalance{Ended: at, Causes: []group.Cause{cause}})
		}
		if change != nil {
			change(r)
		}
	}
}

func stalledAfterDenial(client, host, owner string) func(*Report, time.Time) {
	return func(r *Report, now time.Time) {
		r.Offsets[0].Status, r.Offsets[0].StatusSince = "stalled", now.Add(-time.Minute)
		r.Home = owner
		denial := group.Rejection{Client: client, Host: host, Error: "GROUP_AUTHORIZATION_FAILED"}
		r.Refusals = []Refusal{{Rejection: denial, At: now.Add(-2 * time.Minute)}}
	}
}

func TestSkippingIsSuggestedWhenConsumersKeepFailing(t *testing.T) {
	const left, joined, restarted = group.Left, group.Joined, group.MemberRestarted
	skip := []string{"at or after offset 7 of t-0", "groups peek orders", "--to '<OFFSET>' --live orders"}
	restart := []string{"restart the consumer"}
	suggested := func(change func(*Report), reasons ...group.RebalanceReason) explanationCase {
		return explanationCase{withCauses(change, reasons...), "moving", skip, []string{"is healthy"}}
	}
	notSuggested := func(change func(*Report), reasons ...group.RebalanceReason) explanationCase {
		return explanationCase{withCauses(change, reasons...), "moving", nil, []string{"--live"}}
	}
	checkExplanations(t, map[string]explanationCase{
		"restarts":          suggested(nil, restarted, restarted),
		"expiries":          suggested(nil, group.SessionExpired, joined, group.SessionExpired),
		"clean exits":       suggested(nil, left, joined, left, joined, left),
		"restarts in place": suggested(func(r *Report) { r.Stuck[0].LostOwners, r.Stuck[0].Owner = 1, "gone" }),
		"poll timeout":      suggested(func(r *Report) { r.Rebalances[0].Causes[0].Members[0].PollInterval = 1 }, left),

		"one restart": notSuggested(nil, restarted),
		"migrations": notSuggested(func(r *Report) {
			for _, b := range r.Rebalances {
				b.Causes[0].Members[0].Reason = group.MigrationReason
			}
		}, left, joined, left, joined, left),
		"scaling down": notSuggested(nil, left, left, left),
		"crashes before a seek": notSuggested(func(r *Report) {
			r.Events = []group.Event{{Action: group.SeekAction, At: r.Now}}
		}, restarted, restarted),
		"older crashes": notSuggested(func(r *Report) { r.Stuck[0].Since = r.Now }, restarted, restarted),
		"it has moved":  notSuggested(func(r *Report) { r.Offsets[0].Offset++ }, restarted, restarted),
		"transactions":  notSuggested(func(r *Report) { r.Reason = ReasonTransactions }, restarted, restarted),
		"upstream":      notSuggested(func(r *Report) { r.Home = "upstream" }, restarted, restarted),
		"missing ACL": notSuggested(func(r *Report) {
			r.Refusals = []Refusal{{Rejection: group.Rejection{Error: "GROUP_AUTHORIZATION_FAILED"}, At: r.Now}}
		}, restarted, restarted),
		"its member was denied":       {stalledAfterDenial("a", "10.0.0.1", "here"), "stalled", restart, skip[1:]},
		"another client was denied":   {stalledAfterDenial("tool", "10.0.0.1", "here"), "stalled", skip, restart},
		"another host was denied":     {stalledAfterDenial("a", "10.0.0.9", "here"), "stalled", skip, restart},
		"a relayed member was denied": {stalledAfterDenial("a", "10.0.0.1", "upstream"), "stalled", restart, nil},
		"another relayed host was denied": {stalledAfterDenial("a", "10.0.0.9", "upstream"), "stalled",
			[]string{"stop the consumers and preview a skip"}, restart},
		"seeks removed the members": {withCauses(func(r *Report) {
			for _, b := range r.Rebalances {
				r.Events = append(r.Events, group.Event{At: b.Ended})
			}
		}, joined, left, joined, left, joined, left), "moving", []string{"is healthy"}, nil},
	})
}

func TestExplanationSaysOnlyWhatIsKnown(t *testing.T) {
	const left, joined, expired = group.Left, group.Joined, group.SessionExpired
	healthy := []string{"is healthy"}
	stuck := func(cause lag.Cause, status string) func(*Report, time.Time) {
		return func(r *Report, _ time.Time) { r.Stuck[0].Cause, r.Offsets[0].Status = cause, status }
	}
	stableFor := func(d time.Duration) func(*Report) {
		return func(r *Report) { r.Stuck, r.Since, r.Offsets[0].Committed = nil, r.Now.Add(-d), r.Now }
	}
	emptied := func(status string) func(*Report, time.Time) {
		return func(r *Report, _ time.Time) { r.State, r.Members, r.Offsets[0].Status = "Empty", nil, status }
	}
	crashLoop := []group.RebalanceReason{expired, joined, expired, joined, expired, joined}
	checkExplanations(t, map[string]explanationCase{
		"two of three consumers close":   {withCauses(stableFor(0), joined, joined, joined, left, left), "moving", healthy, nil},
		"one process of three is killed": {withCauses(stableFor(0), expired, expired, expired), "moving", healthy, nil},
		"crashes with progress":          {withCauses(stableFor(0), crashLoop...), "moving", []string{"disappeared several times"}, healthy},
		"a minute after the fix":         {withCauses(stableFor(time.Minute), crashLoop...), "moving", healthy, nil},
		"no commit for 32 seconds":       {stuck(lag.Overdue, ""), "", []string{"stopped advancing"}, healthy},
		"it always takes that long":      {stuck(lag.Waiting, "moving"), "moving", healthy, nil},
		"was moving until it emptied":    {emptied("moving"), "", nil, healthy},
		"was stalled until it emptied":   {emptied("stalled"), "unread", []string{"groups delete"}, []string{"--execute"}},
	})
}
