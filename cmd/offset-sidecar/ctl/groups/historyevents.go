package groups

import (
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"strings"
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
	Name: "events", Usage: "list only the changes that operators have made, with their names and reasons",
}}

// eventList is the output of 'groups history --events'.
type eventList struct {
	Group  string        `json:"group"`
	Events []group.Event `json:"events"` // newest first
}

// showEvents implements 'groups history --events'.
func showEvents(c *subcommand.Invocation, q *historyQuery, since time.Time) error {
	fetch := func() (remote.Response, error) {
		events, err := readEvents(c, q, since)
		if err != nil {
			return remote.Response{}, err
		}
		return remote.ResponseOf("the events", eventList{q.group, events})
	}

	var list eventList
	table := func(w io.Writer) error { return admin.WriteEvents(w, list.Events) }
	rows := func(w *csv.Writer) { writeEventsCSV(w, &list) }
	return remote.Show(c, fetch, &list, table, rows)
}

func readEvents(c *subcommand.Invocation, q *historyQuery, since time.Time) ([]group.Event, error) {
	history, err := readHistory(c, q, since)
	if err == nil {
		defer warnOfOtherRewinds(c, &history.CommitHistory)
	}
	if err == nil && history.Source != sourceKafka {
		return history.AllEvents(), nil
	}

	// The sidecars serve no history for a group without commits, but its report has the events.
	recorded := &lag.CommitHistory{}
	if q.source != sourceKafka {
		recorded.AddEvents(eventsInReport(c))
	}
	hasEvents := len(recorded.Events) > 0
	recorded.Filter(since, q.topics...)

	switch {
	case err != nil && !hasEvents:
		return nil, err
	case err != nil:
		return recorded.AllEvents(), nil
	case !hasEvents:
		fmt.Fprintln(c.Stderr, "source: Kafka's history, which shows deletions and some resets of classic groups, "+
			"but no names or reasons; omit --events to see every rewind")
	}
	history.Events = recorded.Events
	return history.AllEvents(), nil
}

// warnOfOtherRewinds points to the rewinds that the list of events leaves out.
func warnOfOtherRewinds(c *subcommand.Invocation, history *lag.CommitHistory) {
	if rewinds := history.UnlistedRewinds(); len(rewinds) > 0 {
		phrase.Fprintf(c.Stderr, "warning: this list lacks %s, the last at %s; a reset with another tool "+
			"cannot always be told from a consumer's commit. Omit --events to see each rewind.\n",
			phrase.Quantity(len(rewinds), "rewind"), phrase.ExactTime(rewinds[0].At))
	}
}

// eventsInReport returns the events in the sidecars' report on the GROUP argument, if there is one.
func eventsInReport(c *subcommand.Invocation) []group.Event {
	noFallback := func(context.Context, *subcommand.Invocation, *sidecars.Client, *sidecars.Server) (any, error) {
		return nil, errors.ErrUnsupported
	}

	var r report.Report
	if resp, err := reportFetcher(c, api.GroupView, noFallback)(); err == nil {
		_ = resp.Decode(&r)
	}
	return r.Events
}

func writeEventsCSV(w *csv.Writer, list *eventList) {
	_ = w.Write([]string{"group", "at", "action", "details", "user", "reason"})
	for _, e := range list.Events {
		_ = w.Write([]string{
			list.Group, e.At.Format(time.RFC3339Nano), string(e.Action), admin.DescribeEvent(&e),
			csvText(e.User), csvText(e.Reason),
		})
	}
}

// csvText keeps a spreadsheet from taking a text for a formula, and a terminal from taking it for a control sequence.
func csvText(text string) string {
	text = phrase.Escape(text)
	if strings.IndexAny(text, "=+-@") == 0 {
		return "'" + text
	}
	return text
}
