package groups

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/observe"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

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

	var troubles []health.Status
	for _, g := range all.Groups {
		if status := health.StatusOf(g.Status); status.IsTrouble() {
			troubles = append(troubles, status)
		}
	}
	for _, trouble := range slices.Compact(troubles) {
		phrase.Fprintf(c.Stderr, "  %s: %s\n", trouble, health.Statuses[trouble].Meaning)
	}
	if len(troubles) > 0 {
		phrase.Fprintf(c.Stderr, "\nTo diagnose the first group:\n  %s\n", readingCommand(c, "explain", all.Groups[0].Group))
	}
}

// compareWatched orders watched groups worst first, and then by their lag.
func compareWatched(a, b report.GroupSummary) int {
	return cmp.Or(report.WorstFirst(&a, &b), cmp.Compare(lagOrZero(b), lagOrZero(a)))
}

func lagOrZero(g report.GroupSummary) int64 {
	if g.Lag == nil {
		return 0
	}
	return *g.Lag
}
