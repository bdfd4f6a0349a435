//go:build e2e

// Package page_test opens the dashboard in Chromium, with made-up reports and with real sidecars and Kafka. Every test
// fails on a script error. PAGE_PICTURES names a folder for screenshots.
package page_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// longest is a realistically long group name. It sorts first among the unhealthy groups.
var longest = "payments.settlement-service.reconciliation-worker.eu-central-1.production.v2-blue"[:80]

// manyGroups returns 10,000 groups with various statuses. Two are stalled.
func manyGroups(now time.Time) *report.List {
	all := &report.List{ActiveSince: now.Add(-time.Hour), Upstream: "up to date"}
	for i := range 10_000 {
		g := report.GroupSummary{Summary: group.Summary{Group: fmt.Sprintf("service-%05d.worker", i), State: "Stable", Type: "consumer", Members: 3, Offsets: 12}, Home: "here",
			Lag: new(int64(i % 300)), Behind: new(float64(i % 7)), Status: "moving", StatusSince: now.Add(-time.Duration(i) * time.Second)}
		switch {
		case i == 17:
			g.Group, g.Members, g.Offsets, g.Status, g.Lag, g.Behind = longest, 12, 40, "stalled", new(int64(16_345)), new(1260.0)
		case i == 4711:
			g.Status, g.Lag, g.Behind = "stalled", new(int64(812)), new(300.0)
		case i%1000 == 1:
			g.Status, g.Lag = "behind", new(int64(5000+i))
		case i%1000 == 2:
			g.Status = "uncommitted"
		case i%1000 == 3:
			g.Status = "unread"
		case i%4 == 0:
			g.Status, g.State, g.Members, g.Lag, g.Behind = "idle", "Empty", 0, new(int64(0)), new(0.0)
		}
		all.Groups = append(all.Groups, g)
	}
	for i := range 8 {
		all.Rebalances = append(all.Rebalances, rebalance(fmt.Sprintf("service-%05d.worker", i*7), now.Add(time.Duration(i-9)*time.Minute), int32(i)))
	}
	slices.SortFunc(all.Groups, func(a, b report.GroupSummary) int { return strings.Compare(a.Group, b.Group) })
	return all
}

func rebalance(id string, ended time.Time, generation int32) group.Rebalance {
	r := group.Rebalance{Group: id, Generation: generation, Outcome: group.Assigned, Members: 12, Began: ended.Add(-800 * time.Millisecond), Ended: ended,
		Causes: []group.Cause{{Why: group.Joined, Count: 1, Members: []group.MemberName{{Client: fmt.Sprintf("worker-%d", generation), Host: "10.1.2.3"}}}}}
	r.Explanation = r.Explain()
	return r
}

// oneGroup returns a group with 12 members and 40 partitions, some of them stalled.
func oneGroup(now time.Time) *report.Report {
	r := &report.Report{Now: now, Known: true, Home: "here", Mode: "mirror", Status: "stalled", StatusSince: now.Add(-21 * time.Minute),
		StatusWhy: "4 of 40 partitions have been stalled for 21 min, with 16,000 unread records.", ActiveSince: now.Add(-time.Hour)}
	r.Group, r.State, r.ProtocolType, r.Protocol, r.Generation, r.Since = longest, "Stable", "consumer", "range", 7, now.Add(-25*time.Minute)
	for i := range 12 {
		m := group.MemberDescription{MemberName: group.MemberName{ID: fmt.Sprintf("worker-%d-6ba7b810-9dad-11d1-80b4-00c04fd430c8", i), Client: fmt.Sprintf("reconciliation-worker-eu-central-1-pod-%d", i), Host: fmt.Sprintf("10.1.2.%d", i)},
			Activity: group.Consuming, LastSeen: now.Add(-2 * time.Second), SessionTimeout: 45_000, RebalanceTimeout: 300_000, Commits: 250, FirstCommit: now.Add(-20 * time.Minute), LastCommit: now.Add(-4 * time.Second)}
		for p := int32(i); p < 40; p += 12 {
			if len(m.Partitions) == 0 {
				m.Partitions = []group.TopicPartitions{{Topic: topic}}
			}
			m.Partitions[0].Partitions = append(m.Partitions[0].Partitions, p)
		}
		r.Members = append(r.Members, m)
	}
	for p := range int32(40) {
		o := group.OffsetDescription{Topic: topic, Partition: p, Offset: 1_234_000 + int64(p), Committed: now.Add(-4 * time.Second), Lag: new(int64(p % 9)), Behind: new(0.4), Status: "moving"}
		if p%12 == 5 {
			o.Committed, o.Lag, o.Behind, o.Status = now.Add(-21*time.Minute), new(3500+int64(p)*20), new(1260.0), "stalled"
			o.StatusSince = o.Committed
		}
		o.End = new(o.Offset + *o.Lag)
		r.Offsets = append(r.Offsets, o)
	}
	for i := range 3 {
		r.Rebalances = append(r.Rebalances, rebalance(longest, now.Add(time.Duration(i*11-47)*time.Minute), int32(5+i)))
	}
	r.Refusals = []report.Refusal{{Since: now.Add(-15 * time.Minute), At: now.Add(-4 * time.Second), Count: 214, Rejection: group.Rejection{
		Group: longest, Client: "reconciliation-worker-eu-central-1-pod-13", Host: "10.1.2.13", Asked: "to join", Error: "INCONSISTENT_GROUP_PROTOCOL", Reason: group.RejectAssignor,
		Why:  "the client's assignor is cooperative-sticky, but the group's members use range",
		Hint: "use the same partition.assignment.strategy on all consumers"}}}
	r.Explain()
	return r
}

const topic = "payments.settlements.reconciled.events.v2"

// lagHistory returns a history in which some partitions have been stalled for the last 21 minutes.
func lagHistory(now, since, until time.Time, step time.Duration) *lag.History {
	c := &lag.History{Group: longest, Now: now, Oldest: now.Add(-29 * 24 * time.Hour), Undo: []string{"offset-sidecar groups undo --to", longest}}
	c.Moments = []time.Time{} // a sidecar never sends null, and the range may be shorter than a step
	for at := since.Truncate(step).Add(step); !at.After(until); at = at.Add(step) {
		c.Moments = append(c.Moments, at)
	}
	c.Lag = make([]*int64, len(c.Moments))
	for p := range int32(40) {
		history := lag.PartitionHistory{Topic: topic, Partition: p}
		for i, at := range c.Moments {
			lag := int64(40 + i*37%23)
			if stalled := at.Sub(now.Add(-21 * time.Minute)); p%12 == 5 && stalled > 0 {
				lag = int64(stalled / (300 * time.Millisecond))
			}
			history.Offsets, history.Lag = append(history.Offsets, new(1_234_000-int64(now.Sub(at)/time.Second))), append(history.Lag, &lag)
			if c.Lag[i] == nil {
				c.Lag[i] = new(int64)
			}
			*c.Lag[i] += lag
		}
		c.Partitions = append(c.Partitions, history)
	}
	return c
}

// overview is the dashboard's "sidecars" event for a healthy cluster.
const overview = `{"summary": "3 voters, in sync, active is this sidecar, f8509b2c", "version": "1.0.0", "cluster": "orders", "listen": "127.0.0.1:19092",
	"peek_allowed": true, "peek_command": "offset-sidecar groups peek", "doctor_command": "offset-sidecar doctor",
	"upstream": {"seeds": ["kafka-1:9092", "kafka-2:9092"], "brokers": [{"id": 1}, {"id": 2}, {"id": 3}], "offsets": "up to date"},
	"members": [{"id": "f8509b2c-0000", "self": true, "active": true, "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-1"},
		{"id": "0aa1b3c4-0000", "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-2"},
		{"id": "9c3f11d2-0000", "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-3"}]}`

// observation is what drive.js reports for one window width and colour scheme.
type observation struct {
	Width                    int
	ColorScheme              string
	WorkMillis, FilterMillis int
	FirstView                struct {
		After        int // ms
		Rows         int
		DetailLoaded bool // the first view waited for the detail view's modules
	}
	Headline, Title, FirstStatus, Name string
	SearchResults, FilteredStatuses    []string
	ValueTexts                         []string // the chart's aria-valuetext, before and after an arrow key
	Command, Rejection                 string
	Rebalance, Unpinned, Deleted       string
	StaleSelector                      bool // the selector still offers the previous group's partitions
	Rows, Members, Markers             int
	ListOverflow, DetailOverflow       struct {
		Wide int
		Cut  []string
	}
}

// serve starts an admin server and returns the dashboard's URL.
func serve(t *testing.T, overview string, groups func() *report.List, options ...func(*admin.Probe)) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	probe := admin.Probe{
		Overview: func() any { return json.RawMessage(overview) },
		Groups:   func(context.Context) (*report.List, error) { return groups(), nil },
		Group: func(_ context.Context, id string) (*report.Report, error) {
			if id == "deleted" {
				return nil, admin.ErrNoGroup
			}
			return oneGroup(time.Now()), nil
		},
		History: func(_ context.Context, id string) (*lag.CommitHistory, error) {
			return &lag.CommitHistory{Group: id}, nil
		},
		LagHistory: func(_ context.Context, id string, since, until time.Time, step time.Duration) (*lag.History, error) {
			if id == "fresh" { // it has committed nothing
				return nil, admin.ErrNoGroup
			}
			return lagHistory(time.Now(), since, until, step), nil
		},
	}
	for _, option := range options {
		option(&probe)
	}
	server := admin.Serve(nil, listener, probe, slog.New(slog.DiscardHandler))
	t.Cleanup(server.Close)
	return "http://" + listener.Addr().String()
}

// browse runs a browser script and decodes its JSON output into result.
func browse(t *testing.T, result any, script string, args ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	out, err := node(ctx, t, script, args...).Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out, result); err != nil {
		t.Fatalf("%v %s", err, out)
	}
}

func TestHeadlineSummarizesHealth(t *testing.T) {
	none := func() *report.List { return &report.List{} }
	healthy := func() *report.List {
		return &report.List{Groups: []report.GroupSummary{{Summary: group.Summary{Group: "a"}, Status: "moving"}, {Summary: group.Summary{Group: "b"}, Status: "idle"}}}
	}
	unreachable := strings.Replace(overview, `"seeds"`, `"error": "connection refused", "seeds"`, 1)
	oneDown := strings.Replace(overview, `"0aa1b3c4-0000", "role": "voter", "state": "alive"`, `"0", "state": "failed"`, 1)
	split := strings.Replace(overview, `"self": true,`,
		`"self": true, "upstream": "a"}, {"id": "1", "upstream": "b",`, 1)
	mirroring := func(summary string, groups ...report.GroupSummary) func() *report.List {
		return func() *report.List { return &report.List{Upstream: summary, Groups: groups} }
	}
	afterFailover := func() *report.List {
		list := healthy()
		list.Measuring = true
		list.Groups = append(list.Groups, report.GroupSummary{Summary: group.Summary{Group: "c"}, Behind: new(660.0)})
		return list
	}
	denied := mirroring("up to date", report.GroupSummary{Status: "unmirrored", Unmirrored: "no ACL"})
	cases := []struct {
		overview                string
		groups                  func() *report.List
		headline, header, level string
	}{
		{overview, healthy, "All 2 groups are healthy", "3 sidecars running|Kafka connected|Offsets mirrored", "good"},
		{overview, afterFailover, "1 of 3 groups has a backlog; statuses are being measured again", "Kafka connected", "good"},
		{unreachable, healthy, "Upstream cluster is unreachable", "Offsets not mirrored|Connection refused", "bad"},
		{split, none, "No groups yet", "different Kafka clusters", "bad"},
		{oneDown, none, "No groups yet", "1 of 3 sidecars down", "warn"},
		{overview, mirroring("behind by 40 s"), "No groups yet", "Some offsets not mirrored", "warn"},
		{overview, mirroring("not mirrored (--upstream-offsets off)"), "No groups yet", "Mirroring off", "muted"},
		{overview, denied, "The only group is not mirrored", "Offsets of 1 group not mirrored", "warn"},
	}
	var urls []string
	for _, c := range cases {
		urls = append(urls, serve(t, c.overview, c.groups))
	}
	var all []struct{ Headline, Header, Level string }
	browse(t, &all, "headlines.js", urls...)
	for i, c := range cases {
		if s := all[i]; s.Headline != c.headline || !strings.Contains(s.Header, c.header) || s.Level != c.level {
			t.Errorf("got %+v, want %q, %q, %s", s, c.headline, c.header, c.level)
		}
	}
}

func TestDashboardInBrowser(t *testing.T) {
	start := time.Now()
	var all []observation
	browse(t, &all, "drive.js", serve(t, overview, func() *report.List { return manyGroups(start) }), os.Getenv("PAGE_PICTURES"))
	if len(all) != 4 {
		t.Fatalf("got %d views, want 4", len(all))
	}
	for _, s := range all {
		t.Logf("%d %s: first view after %d ms, %d ms of work; filtered in %d ms", s.Width, s.ColorScheme, s.FirstView.After, s.WorkMillis, s.FilterMillis)
		for what, ok := range map[string]bool{
			"first view":  s.FirstView.Rows > 10 && s.FirstView.Rows < 30 && !s.FirstView.DetailLoaded, // more would slow it down
			"headline":    s.Headline == "32 of 10,000 groups need attention" && strings.HasPrefix(s.Title, s.Headline),
			"worst first": s.FirstStatus == "stalled",
			"search":      slices.Equal(s.SearchResults, []string{longest}),
			"filter":      slices.Equal(s.FilteredStatuses, []string{"stalled"}),
			"the group":   s.Name == longest && s.Rows == 40 && s.Members == 12,
			"rebalances":  s.Markers == 3,
			"a rebalance": strings.Contains(s.Rebalance, "worker-7 at 10.1.2.3 joined") && strings.HasPrefix(s.Unpinned, "Select a point"),
			"deleted":     s.Deleted == "deleted", // its lag history is still shown, so that it can be restored
			"partitions":  !s.StaleSelector,       // a group without history must not offer the previous group's partitions
			"rejections":  strings.Contains(s.Rejection, "pod-13") && strings.Contains(s.Rejection, "partition.assignment.strategy"),
			"command":     strings.HasPrefix(s.Command, "offset-sidecar groups undo --to 20") && strings.HasSuffix(s.Command, " --execute "+longest),
			"arrow keys":  len(s.ValueTexts) == 2 && s.ValueTexts[0] != s.ValueTexts[1] && strings.Contains(s.ValueTexts[1], "behind"),
			"too wide":    s.ListOverflow.Wide <= 0 && s.DetailOverflow.Wide <= 0,
			"cut off":     len(s.ListOverflow.Cut) == 0 && len(s.DetailOverflow.Cut) == 0,
		} {
			if !ok {
				t.Errorf("%d %s: %s: %+v", s.Width, s.ColorScheme, what, s)
			}
		}
	}
}
