package phrase

import (
	"encoding/csv"
	"regexp"
)

var (
	formulaStart = regexp.MustCompile(`^(\s*[=+@-]|[\t\r\n])`)
	// A spreadsheet computes nothing for a negative number, or for the dash that stands for a missing value.
	negativeOrDash = regexp.MustCompile(`^-(\d+(\.\d+)?)?$`)
)

// CSVCell returns text with an apostrophe in front if a spreadsheet would take it for a formula.
func CSVCell(text string) string {
	if formulaStart.MatchString(text) && !negativeOrDash.MatchString(text) {
		return "'" + text
	}
	return text
}

// WriteCSV writes a row in which no cell is a formula. It is not for files that a program imports again, which need
// names unchanged. w.Error reports a failure.
func WriteCSV(w *csv.Writer, cells ...string) {
	row := make([]string, len(cells))
	for i, cell := range cells {
		row[i] = CSVCell(cell)
	}
	_ = w.Write(row)
}
