package admin_test

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

func TestGroupsAreServedAsTextOrJSON(t *testing.T) {
	probe, at := healthy(), time.Now()
	probe.Groups = func(context.Context) (*report.List, error) {
		return &report.List{Groups: []report.GroupSummary{{Summary: group.Summary{Group: "a/b", State: "Stable", Members: 2}, Home: "here"}}}, nil
	}
	probe.Group = func(_ context.Context, id string) (*report.Report, error) {
		if id != "a/b" {
			return nil, fmt.Errorf("%w: %q", admin.ErrNoGroup, id)
		}
		end, lag := int64(9), int64(2)
		r := &report.Report{Now: at, Known: true, Home: "here", Rebalances: []group.Rebalance{{
			Generation: 3, Outcome: group.Assigned, Members: 2, Began: at.Add(-2 * time.Second), Ended: at,
			Causes: []group.Cause{{Why: group.Left, Count: 1, Members: []group.MemberName{{Client: "evil\x1b[2J", Host: "h"}}}},
		}}}
		r.Group, r.State, r.Offsets = id, "Stable", []group.OffsetDescription{{Topic: "t", Partition: 1, Offset: 7, End: &end, Lag: &lag}}
		r.Members = []group.MemberDescription{{MemberName: group.MemberName{ID: "m", Client: "c", Host: "h"},
			Partitions: []group.TopicPartitions{{Topic: "t", Partitions: []int32{1}}}}}
		r.MissingTopics, r.Refusals = []string{"gone"}, []report.Refusal{{At: at, Count: 2,
			Rejection: group.Rejection{Client: "d", Host: "h", Why: "why"}}}
		r.Explain()
		return r, nil
	}
	_, base := serve(t, probe)
	for _, path := range []string{"/groups/a/b", "/groups/?group=a%2Fb"} {
		code, body := get(t, base+path)
		if text := strings.Join(strings.Fields(body), " "); code != 200 || !strings.Contains(text, "t 1 7 9 2 - - m") ||
			!strings.Contains(text, "generation 3, members: 2, took 2s: evil?[2J at h left") ||
			!strings.Contains(text, "no topic gone refused "+admin.FormatTime(at)+" d at h, 2 times: why") {
			t.Errorf("%s: %d %s", path, code, body)
		}
	}
	if code, body := get(t, base+"/groups"); code != 200 || !strings.Contains(body, "a/b") || strings.Contains(body, "{") {
		t.Errorf("%d %s", code, body)
	}
	if code, body := get(t, base+"/groups?format=json"); code != 200 || !strings.Contains(body, `"group": "a/b"`) {
		t.Errorf("%d %s", code, body)
	}
	if code, body := get(t, base+"/groups/nope"); code != 404 || !strings.Contains(body, `no such group: "nope"`) {
		t.Errorf("%d %s", code, body)
	}
	req, _ := http.NewRequest("GET", base+"/groups/a/b", nil)
	req.Header.Set("Accept", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if got := resp.Header.Get("Content-Type"); got != "application/json" {
		t.Errorf("%s", got)
	}
}

func TestReleasedGroupWarnsAboutItsOffsets(t *testing.T) {
	for _, released := range []bool{false, true} {
		var text strings.Builder
		err := admin.WriteGroup(&text, &report.Report{Known: true, Home: "here", Released: released, UpstreamError: "timeout"})
		if err != nil || strings.Contains(text.String(), "may have changed upstream") != released {
			t.Errorf("released %v: %v\n%s", released, err, &text)
		}
	}
}

func TestMixedProtocolGroupShowsClassicMemberCount(t *testing.T) {
	r := &report.Report{Known: true, Home: "here", Rebalances: []group.Rebalance{
		{Type: group.ClassicType, Generation: 3, Outcome: group.Assigned}, {Type: group.ConsumerType, Generation: 4, Outcome: group.Assigned},
	}}
	r.Group, r.Type, r.Generation = "g", group.ConsumerType, 5
	r.Members = []group.MemberDescription{{Type: group.ClassicType}, {Type: group.ConsumerType}, {Type: group.ConsumerType}}
	var text strings.Builder
	if err := admin.WriteGroup(&text, r); err != nil {
		t.Fatal(err)
	}
	admin.WriteExplanation(&text, r)
	for _, want := range []string{"\nepoch       5\n", "consumer (KIP-848), with 1 member using the classic protocol", "generation 3", "epoch 4"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("%q is missing in:\n%s", want, &text)
		}
	}
}

func TestHistoryListsNewestCommitFirst(t *testing.T) {
	probe, at := healthy(), time.Now()
	probe.History = func(_ context.Context, id string) (*lag.CommitHistory, error) {
		return &lag.CommitHistory{Group: id, Commits: []group.Commit{
			{Topic: "t", Partition: 1, Offset: -1, At: at}, {Topic: "t", Partition: 1, Offset: 7,
				At: at.Add(-time.Hour)}, {Topic: "u", Partition: 1, Offset: 8, At: at.Add(-time.Hour)},
		}}, nil
	}
	_, base := serve(t, probe)
	for query, want := range map[string]string{
		"?topic=t&partition=1": "t 1 deleted | t 1 7",
		"?since=" + at.Add(-time.Minute).UTC().Format(time.RFC3339): "t 1 deleted",
		"?topic=v":     "",
		"?partition=x": "",
	} {
		code, body := get(t, base+"/history/a/b"+query)
		var rows []string
		for line := range strings.Lines(body) {
			if f := strings.Fields(line); code == 200 && len(f) >= 5 && f[0] != "COMMITTED" && f[0] != "There" {
				rows = append(rows, strings.Join(f[2:5], " "))
			}
		}
		if got := strings.Join(rows, " | "); got != want || (code != 200) != (query == "?partition=x") {
			t.Errorf("%s: %d %s", query, code, body)
		}
	}
}

func TestHistoryListsSeeksAndPauses(t *testing.T) {
	at := time.Date(2030, 1, 2, 15, 4, 5, 0, time.Local)
	var text strings.Builder
	_ = admin.WriteHistory(&text, &lag.CommitHistory{Events: []group.Event{
		{Action: group.SeekAction, At: at, Moves: []group.Move{{Topic: "t", From: 7, To: 8}, {Topic: "u", From: -1}}},
		{Action: group.SeekAction, At: at},
		{Action: group.PauseAction, At: at, Until: at.Add(time.Hour), Targets: []group.Target{{Partition: -1}}},
		{Action: group.ResumeAction, At: at, Targets: []group.Target{{Topic: "t", Partition: -1}, {Topic: "u"}}},
	}})
	for _, want := range []string{
		"seek    t-0 from 7 to 8, u-0 to 0; to revert it, undo --to 2030-01-02T15:04:04.999",
		"seek    no offset was written\n", "pause   all topics, until 2030-01-02 16:04:05", "resume  topic t, u-0\n",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("%q is missing in:\n%s", want, &text)
		}
	}
}

func TestLagHistoryDefaultsToLastHour(t *testing.T) {
	probe, total := healthy(), int64(42)
	probe.LagHistory = func(_ context.Context, id string, since, until time.Time, step time.Duration) (*lag.History, error) {
		if id != "a/b" {
			return nil, fmt.Errorf("%w: %q", admin.ErrNoGroup, id)
		}
		return &lag.History{Group: fmt.Sprint(until.Sub(since), step), Moments: []time.Time{until, until},
			Lag: []*int64{nil, &total}, Trouble: "no broker is reachable"}, nil
	}
	_, base := serve(t, probe)
	for query, want := range map[string]string{
		"a/b?format=json": `"group": "1h0m0s 1m0s"`,
		"?group=a%2Fb&format=json&since=2026-01-31T00:00:00Z&until=2026-02-01T00:00:00Z&step=20m": `"group": "24h0m0s 20m0s"`,
		"a/b": "42\n\nSome past end offsets are unavailable from the upstream cluster: no broker is reachable",
		"a/b?since=2026-01-31T00:00:00Z&until=2026-01-30T00:00:00Z": "since must be before until",
		"a/b?step=x": "invalid duration",
		"nope":       "no such group",
	} {
		if code, body := get(t, base+"/lag/"+query); !strings.Contains(body, want) ||
			(code == 200) != (strings.Contains(want, "42") || strings.Contains(want, `"`)) {
			t.Errorf("%s: %d %s", query, code, body)
		}
	}
}

func TestLagHistoryReportsOmittedPartitions(t *testing.T) {
	probe := healthy()
	probe.LagHistory = func(context.Context, string, time.Time, time.Time, time.Duration) (*lag.History, error) {
		return &lag.History{Partitions: make([]lag.PartitionHistory, 3), More: 2}, nil
	}
	_, base := serve(t, probe)
	const want = "The lag covers only the first 3 of 5 partitions.\n"
	if code, body := get(t, base+"/lag/g"); code != 200 || !strings.Contains(body, want) {
		t.Errorf("got %d %q, want %q", code, body, want)
	}
}

func TestGroupTableHandlesManyAndLongNames(t *testing.T) {
	var none, some strings.Builder
	if err := admin.WriteGroups(&none, &report.List{}); err != nil || !strings.Contains(none.String(), "no groups yet") {
		t.Errorf("%v %s", err, none.String())
	}
	all := &report.List{}
	for _, id := range []string{"a", "begin" + strings.Repeat("ü", 240) + "end"} {
		all.Groups = append(all.Groups, report.GroupSummary{Summary: group.Summary{Group: id, State: "Empty"}, Home: "here"})
	}
	err := admin.WriteGroups(&some, all)
	for line := range strings.Lines(some.String()) {
		if len([]rune(line)) > 160 {
			t.Errorf("%v too wide: %s", err, line)
		}
	}
	if !strings.Contains(some.String(), "\nbegin") || !strings.Contains(some.String(), "end  Empty") {
		t.Errorf("%v %s", err, some.String())
	}
}

func TestUnhealthyGroupsAreListedFirst(t *testing.T) {
	all := &report.List{}
	for id, status := range map[string]string{"b": "moving", "c": "stalled", "d": "idle", "e": "unread"} {
		all.Groups = append(all.Groups, report.GroupSummary{Summary: group.Summary{Group: id, State: "Stable"}, Home: "here", Status: status})
	}
	f := report.Refusal{Rejection: group.Rejection{Client: "app", Host: "10.0.0.1", Why: "session.timeout.ms is 1s"}, Count: 7}
	all.Groups = append(all.Groups, report.GroupSummary{Summary: group.Summary{Group: "f", State: report.DeadState}, Home: "here", Refused: &f})
	all.SetStatuses()
	var out strings.Builder
	if err := admin.WriteGroups(&out, all); err != nil {
		t.Fatal(err)
	}
	var names strings.Builder
	for line := range strings.Lines(out.String()) {
		names.WriteString(strings.Fields(line)[0] + " ")
	}
	if text := strings.Join(strings.Fields(out.String()), " "); names.String() != "GROUP f c e b d " ||
		!strings.Contains(text, "f - refused 0 0 - - sidecars - app at 10.0.0.1, 7 times: session.timeout.ms is 1s c Stable") {
		t.Error(out.String())
	}
}

func TestCSVOmitsGroupsThatDoNotExist(t *testing.T) {
	refusal := &report.Refusal{Count: 7}
	all := &report.List{Groups: []report.GroupSummary{
		{Summary: group.Summary{Group: "missing", State: report.DeadState}, Home: "here", Refused: refusal},
		{Summary: group.Summary{Group: "real", State: "Empty"}, Home: "here", Refused: refusal},
	}}
	all.SetStatuses()
	var out strings.Builder
	w := csv.NewWriter(&out)
	admin.WriteGroupsCSV(w, all)
	w.Flush()
	if want := "group,state,members,partitions,lag,home,status\nreal,Empty,0,0,,here,refused\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

func TestGroupsAreUnavailableWithoutActiveSidecar(t *testing.T) {
	probe := healthy()
	probe.Groups = func(context.Context) (*report.List, error) { return nil, errors.New("no active sidecar") }
	_, base := serve(t, probe)
	if code, body := get(t, base+"/groups"); code != 503 || !strings.Contains(body, "no active sidecar") {
		t.Errorf("%d %s", code, body)
	}
}

func TestGroupListNamesUnmirroredGroups(t *testing.T) {
	all := &report.List{Groups: []report.GroupSummary{
		{Summary: group.Summary{Group: "fine"}, Status: "moving"},
		{Summary: group.Summary{Group: "orders"}, Status: "idle", Unmirrored: "no ACL"},
		{Summary: group.Summary{Group: "stuck"}, Status: "stalled", Unmirrored: "no ACL"},
	}}
	all.SetStatuses()
	var text strings.Builder
	if err := admin.WriteGroups(&text, all); err != nil {
		t.Fatal(err)
	}
	want := `(?s)\nstuck .*\norders .*\nfine .*\nThe offsets of stuck, orders are not mirrored: no ACL\.\n$`
	if !regexp.MustCompile(want).MatchString(text.String()) {
		t.Errorf("the list does not match %s:\n%s", want, &text)
	}
}

func TestExplanationDoesNotCallAnImpairedGroupMoving(t *testing.T) {
	now := time.Now()
	rejected := report.Refusal{At: now, Count: 1, Rejection: group.Rejection{Reason: group.RejectTransactions}}
	for name, test := range map[string]struct {
		change func(*report.Report)
		moving bool
	}{
		"healthy":    {func(*report.Report) {}, true},
		"unmirrored": {func(r *report.Report) { r.Denied = true }, false},
		"rejected":   {func(r *report.Report) { r.Refusals = []report.Refusal{rejected} }, false},
		"conflict":   {func(r *report.Report) { r.Occupied = true }, false},
		"migrating":  {func(r *report.Report) { r.Home = "adopting" }, false},
		"unassigned": {func(r *report.Report) { r.Members[0].Activity = group.Unsynced }, false},
	} {
		r := &report.Report{Now: now, Known: true, Home: "here"}
		r.State, r.Members = "Stable", []group.MemberDescription{{Activity: group.Consuming}}
		r.Offsets = []group.OffsetDescription{{Topic: "t", Offset: 7, Lag: new(int64(2)), Status: "moving"}}
		test.change(r)
		r.Explain()
		var text strings.Builder
		if admin.WriteExplanation(&text, r); strings.Contains(text.String(), "\nmoving: ") != test.moving {
			t.Errorf("%s:\n%s", name, &text)
		}
	}
}
