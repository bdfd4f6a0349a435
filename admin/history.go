package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxHistoryRows limits the commit history in text output.
const maxHistoryRows = 1000

// showHistory handles GET /history/G, which lists commits newest first. ?topic=, ?partition=, ?since= and ?until=
// (RFC 3339) filter them. ?events lists only the events, including those of other tools, and the releases.
func (s *Server) showHistory(w http.ResponseWriter, r *http.Request) {
	id, ok := groupParam(w, r)
	if !ok {
		return
	}
	query := r.URL.Query()
	partition := int64(-1)
	var err error
	if text := query.Get("partition"); text != "" {
		partition, err = strconv.ParseInt(text, 10, 32)
	}
	since, sinceErr := parseTimeParam(query.Get("since"), time.Time{})
	until, untilErr := parseTimeParam(query.Get("until"), time.Time{})
	if err := errors.Join(err, sinceErr, untilErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsTimeout)
	defer cancel()
	history, err := s.probe.History(ctx, id)
	if err != nil {
		s.respond(w, r, nil, err, nil)
		return
	}

	history.Filter(since, group.Target{Topic: query.Get("topic"), Partition: int32(partition)})
	history.EndAt(until)
	if query.Has("events") {
		history.Events = history.AllEvents()
		history.Commits = []group.Commit{}
		history.Releases = lag.WithoutWork(history.Releases)
		s.respond(w, r, history, nil, func(w io.Writer) { _ = WriteChanges(w, history.Events, history.Releases) })
		return
	}
	s.respond(w, r, history, nil, func(w io.Writer) {
		// The JSON keeps these commits, because 'groups undo' reads it.
		history.HideBackdated()
		_ = WriteHistory(w, history)
	})
}

// WriteHistory writes a group's commits as a table, and its events as another.
func WriteHistory(w io.Writer, history *lag.CommitHistory) error {
	if err := writeCommits(w, history); err != nil || len(history.Events) == 0 {
		return err
	}
	fmt.Fprintln(w)
	return writeEvents(w, history.Events)
}

// WriteChanges writes a group's events and its releases, each as a table if there are any.
func WriteChanges(w io.Writer, events []group.Event, releases []lag.Release) error {
	switch {
	case len(events)+len(releases) == 0:
		_, err := fmt.Fprintln(w, "There are no matching events. A reset with another tool may show only in the commits: "+
			"run 'groups history' without --events.")
		return err
	case len(events) == 0:
		return writeReleases(w, releases)
	}

	if err := writeEvents(w, events); err != nil || len(releases) == 0 {
		return err
	}
	fmt.Fprintln(w)
	return writeReleases(w, releases)
}

func writeEvents(w io.Writer, events []group.Event) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	hasAuthors := slices.ContainsFunc(events, func(e group.Event) bool { return e.User != "" || e.Reason != "" })
	fmt.Fprint(t, "REQUESTED\tACTION\tDETAILS")
	if hasAuthors {
		fmt.Fprint(t, "\tUSER\tREASON")
	}
	fmt.Fprintln(t)

	for _, e := range events {
		phrase.Fprintf(t, "%s\t%s\t%s", phrase.ExactTime(e.At), cmp.Or(e.Command, string(e.Action)), DescribeEvent(&e))
		if hasAuthors {
			phrase.Fprintf(t, "\t%s\t%s", cmp.Or(e.User, "-"), cmp.Or(e.Reason, "-"))
		}
		fmt.Fprintln(t)
	}
	return t.Flush()
}

// DescribeEvent returns what an event applied to.
func DescribeEvent(e *group.Event) string {
	var parts []string
	for _, t := range e.Targets {
		part := report.TargetName(t.Topic, t.Partition)
		if e.Action == group.ResetAction && t.Partition != group.AllPartitions {
			part += fmt.Sprint(" to ", t.Offset)
		}
		parts = append(parts, part)
	}
	undo := ""
	for _, m := range e.Moves {
		from := ""
		if m.From >= 0 {
			from = fmt.Sprintf(" from %d", m.From)
			undo = "; to revert it, undo --to " + phrase.TimeArg(lag.BeforeSeek(e).Local())
		}
		to := fmt.Sprint(m.To)
		if e.Action == group.DiscardAction {
			to = "no offset"
		}
		parts = append(parts, fmt.Sprintf("%s%s to %s", phrase.Partition(m.Topic, m.Partition), from, to))
	}
	text := cmp.Or(phrase.ShortList(parts, ", "), "no offset was written") + undo
	if len(e.Except) > 0 {
		text = report.PauseScope(group.PauseEntry{Targets: e.Targets, Except: e.Except})
	}
	if e.Action == group.ThrottleAction {
		text = "no limit"
	}
	if e.Rate > 0 {
		text = report.FormatLimit(e.Rate)
	}
	if e.Automatic {
		text += ", automatically"
	}
	if !e.Until.IsZero() {
		text += ", until " + FormatTime(e.Until)
	}
	if e.Replaced != nil {
		text += "; ends the limit of " + report.FormatLimit(e.Replaced.Rate) + e.Replaced.Attribution()
	}
	for _, pause := range e.Ended {
		text += "; ends the pause of " + report.PauseScope(pause) + pause.Attribution()
	}
	return text
}

func writeCommits(w io.Writer, history *lag.CommitHistory) error {
	if len(history.Commits) == 0 {
		_, err := fmt.Fprintln(w, "There are no matching commits. Older commits may have expired from the history.")
		return err
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "COMMITTED\tTOPIC\tPARTITION\tOFFSET\tCHANGE\tNOTE\tMETADATA")
	changes := history.Changes()
	for _, c := range changes[:min(len(changes), maxHistoryRows)] {
		offset, metadata := fmt.Sprint(c.Offset), ""
		if c.Metadata != "" {
			metadata = Abbreviate(c.Metadata)
		}
		if c.Offset < 0 {
			offset = "deleted"
		}
		phrase.Fprintf(t, "%s\t%s\t%d\t%s\t%s\t%s\t%s\n",
			phrase.ExactTime(c.At), c.Topic, c.Partition, offset, formatDistance(&c), noteOn(&c), metadata)
	}
	if len(changes) > maxHistoryRows {
		next := phrase.TimeArg(changes[maxHistoryRows].At.Local())
		phrase.Fprintf(t, "and %d more; continue with --until %s\n", len(changes)-maxHistoryRows+history.More, next)
	}
	return t.Flush()
}

func formatDistance(c *lag.Change) string {
	distance, known := c.Distance()
	switch {
	case !known:
		return "-"
	case distance == 0:
		return "0"
	}
	return fmt.Sprintf("%+d", distance)
}

// noteOn returns what sets a change apart from a consumer's progress, or "".
func noteOn(c *lag.Change) string {
	var notes []string
	distance, known := c.Distance()
	switch {
	case c.Recreated:
		notes = append(notes, "topic recreated")
	case c.Offset < 0 && c.From >= 0:
		notes = append(notes, fmt.Sprint("deletion of offset ", c.From))
	case known && distance < 0:
		notes = append(notes, "rewind")
	}

	if c.WithoutMembers {
		notes = append(notes, "moved without members")
	}
	if c.Imported {
		notes = append(notes, "imported")
	}
	return strings.Join(notes, ", ")
}
