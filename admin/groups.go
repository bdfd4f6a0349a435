package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// groupsTimeout limits a query to the active sidecar.
const groupsTimeout = 5 * time.Second

// ErrNoGroup is returned by Probe callbacks for an unknown group.
var ErrNoGroup = errors.New("there is no such group")

// listGroups handles GET /groups.
func (s *Server) listGroups(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), groupsTimeout)
	defer cancel()
	all, err := s.probe.Groups(ctx)
	s.respond(w, r, all, err, func(w io.Writer) { _ = WriteGroups(w, all) })
}

// showGroup handles GET /groups/G. A group id that cannot be written as a path may be passed as ?group=.
func (s *Server) showGroup(w http.ResponseWriter, r *http.Request) {
	id, ok := groupParam(w, r)
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsTimeout)
	defer cancel()
	report, err := s.probe.Group(ctx, id)
	s.respond(w, r, quoteReport(report), err, func(w io.Writer) {
		WriteExplanation(w, report)
		fmt.Fprintln(w)
		_ = WriteGroup(w, report)
	})
}

// groupParam returns the group id from the path or the query. If there is none, it responds with 400 and returns false.
func groupParam(w http.ResponseWriter, r *http.Request) (id string, ok bool) {
	query := r.URL.Query()
	id = cmp.Or(r.PathValue("group"), query.Get("group"))
	if id == "" && !query.Has("group") { // "" is a valid group id
		http.Error(w, "a group is required, as in /groups/orders", http.StatusBadRequest)
		return "", false
	}
	return id, true
}

// respond writes err if it is not nil, value as JSON if the client asked for that, and text otherwise.
func (s *Server) respond(w http.ResponseWriter, r *http.Request, value any, err error, text func(io.Writer)) {
	switch {
	case errors.Is(err, ErrNoGroup):
		http.Error(w, phrase.Escape(err.Error()), http.StatusNotFound)
	case err != nil:
		http.Error(w, phrase.Escape(err.Error()), http.StatusServiceUnavailable)
	case r.URL.Query().Get("format") == "json" || strings.Contains(r.Header.Get("Accept"), "application/json"):
		writeJSON(w, http.StatusOK, value)
	default:
		var body bytes.Buffer
		text(&body)
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		_, _ = w.Write(body.Bytes())
	}
}

// maxNameWidth limits the characters of a name in a table, because one long name would widen every row.
const maxNameWidth = 72

// Abbreviate shortens a long name, keeping its start and end, which tend to distinguish it. An empty name becomes "" in
// quotes.
func Abbreviate(name string) string {
	if name == "" {
		return `""`
	}
	if all := []rune(name); len(all) > maxNameWidth {
		return string(all[:maxNameWidth/2]) + "…" + string(all[len(all)-maxNameWidth/2:])
	}
	return name
}

// FormatTime formats t in local time, or returns "-" for the zero time. It includes the zone offset, because the
// sidecar, the consumers and the reader may be in different zones. --to and --since accept this format.
func FormatTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format("2006-01-02 15:04:05Z07:00")
}

// WriteVerdict writes a report's worst problem, the evidence and the next steps, and names the other problems.
func WriteVerdict(w io.Writer, r *report.Report) {
	phrase.Fprintf(w, "%s: %s\n", phrase.Group(r.Group), r.Verdict)
	if r.Evidence != "" {
		phrase.Fprintf(w, "%s\n", r.Evidence)
	}
	writeSection(w, "Offsets in open transactions", r.Open)
	writeSection(w, "Pauses", r.DescribePauses())
	writeSection(w, "Rate limit", r.DescribeLimit())
	writeSection(w, "What to do", stepLines(r))
	writeSection(w, "Also (add -v for details)", r.Also)
	writeObservation(w, r)
}

// stepLines returns the numbered steps for a report's verdict. A command has a line of its own, so that it can be copied.
func stepLines(r *report.Report) (lines []string) {
	for i, step := range r.Steps {
		if step.Command == nil {
			lines = append(lines, fmt.Sprintf("%d. %s", i+1, step.Text))
			continue
		}
		lines = append(lines, fmt.Sprintf("%d. %s:", i+1, step.Text), "     "+step.Command.String())
		if legend := step.Command.Legend(); legend != "" {
			lines = append(lines, "   First "+legend+".")
		}
	}
	return lines
}

func writeObservation(w io.Writer, r *report.Report) {
	if r.Observation != nil {
		writeSection(w, "Evidence", r.Observation.Sentences(r.Now))
	}
}

func writeSection(w io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		phrase.Fprintf(w, "\n%s\n", title)
	}
	for _, line := range lines {
		phrase.Fprintf(w, "  %s\n", line)
	}
}

// WriteExplanation writes the prose part of a report: the summary, advice and recent events.
func WriteExplanation(w io.Writer, r *report.Report) {
	phrase.Fprintf(w, "%s: %s\n", phrase.Group(r.Group), r.Summary)
	if r.Status != "" && !r.StatusOutdated {
		phrase.Fprintf(w, "%s: %s.\n", r.Status, r.StatusWhy)
	}
	writeSection(w, "Pauses", r.DescribePauses())
	writeSection(w, "Rate limit", r.DescribeLimit())
	writeSection(w, "What to do", r.Advice)
	var refusals []string
	for _, f := range r.Refusals {
		refusals = append(refusals, FormatTime(f.At)+"  "+f.String())
	}
	writeSection(w, "Rejected requests", refusals)
	writeSection(w, "Offsets in open transactions", r.Open)
	writeSection(w, "Members", r.Notes)
	writeSection(w, "Committing clients", r.Committers)
	writeObservation(w, r)
	if r.Direct || r.Home == ownership.Upstream.String() {
		return
	}
	var rebalances []string
	for _, b := range r.Rebalances {
		text := fmt.Sprintf("%s  %s %d", FormatTime(b.Ended), generationLabel(b.Type), b.Generation)
		switch b.Outcome {
		case group.Emptied:
			text += ", no members left"
		case group.Interrupted:
			text += ", interrupted by the next rebalance"
		default:
			text += fmt.Sprintf(", members: %d", b.Members)
		}
		took := b.Ended.Sub(b.Began).Round(10 * time.Millisecond)
		rebalances = append(rebalances, fmt.Sprintf("%s, took %v: %s", text, took, b.Explain()))
	}
	writeSection(w, "Recent rebalances", append(rebalances, "This coordinator became active at "+FormatTime(r.ActiveSince)+
		". Earlier rebalances and rejections may be in another sidecar's log."))
	if r.Sidecars != "" {
		writeSection(w, "Sidecars", []string{r.Sidecars})
	}
}

// generationLabel returns Kafka's term for the generation in a group of the given type.
func generationLabel(groupType string) string {
	if groupType == group.ConsumerType {
		return "epoch"
	}
	return "generation"
}

// describeConsumerType describes a KIP-848 group, including how many members still use the classic protocol.
func describeConsumerType(all []group.MemberDescription) string {
	text, classic := "consumer (KIP-848)", 0
	for i := range all {
		if all[i].Type == group.ClassicType {
			classic++
		}
	}
	if classic > 0 {
		text += ", with " + phrase.Quantity(classic, "member") + " using the classic protocol"
	}
	return text
}

// WriteGroup writes a group's state, members and offsets as tables.
func WriteGroup(w io.Writer, r *report.Report) error {
	state := cmp.Or(r.State, "-")
	if r.Occupied {
		state = "not served (see 'groups explain')"
	}
	if !r.Since.IsZero() {
		state += " since " + FormatTime(r.Since)
	}
	status := cmp.Or(r.Status, report.NotKnown)
	if !r.StatusSince.IsZero() {
		status += " since " + FormatTime(r.StatusSince)
	}
	if r.Direct {
		status = "see 'groups explain'"
	}
	phrase.Fprintf(w, "group       %s\nstatus      %s\nstate       %s\n", phrase.Group(r.Group), status, state)
	if r.Generation != report.UnknownGeneration {
		phrase.Fprintf(w, "%-11s %d\n", generationLabel(r.Type), r.Generation)
	}
	phrase.Fprintf(w, "protocol    %s\nowner       %s\n",
		cmp.Or(strings.TrimSpace(r.ProtocolType+" "+r.Protocol), "none"),
		FormatOwner(r.Home, cmp.Or(r.SidecarCluster, r.Reason)))
	if r.Type == group.ConsumerType {
		phrase.Fprintf(w, "type        %s\n", describeConsumerType(r.Members))
	}
	if r.Released && r.Home == ownership.Local.String() {
		source := "are the upstream cluster's"
		if r.UpstreamError != "" {
			source = "may have changed upstream"
		}
		phrase.Fprintf(w, "released    the offsets below %s; the next join or commit imports them\n", source)
	}
	if r.UpstreamError != "" {
		phrase.Fprintf(w, "upstream    %s\n", r.UpstreamError)
	}
	if len(r.MissingTopics) > 0 {
		phrase.Fprintf(w, "no topic    %s\n", strings.Join(r.MissingTopics, ", "))
	}
	for _, pause := range r.DescribePauses() {
		phrase.Fprintf(w, "paused      %s\n", pause)
	}
	for _, limit := range r.DescribeLimit() {
		phrase.Fprintf(w, "limited     %s\n", limit)
	}
	if stored := storedOffsets(r.Offsets); len(stored) > 0 {
		phrase.Fprintf(w, "deferred    since a rewind, a restart would begin in %s\n", phrase.ShortList(stored, " and "))
	}
	if warning := r.PauseWarning(); warning != "" {
		phrase.Fprintf(w, "warning     %s\n", warning)
	}
	if n := len(r.Refusals); n > 0 {
		phrase.Fprintf(w, "refused     %s  %s\n", FormatTime(r.Refusals[n-1].At), r.Refusals[n-1].Summary())
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	owners := map[string]string{}
	writeMembers(t, r.Members)
	for _, m := range r.Members {
		for _, topic := range m.Partitions {
			for _, p := range topic.Partitions {
				owners[fmt.Sprintf("%s/%d", topic.Topic, p)] = m.ID
			}
		}
	}
	if len(r.Offsets) > 0 {
		fmt.Fprintln(t, "\nTOPIC\tPARTITION\tOFFSET\tEND\tLAG\tBEHIND\tCOMMITTED\tMEMBER\tSTATUS")
	}
	for _, o := range r.Offsets {
		phrase.Fprintf(t, "%s\t%d\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n",
			o.Topic, o.Partition, formatOptional(&o.Offset), formatOptional(o.End), formatOptional(o.Lag),
			formatSeconds(o.Behind), phrase.ExactTime(o.Committed),
			cmp.Or(owners[fmt.Sprintf("%s/%d", o.Topic, o.Partition)], "-"), cmp.Or(o.Status, "-"))
	}
	return t.Flush()
}

// storedOffsets names the stored offsets of the partitions whose last commit is deferred.
func storedOffsets(offsets []group.OffsetDescription) (names []string) {
	for _, o := range offsets {
		if o.Stored != nil {
			names = append(names, fmt.Sprintf("%s at %d", phrase.Partition(o.Topic, o.Partition), *o.Stored))
		}
	}
	return names
}

// writeMembers writes the table of a group's members. It has a POD column if any member's pod is known.
func writeMembers(t io.Writer, members []group.MemberDescription) {
	if len(members) == 0 {
		return
	}
	hasPods := slices.ContainsFunc(members, func(m group.MemberDescription) bool { return m.Pod != "" })
	fmt.Fprint(t, "\nMEMBER\tCLIENT\tHOST\t")
	if hasPods {
		fmt.Fprint(t, "POD\t")
	}
	fmt.Fprintln(t, "ACTIVITY\tLAST SEEN\tPARTITIONS")
	for _, m := range members {
		partitions := 0
		for _, topic := range m.Partitions {
			partitions += len(topic.Partitions)
		}
		phrase.Fprintf(t, "%s\t%s\t%s\t", m.ID, m.Client, m.Host)
		if hasPods {
			phrase.Fprintf(t, "%s\t", cmp.Or(m.Pod, "-"))
		}
		phrase.Fprintf(t, "%s\t%s\t%d\n", m.Activity, FormatTime(m.LastSeen), partitions)
	}
}

// FormatOwner formats a group's owner, followed by the reason if there is one.
func FormatOwner(home, reason string) string {
	owner := "migrating"
	switch home {
	case ownership.Local.String():
		owner = "sidecars"
	case ownership.Upstream.String(), "": // empty if the owner is unknown
		owner = home
	}
	if reason == "" {
		return owner
	}
	return owner + " (" + reason + ")"
}

func formatSeconds(n *float64) string {
	if n == nil {
		return "-"
	}
	return time.Duration(*n * float64(time.Second)).Round(time.Second).String()
}

func formatOptional(n *int64) string {
	if n == nil || *n < 0 {
		return "-"
	}
	return fmt.Sprint(*n)
}
