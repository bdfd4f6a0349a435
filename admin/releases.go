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

// WriteReleases writes a group's releases as a table after an empty line, or nothing if there are none.
func WriteReleases(w io.Writer, releases []lag.Release) error {
	if len(releases) == 0 {
		return nil
	}

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "\nRELEASE\tFIRST JOINED\tLAST LEFT\tTO REPLAY WHAT IT PROCESSED (a preview until you add --execute after --live)")
	for _, r := range releases {
		joined := phrase.ExactTime(r.Joined)
		if r.JoinedEarlier {
			joined = "before " + joined
		}
		left := "still running"
		if !r.Left.IsZero() {
			left = phrase.ExactTime(r.Left)
		}
		phrase.Fprintf(t, "%s\t%s\t%s\t%s\n", DescribeRelease(&r), joined, left, DescribeUndo(&r))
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

// DescribeUndo returns the command that replays a release, or why there is none.
func DescribeUndo(r *lag.Release) string { return cmp.Or(r.Undo, "no undo: "+r.NoUndo) }
