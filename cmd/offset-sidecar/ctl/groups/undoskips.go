package groups

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/timeline"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// An undo or a range can bring back records that an operator has skipped on purpose. Both say so.

// describeSkips returns a line for each command that has skipped records.
func describeSkips(skips []timeline.Skip) (lines []string) {
	for len(skips) > 0 {
		first := skips[0]
		var places []string
		for len(skips) > 0 && skips[0].Author == first.Author && skips[0].At.Sub(first.At) < resetDuration {
			s := skips[0]
			places = append(places, fmt.Sprintf("%s from %d to %d", phrase.Partition(s.Topic, s.Partition), s.Start, s.Stop-1))
			skips = skips[1:]
		}
		lines = append(lines, fmt.Sprintf("%s, skipped at %s%s",
			phrase.ShortList(places, " and "), phrase.TimeArg(first.At.Local()), phrase.Escape(first.Attribution())))
	}
	return lines
}

// warnOfSkips names the skips that an undo brings back, and the seeks that start after them instead.
func warnOfSkips(c *subcommand.Invocation, id string, skips []timeline.Skip) {
	if len(skips) == 0 {
		return
	}

	stops := map[group.Partition]int64{}
	for _, s := range skips {
		p := group.Partition{Topic: s.Topic, Index: s.Partition}
		stops[p] = max(stops[p], s.Stop)
	}
	var seeks []string
	for _, p := range slices.SortedFunc(maps.Keys(stops), group.Partition.Compare) {
		seek := seekCommand(c, id, selection{{Topic: p.Topic, Partition: p.Index}}, fmt.Sprint(stops[p]))
		seeks = append(seeks, c.AddNext("keep_skipped", seek))
	}
	if len(seeks) > maxSeeksShown {
		seeks = append(seeks[:maxSeeksShown], "… (--output json lists all)")
	}

	text := "this undo brings back records that were skipped on purpose:\n  " + strings.Join(describeSkips(skips), "\n  ")
	c.AddWarning(text)
	fmt.Fprintf(c.Stderr, "warning: %s\nTo leave them out, and with them the earlier records of those partitions, "+
		"start there instead:\n  %s\n\n", text, strings.Join(seeks, "\n  "))
}

// maxSeeksShown is how many of those seeks the text has.
const maxSeeksShown = 10

// leaveOutArgs returns the flags that keep a backfill from processing the skips.
func leaveOutArgs(skips []timeline.Skip) string {
	var args []string
	for _, s := range skips {
		args = append(args, "--leave-out", fmt.Sprintf("%s:%d:%d-%d", s.Topic, s.Partition, s.Start, s.Stop-1))
	}
	return phrase.Command{Args: args}.String()
}
