package admin

import (
	"cmp"
	"encoding/csv"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// WriteGroups writes the sidecars' list of groups as a table, least healthy first.
func WriteGroups(w io.Writer, all *report.List) error {
	if len(all.Groups) == 0 {
		_, err := fmt.Fprintln(w, "There are no groups yet. A group appears when a consumer uses it through a sidecar.")
		return err
	}

	// Ties keep their order, which is by name.
	rows := rowsOf(all, false)
	slices.SortStableFunc(rows, func(a, b row) int { return report.WorstFirst(a.GroupSummary, b.GroupSummary) })
	if err := writeTable(w, rows, all.More); err != nil {
		return err
	}

	if all.Measuring {
		fmt.Fprintln(w, "\n"+report.MeasuringNote)
	}
	writeUnmirrored(w, rows)
	writeControls(w, rows)
	return nil
}

// WriteBrokerGroups writes a list that was built from a broker's responses, with the columns that a broker reveals.
func WriteBrokerGroups(w io.Writer, all *report.List) error {
	return writeTable(w, rowsOf(all, true), all.More)
}

// WriteGroupsCSV writes a list of groups as CSV. w.Error reports a failure.
func WriteGroupsCSV(w *csv.Writer, all *report.List) {
	named := slices.DeleteFunc(slices.Clone(columns), func(c column) bool { return c.csvName == "" })
	slices.SortFunc(named, func(a, b column) int { return cmp.Compare(a.csvPlace, b.csvPlace) })

	phrase.WriteCSV(w, cellsOf(named, func(c column) string { return c.csvName })...)
	for _, g := range rowsOf(all, false) {
		if g.State == report.DeadState {
			continue // a script would take the row to mean that the group exists
		}
		phrase.WriteCSV(w, cellsOf(named, func(c column) string {
			if c.csvCell != nil {
				return c.csvCell(g)
			}
			return c.cell(g)
		})...)
	}
}

// rowsOf returns a list's groups.
func rowsOf(all *report.List, isAtBroker bool) []row {
	rows := make([]row, len(all.Groups))
	for i, g := range all.Groups {
		rows[i] = row{GroupSummary: &g, isAtBroker: isAtBroker, isWatched: all.Observation != nil}
	}
	return rows
}

func cellsOf(columns []column, cell func(column) string) []string {
	cells := make([]string, len(columns))
	for i, c := range columns {
		cells[i] = cell(c)
	}
	return cells
}

// writeTable writes the rows, followed by the number of omitted groups.
func writeTable(w io.Writer, rows []row, omitted int) error {
	shown := slices.DeleteFunc(slices.Clone(columns), func(c column) bool {
		return c.shownIf != nil && !slices.ContainsFunc(rows, c.shownIf)
	})

	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, strings.Join(cellsOf(shown, func(c column) string { return c.title }), "\t"))
	for _, g := range rows {
		cells := cellsOf(shown, func(c column) string { return phrase.Escape(cmp.Or(c.cell(g), "-")) })
		fmt.Fprintln(t, strings.Join(cells, "\t"))
	}

	if omitted > 0 {
		phrase.Fprintf(t, "and %d more\n", omitted)
	}
	if slices.ContainsFunc(rows, hasPartialLag) {
		fmt.Fprintln(t, "\nA lag with + leaves out partitions without a commit.")
	}
	return t.Flush()
}

// writeUnmirrored names the groups whose offsets do not reach the upstream cluster, one line for each reason.
func writeUnmirrored(w io.Writer, rows []row) {
	byReason := map[string][]string{}
	for _, g := range rows {
		if g.Unmirrored != "" {
			byReason[g.Unmirrored] = append(byReason[g.Unmirrored], Abbreviate(g.Group))
		}
	}
	for _, why := range slices.Sorted(maps.Keys(byReason)) {
		phrase.Fprintf(w, "\nThe offsets of %s are not mirrored: %s.\n", phrase.ShortList(byReason[why], ", "), why)
	}
}

// writeControls says who has paused or limited the groups, and why.
func writeControls(w io.Writer, rows []row) {
	var pauses, limits []string
	for _, g := range rows {
		for _, e := range g.Paused {
			pauses = append(pauses, Abbreviate(g.Group)+": "+report.DescribePause(e))
		}
		if g.Limit != nil {
			limits = append(limits, Abbreviate(g.Group)+": "+report.DescribeLimit(g.Limit))
		}
	}
	writeSection(w, "Pauses", pauses)
	writeSection(w, "Rate limits", limits)
}
