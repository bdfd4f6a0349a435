package groups

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/urfave/cli/v2"
)

var eventsFlag = []cli.Flag{&cli.BoolFlag{
	Name:  "events",
	Usage: "list only the changes that operators have made, and the application's releases, each with its records and its undo",
}}

// eventList is the output of 'groups history --events'.
type eventList struct {
	Group    string        `json:"group"`    // the group id
	Events   []group.Event `json:"events"`   // the changes that operators have made, newest first
	Releases []lag.Release `json:"releases"` // the application's releases, the one that joined last first
}

// showEvents implements 'groups history --events'.
func showEvents(c *subcommand.Invocation, q *historyQuery, period historyPeriod) error {
	fetch := func() (remote.Response, error) {
		history, err := readEvents(c, q, period)
		if err != nil {
			return remote.Response{}, err
		}
		return remote.ResponseOf("the events", eventList{q.group, history.AllEvents(), lag.WithoutWork(history.Releases)})
	}

	var list eventList
	table := func(w io.Writer) error { return admin.WriteChanges(w, list.Events, list.Releases) }
	rows := func(w *csv.Writer) { writeEventsCSV(w, &list) }
	return remote.Show(c, fetch, &list, table, rows)
}

// readEvents returns a history for the sake of its events and releases.
func readEvents(c *subcommand.Invocation, q *historyQuery, period historyPeriod) (*lag.CommitHistory, error) {
	history, err := readHistory(c, q, period)
	if err == nil {
		defer warnOfOtherRewinds(c, &history.CommitHistory)
	}
	if err == nil && history.Source != sourceKafka {
		return &history.CommitHistory, nil
	}

	// The sidecars serve no history for a group without commits, but its report has the events.
	recorded := &lag.CommitHistory{}
	if q.source != sourceKafka {
		r := reportOrNothing(c)
		recorded.AddEvents(r.Events)
	}
	hasEvents := len(recorded.Events) > 0
	recorded.Filter(period.since, q.topics...)
	recorded.EndAt(period.until)

	switch {
	case err != nil && !hasEvents:
		return nil, err
	case err != nil:
		return recorded, nil
	case !hasEvents:
		fmt.Fprintln(c.Stderr, "source: Kafka's history, which shows deletions and some resets of classic groups, "+
			"but no names or reasons; omit --events to see every rewind")
	}
	history.Events = recorded.Events
	return &history.CommitHistory, nil
}

// warnOfOtherRewinds points to the rewinds that the list of events leaves out.
func warnOfOtherRewinds(c *subcommand.Invocation, history *lag.CommitHistory) {
	if rewinds := history.UnlistedRewinds(); len(rewinds) > 0 {
		phrase.Fprintf(c.Stderr, "warning: this list lacks %s, the last at %s; a reset with another tool "+
			"cannot always be told from a consumer's commit. Omit --events to see each rewind.\n",
			phrase.Quantity(len(rewinds), "rewind"), phrase.ExactTime(rewinds[0].At))
	}
}

// reportOrNothing returns the sidecars' report on the GROUP argument, which is empty if there is none.
func reportOrNothing(c *subcommand.Invocation) *report.Report {
	noFallback := func(context.Context, *subcommand.Invocation, *sidecars.Client, *sidecars.Server) (any, error) {
		return nil, errors.ErrUnsupported
	}

	var r report.Report
	if resp, err := reportFetcher(c, api.GroupView, noFallback)(); err == nil {
		_ = resp.Decode(&r)
	}
	return &r
}

// writeEventsCSV writes the events, and then a row for each time at which a release joined or left.
func writeEventsCSV(w *csv.Writer, list *eventList) {
	_ = w.Write([]string{"group", "at", "action", "details", "user", "reason"})
	write := func(at time.Time, action, details string, by group.Author) {
		phrase.WriteCSV(w, list.Group, at.Format(time.RFC3339Nano), action, phrase.Escape(details),
			phrase.Escape(by.User), phrase.Escape(by.Reason))
	}

	for _, e := range list.Events {
		write(e.At, string(e.Action), admin.DescribeEvent(&e), e.Author)
	}
	for _, r := range list.Releases {
		if !r.Left.IsZero() {
			write(r.Left, "release_left", admin.DescribeRelease(&r), group.Author{})
		}
		details := fmt.Sprintf("%s; %s in %s; %s",
			admin.DescribeRelease(&r), phrase.Quantity(int(r.Records), "record"), cmp.Or(r.Partitions, "no partition"), admin.DescribeUndo(&r))
		write(r.Joined, "release_joined", details, group.Author{})
	}
}
