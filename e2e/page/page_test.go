//go:build e2e

// Package page_test opens the page at --admin in Chromium, as wide as a phone and as a desk, light and dark, with more groups and longer
// names than most have.
package page_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
)

// longest is a name as long as people make them, and the first of those in trouble.
var longest = "payments.settlement-service.reconciliation-worker.eu-central-1.production.v2-blue"[:80]

func known[T any](v T) *T { return &v }

// manyGroups are of all kinds; two of them are stalled.
func manyGroups(now time.Time) *coordinator.Reports {
	all := &coordinator.Reports{ActiveSince: now.Add(-time.Hour), Upstream: "up to date"}
	for i := range 10_000 {
		g := coordinator.GroupSummary{Summary: group.Summary{Group: fmt.Sprintf("service-%05d.worker", i), State: "Stable", Type: "consumer", Members: 3, Offsets: 12}, Home: "here",
			Lag: known(int64(i % 300)), Behind: known(float64(i % 7)), Status: "moving", StatusSince: now.Add(-time.Duration(i) * time.Second)}
		switch {
		case i == 17:
			g.Group, g.Members, g.Offsets, g.Status, g.Lag, g.Behind = longest, 12, 40, "stalled", known(int64(16_345)), known(1260.0)
		case i == 4711:
			g.Status, g.Lag, g.Behind = "stalled", known(int64(812)), known(300.0)
		case i%1000 == 1:
			g.Status, g.Lag = "behind", known(int64(5000+i))
		case i%1000 == 2:
			g.Status = "uncommitted"
		case i%1000 == 3:
			g.Status = "unread"
		case i%4 == 0:
			g.Status, g.State, g.Members, g.Lag, g.Behind = "idle", "Empty", 0, known(int64(0)), known(0.0)
		}
		all.Groups = append(all.Groups, g)
	}
	for i := range 8 {
		all.Rebalances = append(all.Rebalances, rebalance(fmt.Sprintf("service-%05d.worker", i*7), now.Add(time.Duration(i-9)*time.Minute), int32(i)))
	}
	slices.SortFunc(all.Groups, func(a, b coordinator.GroupSummary) int { return strings.Compare(a.Group, b.Group) })
	return all
}

func rebalance(id string, ended time.Time, generation int32) group.Rebalance {
	r := group.Rebalance{Group: id, Generation: generation, Outcome: group.Assigned, Members: 12, Began: ended.Add(-800 * time.Millisecond), Ended: ended,
		Causes: []group.Cause{{Why: group.Joined, Count: 1, Members: []group.MemberName{{Client: fmt.Sprintf("worker-%d", generation), Host: "10.1.2.3"}}}}}
	r.Because = r.Explain()
	return r
}

// oneGroup has 12 members and 40 partitions; some of those stand still.
func oneGroup(now time.Time) *coordinator.Report {
	r := &coordinator.Report{Now: now, Known: true, Home: "here", Mode: "mirror", Status: "stalled", StatusSince: now.Add(-21 * time.Minute),
		StatusWhy: "4 of 40 partitions have stood still for 21 min, with 16,000 records to read.", ActiveSince: now.Add(-time.Hour)}
	r.Group, r.State, r.ProtocolType, r.Protocol, r.Generation, r.Since = longest, "Stable", "consumer", "range", 7, now.Add(-25*time.Minute)
	for i := range 12 {
		m := group.MemberDescription{MemberName: group.MemberName{ID: fmt.Sprintf("worker-%d-6ba7b810-9dad-11d1-80b4-00c04fd430c8", i), Client: fmt.Sprintf("reconciliation-worker-eu-central-1-pod-%d", i), Host: fmt.Sprintf("10.1.2.%d", i)},
			Doing: group.Consuming, Heard: now.Add(-2 * time.Second), SessionTimeout: 45_000, RebalanceTimeout: 300_000, Commits: 250, FirstCommit: now.Add(-20 * time.Minute), LastCommit: now.Add(-4 * time.Second)}
		for p := int32(i); p < 40; p += 12 {
			if len(m.Partitions) == 0 {
				m.Partitions = []group.TopicPartitions{{Topic: topic}}
			}
			m.Partitions[0].Partitions = append(m.Partitions[0].Partitions, p)
		}
		r.Members = append(r.Members, m)
	}
	for p := range int32(40) {
		o := group.OffsetDescription{Topic: topic, Partition: p, Offset: 1_234_000 + int64(p), Committed: now.Add(-4 * time.Second), Lag: known(int64(p % 9)), Behind: known(0.4), Status: "moving"}
		if p%12 == 5 {
			o.Committed, o.Lag, o.Behind, o.Status = now.Add(-21*time.Minute), known(3500+int64(p)*20), known(1260.0), "stalled"
			o.StatusSince = o.Committed
		}
		o.End = known(o.Offset + *o.Lag)
		r.Offsets = append(r.Offsets, o)
	}
	for i := range 3 {
		r.Rebalances = append(r.Rebalances, rebalance(longest, now.Add(time.Duration(i*11-47)*time.Minute), int32(5+i)))
	}
	r.Refusals = []coordinator.Refused{{Since: now.Add(-15 * time.Minute), At: now.Add(-4 * time.Second), Count: 214, Rejection: group.Rejection{
		Group: longest, Client: "reconciliation-worker-eu-central-1-pod-13", Host: "10.1.2.13", Asked: "to join", Error: "INCONSISTENT_GROUP_PROTOCOL", Reason: group.RejectAssignor,
		Why: "it has no assignor that all members have: it offers cooperative-sticky, and they have range", Hint: "give all consumers of the group the same partition.assignment.strategy"}}}
	r.Explain()
	return r
}

const topic = "payments.settlements.reconciled.events.v2"

// trail has the group stand still for the last third of what is asked for.
func trail(now, since, until time.Time, step time.Duration) *coordinator.LagHistory {
	c := &coordinator.LagHistory{Group: longest, Now: now, Oldest: now.Add(-29 * 24 * time.Hour), Undo: []string{"offset-sidecar groups undo --to", longest}}
	for at := since.Truncate(step).Add(step); !at.After(until); at = at.Add(step) {
		c.Moments = append(c.Moments, at)
	}
	c.Lag = make([]*int64, len(c.Moments))
	for p := range int32(40) {
		one := coordinator.PartitionLagHistory{Topic: topic, Partition: p}
		for i, at := range c.Moments {
			lag := int64(40 + i*37%23)
			if still := at.Sub(now.Add(-21 * time.Minute)); p%12 == 5 && still > 0 {
				lag = int64(still / (300 * time.Millisecond))
			}
			one.Offsets, one.Lag = append(one.Offsets, known(1_234_000-int64(now.Sub(at)/time.Second))), append(one.Lag, &lag)
			if c.Lag[i] == nil {
				c.Lag[i] = new(int64)
			}
			*c.Lag[i] += lag
		}
		c.Partitions = append(c.Partitions, one)
	}
	return c
}

// glance is what a page wants to know of the sidecars.
const glance = `{"summary": "3 voters, in sync, active is this sidecar, f8509b2c", "version": "1.0.0", "cluster": "orders", "listen": "127.0.0.1:19092",
	"upstream": {"seeds": ["kafka-1:9092", "kafka-2:9092"], "brokers": [{"id": 1}, {"id": 2}, {"id": 3}], "offsets": "up to date"},
	"members": [{"id": "f8509b2c-0000", "self": true, "active": true, "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-1"},
		{"id": "0aa1b3c4-0000", "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-2"},
		{"id": "9c3f11d2-0000", "role": "voter", "state": "alive", "in_sync": true, "version": "1.0.0", "machine": "node-3"}]}`

type seen struct {
	Width                     int
	ColorScheme               string
	Errors, Found, Only, Said []string
	Work, Filtered            int
	Early                     struct { // the first view, after so many ms
		After, Rows int
		Whole       bool // it has waited for what only a single group's page takes
	}
	Headline, Title, First, Name string
	Command, Refused             string
	Rebalance, Free, Deleted     string
	Foreign                      bool // partitions of another group can be chosen
	Rows, Members, Marks         int
	List, One                    struct {
		Wide int
		Cut  []string
	}
}

// serve has a sidecar's page.
func serve(t *testing.T, glance string, groups func() *coordinator.Reports) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := admin.Serve(nil, listener, admin.Probe{
		Overview: func() any { return json.RawMessage(glance) },
		Groups:   func(context.Context) (*coordinator.Reports, error) { return groups(), nil },
		Group: func(_ context.Context, id string) (*coordinator.Report, error) {
			if id == "deleted" {
				return nil, admin.ErrNoGroup
			}
			return oneGroup(time.Now()), nil
		},
		LagHistory: func(_ context.Context, id string, since, until time.Time, step time.Duration) (*coordinator.LagHistory, error) {
			if id == "fresh" { // it has committed nothing
				return nil, admin.ErrNoGroup
			}
			return trail(time.Now(), since, until, step), nil
		},
	}, slog.New(slog.DiscardHandler))
	t.Cleanup(server.Close)
	return "http://" + listener.Addr().String()
}

// browse runs a script that looks at pages, and takes what it has seen.
func browse(t *testing.T, seen any, script string, args ...string) {
	t.Helper()
	p, err := lab.Setup()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "node", append([]string{filepath.Join(p.Root, "e2e/page", script)}, args...)...)
	cmd.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(p.Cache, "page/node_modules"), "PAGE_GROUP="+longest)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(out, seen); err != nil {
		t.Fatalf("%v %s", err, out)
	}
}

func TestTheHeadlineSaysWhatIsWrong(t *testing.T) {
	none := func() *coordinator.Reports { return &coordinator.Reports{} }
	well := func() *coordinator.Reports {
		return &coordinator.Reports{Groups: []coordinator.GroupSummary{{Summary: group.Summary{Group: "a"}, Status: "moving"}, {Summary: group.Summary{Group: "b"}, Status: "idle"}}}
	}
	silent := strings.Replace(glance, `"seeds"`, `"error": "connection refused", "seeds"`, 1)
	cases := []struct {
		glance          string
		groups          func() *coordinator.Reports
		headline, below string
	}{
		{glance, none, "No groups yet", "Your Kafka: 3 brokers"},
		{glance, well, "All 2 groups are well", "Your Kafka: 3 brokers"},
		{silent, well, "Your Kafka does not answer", "connection refused"},
	}
	var urls []string
	for _, c := range cases {
		urls = append(urls, serve(t, c.glance, c.groups))
	}
	var all []struct{ Headline, Below string }
	browse(t, &all, "headlines.js", urls...)
	for i, c := range cases {
		if s := all[i]; s.Headline != c.headline || !strings.Contains(s.Below, c.below) {
			t.Errorf("%+v, not %q", s, c.headline)
		}
	}
}

func TestThePageInABrowser(t *testing.T) {
	began := time.Now()
	var all []seen
	browse(t, &all, "drive.js", serve(t, glance, func() *coordinator.Reports { return manyGroups(began) }), os.Getenv("PAGE_PICTURES"))
	if len(all) != 4 {
		t.Fatalf("%d views", len(all))
	}
	for _, s := range all {
		t.Logf("%d %s: first view after %d ms, %d ms of work; filtered in %d ms", s.Width, s.ColorScheme, s.Early.After, s.Work, s.Filtered)
		for what, ok := range map[string]bool{
			"errors":      len(s.Errors) == 0,
			"first view":  s.Early.Rows > 10 && s.Early.Rows < 30 && !s.Early.Whole, // it is slow if it has to make more
			"headline":    s.Headline == "2 of 10,000 groups are stalled" && strings.HasPrefix(s.Title, s.Headline),
			"worst first": s.First == "stalled",
			"search":      slices.Equal(s.Found, []string{longest}),
			"filter":      slices.Equal(s.Only, []string{"stalled"}),
			"the group":   s.Name == longest && s.Rows == 40 && s.Members == 12,
			"rebalances":  s.Marks == 3,
			"a rebalance": strings.Contains(s.Rebalance, "worker-7 at 10.1.2.3 joined") && strings.HasPrefix(s.Free, "Point at a moment"),
			"deleted":     s.Deleted == "deleted", // and its past is there to be brought back
			"partitions":  !s.Foreign,             // of the group before, where one has no past
			"refusals":    strings.Contains(s.Refused, "pod-13") && strings.Contains(s.Refused, "partition.assignment.strategy"),
			"command":     strings.HasPrefix(s.Command, "offset-sidecar groups undo --to 20") && strings.HasSuffix(s.Command, " --execute "+longest),
			"arrow keys":  len(s.Said) == 2 && s.Said[0] != s.Said[1] && strings.Contains(s.Said[1], "behind"),
			"too wide":    s.List.Wide <= 0 && s.One.Wide <= 0,
			"cut off":     len(s.List.Cut) == 0 && len(s.One.Cut) == 0,
		} {
			if !ok {
				t.Errorf("%d %s: %s: %+v", s.Width, s.ColorScheme, what, s)
			}
		}
	}
}
