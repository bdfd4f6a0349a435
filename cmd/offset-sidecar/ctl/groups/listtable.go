package groups

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/admin"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// writeBrokerTable writes a list that was built from ordinary Kafka requests. It has only the columns that are known.
func writeBrokerTable(w io.Writer, all *report.List) error {
	hasStatus := all.Observation != nil
	hasOwners := slices.ContainsFunc(all.Groups, func(g report.GroupSummary) bool { return g.SidecarCluster != "" })
	columns := []struct {
		title   string
		isShown bool
		format  func(report.GroupSummary) string
	}{
		{"GROUP", true, func(g report.GroupSummary) string { return admin.Abbreviate(g.Group) }},
		{"STATE", true, formatState},
		{"STATUS", hasStatus, func(g report.GroupSummary) string { return g.Trouble() }},
		{"MEMBERS", true, func(g report.GroupSummary) string { return csvCount(g.Members) }},
		{"PARTITIONS", true, func(g report.GroupSummary) string { return csvCount(g.Offsets) }},
		{"LAG", true, formatLag},
		{"OWNER", hasOwners, func(g report.GroupSummary) string { return admin.FormatOwner(g.Home, g.SidecarCluster) }},
	}

	rows := make([][]string, 1+len(all.Groups))
	for _, column := range columns {
		if !column.isShown {
			continue
		}
		rows[0] = append(rows[0], column.title)
		for i, g := range all.Groups {
			rows[1+i] = append(rows[1+i], phrase.Escape(cmp.Or(column.format(g), "-")))
		}
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range rows {
		fmt.Fprintln(t, strings.Join(row, "\t"))
	}
	if slices.ContainsFunc(all.Groups, hasPartialLag) {
		fmt.Fprintln(t, "\nA lag with + leaves out partitions without a commit.")
	}
	return t.Flush()
}

// formatState returns the STATE column. It is empty for a claimed group, whose state at a broker is only the claim's.
func formatState(g report.GroupSummary) string {
	switch {
	case g.SidecarCluster != "":
		return ""
	case g.Kind == group.ConsumerType:
		return g.State + "/consumer"
	case g.Reason != "":
		return g.State + "/" + g.Reason
	}
	return g.State
}

func hasPartialLag(g report.GroupSummary) bool {
	return g.Lag != nil && report.LagNote(g.Activity) != ""
}

func formatLag(g report.GroupSummary) string {
	if hasPartialLag(g) {
		return csvInt(g.Lag) + "+"
	}
	return csvInt(g.Lag)
}

// troubleMeanings has what each status that needs attention means after a watch.
var troubleMeanings = map[string]string{
	"crashing":    "members keep being replaced, and an offset does not move",
	"stalled":     "a member was advancing, and has stopped although records wait",
	"unread":      "records wait, and no member has their partition",
	"uncommitted": "records wait, and their member has not advanced: it hangs, or commits rarely or never",
	"behind":      "records arrive faster than the group consumes them",
}

// printListHints prints what a broker's list is based on, and what to run next.
func printListHints(c *subcommand.Invocation, all *report.List) {
	if all.Observation == nil {
		phrase.Fprintf(c.Stderr, "\nThese are the groups visible to this login. "+
			"To see which are in trouble, add --observe 2m.\n")
		return
	}

	fmt.Fprintln(c.Stderr)
	for _, sentence := range all.Observation.Sentences(time.Now()) {
		phrase.Fprintf(c.Stderr, "%s\n", sentence)
	}
	if all.Observation.Watched < observe.DefaultLimit.Seconds() {
		phrase.Fprintf(c.Stderr, "A group that hangs or has stopped may have no status yet; that takes --observe 2m.\n")
	}

	var troubles []string
	for _, g := range all.Groups {
		if troubleMeanings[g.Trouble()] != "" {
			troubles = append(troubles, g.Trouble())
		}
	}
	for _, trouble := range slices.Compact(troubles) {
		phrase.Fprintf(c.Stderr, "  %s: %s\n", trouble, troubleMeanings[trouble])
	}
	if len(troubles) > 0 {
		phrase.Fprintf(c.Stderr, "\nTo diagnose the first group:\n  offset-sidecar groups explain%s %s\n",
			remote.RepeatAddress(c), phrase.GroupArgs(all.Groups[0].Group))
	}
}

// compareTrouble orders watched groups by their status, worst first, and then by their lag. It cannot use
// [report.WorstFirst], which needs the age of a backlog: a watch of all groups does not search for that.
func compareTrouble(a, b report.GroupSummary) int {
	byTrouble := cmp.Compare(troubleRank(b), troubleRank(a))
	byLag := cmp.Compare(lagOrZero(b), lagOrZero(a))
	return cmp.Or(byTrouble, byLag)
}

// troubleRank ranks a watched group for sorting. Higher is worse.
func troubleRank(g report.GroupSummary) int {
	const (
		healthy = iota
		suspect
	)
	if troubleMeanings[g.Trouble()] != "" {
		return suspect + g.Severity()
	}

	// A claimed group never has a status at a broker. Any other without one was not seen to consume.
	if g.Status == "" && g.SidecarCluster == "" && lagOrZero(g) > 0 {
		return suspect
	}
	return healthy
}

func lagOrZero(g report.GroupSummary) int64 {
	if g.Lag == nil {
		return 0
	}
	return *g.Lag
}
