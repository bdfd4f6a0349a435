package admin

import (
	"cmp"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// writeReleases writes a group's releases as a table, and then their commands.
func writeReleases(w io.Writer, releases []lag.Release) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "RELEASE\tFIRST JOINED\tLAST LEFT\tRECORDS\tPARTITIONS")
	for _, r := range releases {
		joined := phrase.ExactTime(r.Joined)
		if r.JoinedEarlier {
			joined = "before " + joined
		}
		left := "still running"
		if !r.Left.IsZero() {
			left = phrase.ExactTime(r.Left)
		}
		records := phrase.Thousands(r.Records)
		if !r.Complete {
			records += " or more"
		}
		phrase.Fprintf(t, "%s\t%s\t%s\t%s\t%s\n", DescribeRelease(&r), joined, left, records, cmp.Or(r.Partitions, "-"))
	}

	fmt.Fprintln(t, "\nTo repeat a release's records, rewind its partitions with 'undo' "+
		"(a preview until you add --execute after undo),\nor save the output of 'range' as a file for 'backfill'.")
	for _, r := range releases {
		phrase.Fprintf(t, "\n%s:\n", DescribeRelease(&r))
		if !r.Complete && r.NoUndo != r.Incomplete {
			phrase.Fprintf(t, "  its records are not known exactly: %s\n", r.Incomplete)
		}
		if r.Complete && !r.RecordedSince.IsZero() {
			phrase.Fprintf(t, "  %s\n", DescribeRecordingStart(&r))
		}
		phrase.Fprintf(t, "  %s\n", DescribeUndo(&r))
		if r.Range != "" {
			phrase.Fprintf(t, "  %s\n", r.Range)
		}
	}
	return t.Flush()
}

// DescribeRelease returns a release's name, and where that comes from.
func DescribeRelease(r *lag.Release) string {
	text := "revision " + r.Name
	if r.Source == group.FromClientID {
		text = fmt.Sprintf("client id %q", r.Name)
	}
	if r.IncludesOthers {
		text += " and others"
	}
	return text
}

// DescribeRecordingStart says what it means that a release has a RecordedSince.
func DescribeRecordingStart(r *lag.Release) string {
	return "the sidecars have recorded this group's releases only since " + phrase.ExactTime(r.RecordedSince) +
		", so any earlier run of this one is missing"
}

// DescribeUndo returns the command that replays a release, or why there is none.
func DescribeUndo(r *lag.Release) string { return cmp.Or(r.Undo, "no undo: "+r.NoUndo) }
