//go:build e2e

package page_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// crashLoop returns a group that has crashed 30 times with a rebalance, and then twice without one.
func crashLoop(now time.Time) (*report.List, *report.Report) {
	r := oneGroup(now)
	r.Group, r.Rebalances, r.Steps = "it's mine", nil, nil
	r.Verdict, r.Evidence = "Consumers keep crashing.", "The failure is at or after offset 198."
	for i := range 30 {
		b := rebalance(r.Group, now.Add(time.Duration(i-39)*time.Minute), int32(i))
		b.Causes[0].Why = group.MemberRestarted
		r.Rebalances = append(r.Rebalances, b)
	}
	r.Activity = &health.Activity{
		LagTrend: []int64{0, 50, 900},
		Rates:    &health.Rates{Consumed: 0.25, Produced: 1200},
		Blocked:  &health.Blocked{Partitions: 1, Topic: "orders", Partition: 2, CrashLoop: true},
		Losses:   []int64{r.Rebalances[29].Ended.UnixMilli() + 5000, now.UnixMilli() - 90_000, now.UnixMilli() - 30_000},
	}
	return &report.List{Rebalances: r.Rebalances, Groups: []report.GroupSummary{{
		Summary: group.Summary{Group: r.Group, Members: 12}, Home: "here", Status: "crashing", Activity: r.Activity,
	}}}, r
}

func TestCrashLoopLeadsToTheRecord(t *testing.T) {
	const markup = `<img src="data:,">`
	list, r := crashLoop(time.Now())
	commands := []string{
		`offset-sidecar groups peek --bootstrap 127.0.0.1:9 'it'\''s mine'`,
		`offset-sidecar groups pause $'a\x0a\'b' --topic orders:2`,
	}
	for _, c := range commands {
		text := "ask client 'offset-sidecar groups delete g' for its log" // no command, although it looks like one
		r.Steps = append(r.Steps, &report.Step{Text: text, Command: &phrase.Command{}, Line: c})
	}
	var peeks atomic.Int32
	incident := func(p *admin.Probe) {
		p.Group = func(context.Context, string) (*report.Report, error) { return r, nil }
		p.Peek = func(_ context.Context, id, name string, partition int32, offset int64) (any, error) {
			if peeks.Add(1); id != r.Group || name != topic || partition != 5 {
				return nil, errors.New("the broker is down")
			}
			offset = max(offset, 198)
			type object = map[string]any
			return object{"next": offset + 1, "end": 200, "records": []object{{
				"offset": offset, "key": markup, "value": markup, "headers": []object{{"key": markup, "value": markup}},
			}}}, nil
		}
	}
	var all []struct {
		Row, Events, Commands, Offsets                                 []string
		Verdict, Copied, Record, ACLCommand                            string
		BelowFold, Crashes, BrokenWords, Buttons, Injected, ACLButtons int
	}
	groups := func() *report.List { return list }
	withACLs := strings.Replace(overview, `"peek_allowed": true`, `"peek_allowed": false`, 1)
	browse(t, &all, "incident.js", serve(t, overview, groups, incident), serve(t, withACLs, groups, incident))
	if n := peeks.Load(); n != 6 {
		t.Errorf("records were requested %d times for 6 clicks", n)
	}
	row := []string{"crashing", "Crash loop on orders-2 ", "Lag went from 0 to 900", "–", "–", "0.25/s", "1.2K/s", "12"}
	peek := "offset-sidecar groups peek --topic " + topic + `:5 'it'\''s mine'`
	for _, s := range all {
		for what, ok := range map[string]bool{
			"row":          slices.Equal(s.Row, row),
			"events":       len(s.Events) == 1 && strings.Contains(s.Events[0], "30 rebalances"),
			"first screen": s.Verdict == r.Verdict && s.BelowFold == 0,
			"crashes":      s.Crashes == 32,
			"commands":     slices.Equal(s.Commands, commands) && s.Copied == commands[0] && s.BrokenWords == 0,
			"records":      s.Buttons == 3 && strings.Count(s.Record, markup) == 4 && s.Injected == 0,
			"paging":       slices.Equal(s.Offsets, []string{"198", "199"}),
			"client ACLs":  s.ACLButtons == 0 && s.ACLCommand == peek,
		} {
			if !ok {
				t.Errorf("%s: %+v", what, s)
			}
		}
	}
}

func TestPauseShowsItsAuthorAsText(t *testing.T) {
	const reason = `<img src="data:,"> 'offset-sidecar groups delete g'`
	now := time.Now()
	list, r := crashLoop(now)
	r.Events = []group.Event{{
		Action: group.PauseAction, At: now.Add(-5 * time.Minute), Author: group.Author{User: "oncall", Reason: reason},
		Targets: []group.Target{{Topic: "orders", Partition: 2}},
	}}
	pauses := group.PauseEntries{{Author: r.Events[0].Author, Targets: r.Events[0].Targets}}
	r.Control = &group.Control{Pauses: pauses.Rules(nil), Entries: pauses}
	paused := func(p *admin.Probe) {
		p.Group = func(context.Context, string) (*report.Report, error) { return r, nil }
	}

	var seen struct {
		Note, Marker string
		Elements     int
	}
	browse(t, &seen, "author.js", serve(t, overview, func() *report.List { return list }, paused))
	const want = "orders-2 by oncall: " + reason
	if !strings.HasSuffix(seen.Note, want) || !strings.HasSuffix(seen.Marker, want) || seen.Elements > 0 {
		t.Errorf("got %+v, want the plain text %q in both", seen, want)
	}
}
