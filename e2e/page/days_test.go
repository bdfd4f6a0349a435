//go:build e2e

package page_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/offset-sidecar/offset-sidecar/internal/listoffsets"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const day = 24 * time.Hour

// steadyLogs is an upstream cluster whose partitions have each received a record per second.
type steadyLogs struct {
	api.Requester
	since time.Time
}

func (l steadyLogs) endAt(at time.Time) int64 { return int64(at.Sub(l.since) / time.Second) }

func (l steadyLogs) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp := kmsg.NewPtrListOffsetsResponse()
	for _, t := range req.(*kmsg.ListOffsetsRequest).Topics {
		found := kmsg.ListOffsetsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			at := time.UnixMilli(p.Timestamp)
			if p.Timestamp == listoffsets.Latest {
				at = time.Now()
			}
			found.Partitions = append(found.Partitions,
				kmsg.ListOffsetsResponseTopicPartition{Partition: p.Partition, Offset: max(0, l.endAt(at))})
		}
		resp.Topics = append(resp.Topics, found)
	}
	return resp, nil
}

// fiveDays returns the history of a group that commits each minute in two topics. Three days ago, a bad release left it
// 9,000 records behind in each. Within the last hour it had a short peak, between two samples of the zoom level "1 day".
func fiveDays(logs steadyLogs, now time.Time) *lag.CommitHistory {
	h := &lag.CommitHistory{Group: "-dash", Now: time.Now()}
	joined, left := now.Add(-3*day-12*time.Hour), now.Add(-3*day)
	peak := now.Add(-15 * time.Minute).Truncate(20 * time.Minute).Add(-10 * time.Minute)
	for at := h.Now.Truncate(time.Minute); at.After(logs.since.Add(time.Minute)); at = at.Add(-time.Minute) {
		behind := int64(8)
		if at.Equal(peak) {
			behind = 1449
		} else if at.After(joined) && at.Before(left) {
			behind = int64(9000 * at.Sub(joined) / left.Sub(joined))
		}
		for _, name := range []string{"orders", "a $topic"} {
			h.Commits = append(h.Commits, group.Commit{Topic: name, Offset: logs.endAt(at) - behind, At: at})
		}
	}

	h.AddReleases([]group.Release{
		{ReleaseID: group.ReleaseID{Name: "good", Source: group.FromRevision}, Joined: logs.since, JoinedEarlier: true},
		{ReleaseID: group.ReleaseID{Name: `<img src="data:,">`, Source: group.FromClientID}, Joined: joined, Left: left, Complete: true},
	}, map[group.ReleaseID][]group.Work{{Name: `<img src="data:,">`, Source: group.FromClientID}: {
		{Topic: "orders", Partition: 2, Committed: []group.OffsetRange{{100, 1100}}},
		{Topic: "orders", Partition: 5, Committed: []group.OffsetRange{{7, 9}}},
	}})
	h.SuggestUndos(nil)
	h.AddEvents([]group.Event{{
		ID: "1", Action: group.PauseAction, At: now.Add(-2 * day), Author: group.Author{User: "ana", Reason: "migration"},
		Targets: []group.Target{{Topic: "orders", Partition: group.AllPartitions}},
	}})
	return h
}

func TestHistoryOfSeveralDays(t *testing.T) {
	now := time.Now()
	logs := steadyLogs{since: now.Add(-5 * day)}
	dashboard := serve(t, overview, shop, func(p *admin.Probe) {
		p.Group = func(context.Context, string) (*report.Report, error) {
			r := &report.Report{Known: true, Home: "here", Now: time.Now()}
			r.Group = "-dash"
			r.Explain()
			return r, nil
		}
		p.History = func(context.Context, string) (*lag.CommitHistory, error) { return fiveDays(logs, now), nil }
		p.LagHistory = func(ctx context.Context, id string, since, until time.Time, step time.Duration) (*lag.History, error) {
			sampled := fiveDays(logs, now).Sample(since, until, step, nil)
			sampled.FindLag(ctx, logs)
			sampled.Undo = []string{"offset-sidecar groups undo --to", phrase.GroupArgs(id)}
			return sampled, nil
		}
	})
	b := openTab(t, groupURL(dashboard, "-dash"))

	// The list is not limited to the chart's range.
	bad := fiveDays(logs, now).Releases[0]
	b.expect("#changes li", "is still running")
	changes := b.texts("#changes li")
	if len(changes) != 3 {
		t.Fatalf("got %q, want a pause and two releases", changes)
	}
	format := func(at time.Time) string { return at.UTC().Format("2006-01-02 15:04:05.000Z") }
	rig.CheckContains(t, changes[0], "Pause of topic orders by ana: migration")
	rig.CheckContains(t, changes[1], format(bad.Joined), bad.Name, "last left at "+format(bad.Left),
		"1,002 records in orders:2,5", bad.Undo, bad.Range)
	rig.CheckContains(t, changes[2], "before "+format(logs.since), "revision good", "No undo: it may have run before")
	if got := b.copyCommand("#changes"); got != bad.Range {
		t.Errorf("copied %s, want %s", got, bad.Range)
	}
	b.expectNo("img")

	b.do("", "setViewportSize", map[string]int{"width": 400, "height": 900})
	b.picture("phone")
	var isTooWide bool
	b.call(&isTooWide, "", "evaluate", "document.documentElement.scrollWidth > innerWidth")
	if isTooWide {
		t.Error("the page is too wide for a phone")
	}
	b.do("", "setViewportSize", map[string]int{"width": 1366, "height": 900})

	// A peak that was shown stays, and the label admits that others may be missing.
	b.expect("#history-status", "Highest sample: 2,898")
	b.do("[data-zoom=day]", "click")
	b.expect("#history-status", "up to 20 min apart, and miss peaks", "Highest sample: 2,898")
	b.picture("day")

	b.do("[data-zoom=month]", "click")
	b.expect("#history-status", "up to 6 h apart", "● release", "■ pause")
	if got := b.texts("#chart .marker.release"); len(got) != 2 {
		t.Errorf("the releases' markers are %q, want the bad one's join and leave", got)
	}

	// A point keeps its command while the zoom level and the selection change.
	b.do("#chart .marker.release path >> nth=1", "click", map[string]bool{"force": true})
	b.expect("#point", "last left: client id")
	b.picture("month")
	b.do("[data-zoom=hour]", "click")
	for selection, flag := range map[string]string{"orders:0": "--topic orders:0", "a $topic": "--topic 'a $topic'"} {
		b.do("#partition-select", "selectOption", selection)
		b.expect("#point .command", flag)
		line := b.copyCommand("#point")
		then, err := time.Parse(time.RFC3339, strings.Fields(line)[4])
		rig.Check(t, err)
		want := fmt.Sprintf("offset-sidecar groups undo --to %s --execute %s -- -dash", phrase.TimeArg(then), flag)
		if line != want || then.Sub(bad.Left).Abs() > 6*time.Hour {
			t.Errorf("copied %s, want %s with a time near %v", line, want, bad.Left)
		}

		commit := fiveDays(logs, now).AsOf(then)[0]
		got := strings.ReplaceAll(strings.Join(b.texts("#point li"), " "), ",", "")
		if want := fmt.Sprint("0: ", commit.Offset); got != want {
			t.Errorf("the offsets at %v are %q, want %q", then, got, want)
		}
	}
}
