package offsetfile

import (
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// This file parses offset tables from Kafka's tools, rpk, spreadsheets and editors. The columns are group, topic,
// partition and offset, unless a header line gives another order. Ambiguous input is rejected, because a wrong offset
// skips or repeats records.

// columns holds the index of each of the four columns, or -1 for a missing one.
type columns [4]int

const (
	groupColumn = iota
	topicColumn
	partitionColumn
	offsetColumn
)

// uncommitted marks a row without an offset. Tools also list partitions in which a group has not committed.
const uncommitted = math.MinInt64

var columnNames = [...]string{"group", "topic", "partition", "offset"}

// columnAliases maps header names, in lower case and with only their letters, to columns.
var columnAliases = map[string]int{
	"group": groupColumn, "groupid": groupColumn, "groupname": groupColumn,
	"consumergroup": groupColumn, "consumergroupid": groupColumn,
	"topic": topicColumn, "topicname": topicColumn,
	"partition": partitionColumn, "partitionid": partitionColumn,
	"offset": offsetColumn, "currentoffset": offsetColumn, "committedoffset": offsetColumn, "newoffset": offsetColumn,
}

// columnAliasHelp lists the same names for error messages.
var columnAliasHelp = [...]string{
	"group, group id, group name, consumer group or consumer group id",
	"topic or topic name", "partition or partition id",
	"offset, current offset, committed offset or new offset",
}

var (
	excelSeparator = regexp.MustCompile(`^"?sep=([^"\r\n])"?(?:\r\n?|\n)`)
	// toolNotice matches what kafka-consumer-groups prints about a group beside its table.
	toolNotice = regexp.MustCompile(
		`(?m)^[ \t]*(Warning: )?Consumer group '[^\r\n]*' (has no active members|is rebalancing)\.`)
	// groupLine and summaryLine match what rpk prints above a group's table. It does not quote the name.
	groupLine   = regexp.MustCompile(`^\s*GROUP\s+(\S.*?)\s*$`)
	summaryLine = regexp.MustCompile(`^\s*(COORDINATOR(-NODE|-PARTITION)?|STATE|BALANCER|MEMBERS|TOTAL-LAG)(\s+\S+)?\s*$`)
	quotedOrNot = regexp.MustCompile(`"(?:[^"]|"")*"|[^"]+|"`)
	nonLetter   = regexp.MustCompile(`\PL`)
	nonDigit    = regexp.MustCompile(`\D`)
	numeric     = regexp.MustCompile(`^\d[\d.,]*([eE]\+?\d+)?$`)
	decimals    = regexp.MustCompile(`^\d+[.,]0{1,2}$`)
	thousands   = regexp.MustCompile(`^\d{1,3}([.,'\s\x{a0}\x{202f}]\d{3})+$`)
	exponent    = regexp.MustCompile(`^\d+(?:[.,](\d+))?[eE]\+?(\d+)$`)
)

// decodeText converts UTF-8 or UTF-16 content to a string. It rejects legacy code pages, because a wrong guess would
// change names.
func decodeText(content []byte, errs *parseErrors) string {
	text := input.Decode(content)
	for n, line := range strings.Split(text, "\n") {
		if !input.IsText(line) {
			errs.add(errs.location(n+1),
				"%.60q is not UTF-8. If the file is in Windows-1252, or in UTF-16 without a byte order mark, "+
					`save it as UTF-8 ("CSV UTF-8" in a spreadsheet). To use these bytes unchanged, add --format bytes`,
				strings.TrimSpace(line))
			return ""
		}
	}
	return text
}

// readTable parses text with each candidate separator and uses the one that can parse every row.
func readTable(text, group string, errs *parseErrors) (all []Position, uncommittedRows int) {
	lineEndings := strings.NewReplacer("\r\n", "\n", "\r", "\n")
	text = replaceUnquoted(toolNotice.ReplaceAllString(text, ""), lineEndings.Replace)
	separators := []rune{',', ';', '\t', spaceSeparator, multiSpaceSeparator}
	if first := excelSeparator.FindStringSubmatch(text); first != nil {
		separators = []rune(first[1])
		text = "\n" + text[len(first[0]):]
	}
	var best *tableParser
	for _, separator := range separators {
		if len(separators) > 1 && !strings.ContainsRune(text, separator) &&
			(separator != multiSpaceSeparator || !strings.Contains(text, "  ")) {
			continue
		}
		t := &tableParser{group: group, errs: *errs}
		t.read(text, separator)
		switch {
		case best == nil, t.valid() && !best.valid(),
			!t.valid() && !best.valid() && t.candidateRows > best.candidateRows:
			best = t
		case t.valid() && !reflect.DeepEqual(t.positions, best.positions):
			errs.add(errs.path, "ambiguous column separator: %q and %q give different offsets; "+
				"add a first line such as sep=%c",
				separator, best.separator, separator)
			return nil, 0
		}
	}
	if best == nil {
		errs.add(errs.path, "found no table of group, topic, partition and offset")
		return nil, 0
	}
	*errs = best.errs
	return best.positions, best.uncommittedRows
}

// tableParser parses a table with one separator.
type tableParser struct {
	in          *csv.Reader
	separator   rune
	lines       []string // with trimmed cells
	rawLines    []string // the same lines as they are in the file
	group       string   // default for rows without a group
	header      *columns // nil until a header line is seen
	columnCount int      // number of columns in the header
	// clientColumn is the index of the member's id in a table of kafka-consumer-groups or rpk, or 0. From there on, cells
	// can contain spaces.
	clientColumn int

	hasGroupLine bool // whether a line above a table has named its group
	inTable      bool // whether a header or a row has come since that line, or since the start

	positions       []Position
	uncommittedRows int
	candidateRows   int // rows that look like positions
	errs            parseErrors
	preambleErrs    parseErrors // errors to discard if a header follows, such as titles above the table
}

func (t *tableParser) valid() bool {
	return len(t.errs.lines) == 0 && len(t.positions)+t.uncommittedRows > 0
}

func (t *tableParser) read(text string, separator rune) {
	t.preambleErrs.path = t.errs.path
	t.separator = separator
	t.rawLines = strings.Split(text, "\n")
	text = trimCells(text, separator)
	t.lines = strings.Split(text, "\n")

	t.in = csv.NewReader(strings.NewReader(text))
	t.in.Comma = separator
	t.in.FieldsPerRecord = -1
	t.in.ReuseRecord = true
	for {
		cells, err := t.in.Read()
		if err == io.EOF {
			break
		}
		if parse := (*csv.ParseError)(nil); errors.As(err, &parse) {
			t.errs.add(t.errs.location(parse.StartLine), "%v", parse.Err)
			break
		}
		for len(cells) > 0 && cells[len(cells)-1] == "" && !t.isQuoted(len(cells)-1) {
			cells = cells[:len(cells)-1] // a trailing separator, or a blank row
		}
		if len(cells) > 0 {
			t.parseRow(cells)
		}
	}
	t.rejectPreamble()
}

// rejectPreamble reports the lines that were not understood, once it is clear that no header follows them.
func (t *tableParser) rejectPreamble() {
	t.errs.merge(&t.preambleErrs)
	t.skipPreamble()
}

func (t *tableParser) skipPreamble() { t.preambleErrs = parseErrors{path: t.errs.path} }

// Separators for space-aligned tables. With multiSpaceSeparator, columns are at least two spaces apart, so that a cell
// such as a timestamp can contain single spaces.
const (
	spaceSeparator      = ' '
	multiSpaceSeparator = '\v'
)

// trimCells removes the whitespace around cells. It leaves quoted text unchanged.
func trimCells(text string, separator rune) string {
	blank := `[\t\p{Zs}]`
	if separator == '\t' {
		blank = `\p{Zs}`
	}
	blanks := regexp.MustCompile(blank + map[rune]string{spaceSeparator: "+", multiSpaceSeparator: "{2,}"}[separator])
	around := regexp.MustCompile(blank + "*(" + regexp.QuoteMeta(string(separator)) + "|\n)" + blank + "*")
	text = replaceUnquoted(text, func(part string) string {
		if !strings.ContainsFunc(part, isBlank) {
			return part
		}
		if part = around.ReplaceAllString(part, "$1"); separator == spaceSeparator || separator == multiSpaceSeparator {
			part = blanks.ReplaceAllString(part, string(separator))
		}
		return part
	})
	return strings.Trim(text, " ")
}

// replaceUnquoted applies replace to the parts of text that are outside double quotes.
func replaceUnquoted(text string, replace func(string) string) string {
	return quotedOrNot.ReplaceAllStringFunc(text, func(part string) string {
		if part[0] == '"' {
			return part
		}
		return replace(part)
	})
}

func isBlank(r rune) bool { return r == '\t' || unicode.Is(unicode.Zs, r) }

// isQuoted reports whether cell i of the current row is quoted.
func (t *tableParser) isQuoted(i int) bool {
	line, column := t.in.FieldPos(i)
	return strings.HasPrefix(t.lines[line-1][column-1:], `"`)
}

func (t *tableParser) parseRow(cells []string) {
	line, _ := t.in.FieldPos(0)
	at := t.errs.location(line)
	hasNumber := slices.ContainsFunc(cells, func(cell string) bool {
		_, err := strconv.ParseInt(cell, 10, 64) // fast path for the common case
		return err == nil || numeric.MatchString(cell)
	})
	if group, found := t.groupNamedBy(line, cells); found {
		t.startGroup(group)
		return
	}
	if !hasNumber && t.parseHeader(at, cells) {
		t.skipPreamble()
		t.inTable = true
		return
	}

	// Only what is above a table can be a title. Further down, a line may be a damaged row, or another group's name.
	errs := &t.preambleErrs
	mayNameGroup := t.hasGroupLine && strings.EqualFold(cells[0], "group")
	if t.inTable || mayNameGroup {
		errs = &t.errs
	}

	comment := cells[0] != "" && cells[0][0] == '#' && !t.isQuoted(0)
	if len(cells) < 3 || !hasNumber {
		isSummary := t.hasGroupLine && !t.inTable && summaryLine.MatchString(t.rawLines[line-1])
		if !comment && !isSummary {
			hint := ""
			if len(cells) > 2 && t.header == nil {
				hint = ". Accepted column names: " + strings.Join(columnAliasHelp[:], "; ")
			}
			errs.add(at, "%.60q is not a row of group, topic, partition and offset%s", strings.Join(cells, " "), hint)
		}
		return
	}

	t.candidateRows++
	p, err := t.parsePosition(cells)
	switch {
	case comment && err == nil:
		t.errs.add(at, "this line could be a comment or an offset of group %q; remove the line or quote the name",
			p.Group)
	case comment:
	case err != nil:
		errs.add(at, "%v", err)
	case p.Offset == uncommitted:
		t.uncommittedRows++
	default:
		t.rejectPreamble()
		t.inTable = true
		p.FileLine = at
		t.positions = append(t.positions, p)
	}
}

// groupNamedBy returns the group if a line names one above its table, as rpk and 'groups describe' do.
func (t *tableParser) groupNamedBy(line int, cells []string) (group string, found bool) {
	if !strings.EqualFold(cells[0], "group") {
		return "", false
	}
	if len(cells) == 2 {
		return cells[1], true
	}

	// Only the next line tells a name with spaces from a header, or from a row of the group "GROUP".
	name := groupLine.FindStringSubmatch(t.rawLines[line-1])
	if name == nil || line == len(t.rawLines) || !summaryLine.MatchString(t.rawLines[line]) {
		return "", false
	}
	return name[1], true
}

// startGroup ends the previous group's table, if there is one.
func (t *tableParser) startGroup(group string) {
	if t.hasGroupLine {
		t.rejectPreamble()
	}
	t.group = group
	t.hasGroupLine = true
	t.header = nil
	t.inTable = false
}

// parseHeader reports whether cells is a header line, and if so adopts its column order.
func (t *tableParser) parseHeader(at string, cells []string) bool {
	found := columns{-1, -1, -1, -1}
	for i, cell := range cells {
		column, known := columnAliases[nonLetter.ReplaceAllString(strings.ToLower(cell), "")]
		if !known {
			continue
		}
		if other := found[column]; other >= 0 {
			t.errs.add(at, "ambiguous %s column: both %q and %q match; remove one of them",
				columnNames[column], cells[other], cell)
		}
		found[column] = i
	}
	if found[topicColumn] < 0 || found[partitionColumn] < 0 {
		return false
	}
	if found[offsetColumn] < 0 {
		t.errs.add(at, "missing column: expected one named %s", columnAliasHelp[offsetColumn])
	}
	if found[groupColumn] < 0 && t.group == "" {
		t.errs.add(at, "missing column: expected one named %s; add it, or pass the exact group name with --group",
			columnAliasHelp[groupColumn])
		t.group = "?" // report the missing group once, not for each row
	}
	t.header, t.columnCount = &found, len(cells)

	t.clientColumn = 0
	client := max(slices.Index(cells, "CONSUMER-ID"), slices.Index(cells, "MEMBER-ID"))
	if t.separator == spaceSeparator && client > slices.Max(found[:]) {
		t.clientColumn = client
	}
	return true
}

// hasSpacesOnlyInClient reports whether a row has more cells than its header only because of its client id. A space in
// the group's name would shift the topic, or the lag, to where the other kind of cell belongs.
func (t *tableParser) hasSpacesOnlyInClient(cells []string) bool {
	firstNumber := t.header[partitionColumn]
	isText := func(cell string) bool {
		_, err := strconv.ParseInt(cell, 10, 64)
		return err != nil && cell != "-"
	}
	return t.clientColumn > 0 && firstNumber+slices.IndexFunc(cells[firstNumber:], isText) == t.clientColumn
}

// parsePosition parses a data row.
func (t *tableParser) parsePosition(cells []string) (p Position, err error) {
	layout := t.header
	switch {
	case layout != nil && t.separator == multiSpaceSeparator && len(cells) < t.columnCount:
		return p, errors.New("columns must be separated by at least two spaces")
	case layout != nil && len(cells) > t.columnCount && !t.hasSpacesOnlyInClient(cells):
		return p, fmt.Errorf("%d columns, but the header line has %d; quote names that contain the separator",
			len(cells), t.columnCount)
	case layout != nil:
	case len(cells) == 3:
		layout = &columns{-1, 0, 1, 2}
	case len(cells) == 4:
		layout = &columns{0, 1, 2, 3}
	default:
		return p, fmt.Errorf("%d columns, expected 4 (group, topic, partition, offset); "+
			"other layouts need a header line",
			len(cells))
	}
	text := func(column int) string {
		if i := layout[column]; i >= 0 && i < len(cells) {
			return cells[i]
		}
		return ""
	}
	p.Group, p.Topic = text(groupColumn), text(topicColumn)
	switch at := layout[groupColumn]; {
	case at < 0 && t.group == "":
		return p, fmt.Errorf("%s, but no group column; pass the exact group name with --group",
			phrase.Quantity(len(cells), "column"))
	case at < 0:
		p.Group = t.group
	case p.Group == "" && !t.isQuoted(at):
		return p, errors.New(`missing group (write the empty group id as "")`)
	}
	partition, err := parseInteger(text(partitionColumn), "a partition number", 32)
	if err != nil {
		return p, err
	}
	p.Partition = int32(partition)

	if layout == t.header && slices.Contains([]string{"", "-"}, text(offsetColumn)) {
		p.Offset = uncommitted
		return p, nil
	}
	p.Offset, err = parseInteger(text(offsetColumn), "an offset", 64)
	return p, err
}

// parseInteger parses an integer, including the formats that spreadsheets write. what describes the value in errors.
func parseInteger(text, what string, bits int) (int64, error) {
	if n, err := strconv.ParseInt(text, 10, bits); err == nil {
		return n, nil
	}
	switch {
	case decimals.MatchString(text):
		text = text[:strings.IndexAny(text, ".,")]
	case thousands.MatchString(text):
		return 0, fmt.Errorf("%q may be %s or a fraction; remove the separators",
			text, nonDigit.ReplaceAllString(text, ""))
	case exponent.MatchString(text):
		parts := exponent.FindStringSubmatch(text)
		digits, _ := strconv.Atoi(parts[2])
		n, err := strconv.ParseFloat(strings.Replace(text, ",", ".", 1), 64)
		if err == nil && len(parts[1]) >= digits { // no digits were lost, as in 1.2E+01
			text = strconv.FormatFloat(n, 'f', -1, 64)
			break
		}
		return 0, fmt.Errorf("%q has lost digits in a spreadsheet; "+
			"format the column as a number without decimals and save the file again", text)
	}
	n, err := strconv.ParseInt(text, 10, bits)
	if err != nil {
		return 0, fmt.Errorf("%q is not %s", text, what)
	}
	return n, nil
}
