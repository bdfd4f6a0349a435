package offsetfile

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// maxParseErrors is the number of errors to list for one file.
const maxParseErrors = 10

// Position is a group's committed offset in a partition.
type Position struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Metadata  string `json:"metadata,omitempty"` // commit metadata; not included in CSV
	FileLine  string `json:"-"`                  // file:line; set by Read
}

// Write writes a JSON array with one position per line, or the headerless CSV that kafka-consumer-groups reads
// with --reset-offsets --from-file: group, topic, partition, offset.
func Write(w io.Writer, format string, all []Position) error {
	if format == "json" {
		return writeJSONLines(w, all)
	}
	out := bufio.NewWriter(w)
	for _, p := range all {
		fmt.Fprintf(out, "%s,%s,%d,%d\n", QuoteCSV(p.Group), QuoteCSV(p.Topic), p.Partition, p.Offset)
	}
	return out.Flush()
}

// QuoteCSV quotes name if it would otherwise be read back differently.
func QuoteCSV(name string) string {
	if name == "" || name[0] == '#' || strings.TrimSpace(name) != name || strings.ContainsAny(name, "\",\r\n") {
		return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return name
}

func writeJSONLines(w io.Writer, all []Position) error {
	var out bytes.Buffer
	out.WriteString("[")
	for i, p := range all {
		text, err := json.Marshal(p)
		if err != nil {
			return err
		}
		if i > 0 {
			out.WriteString(",")
		}
		out.WriteString("\n")
		out.Write(phrase.EscapeJSON(text))
	}
	out.WriteString("\n]\n")
	_, err := w.Write(out.Bytes())
	return err
}

// jsonStart matches the start of a JSON array or object.
var jsonStart = regexp.MustCompile(`^\s*(\[\s*[{\]]|\{\s*["}])`)

// Read parses the output of Write and other offset tables. group applies to tables without a group
// column, which Kafka's tool and rpk write for a single group. It also returns the number of rows without an offset.
// The error lists every problem with its line number.
func Read(path string, content []byte, format, group string) (all []Position, uncommittedRows int, err error) {
	errs := parseErrors{path: path}
	text := string(content)
	if format != "bytes" {
		text = decodeText(content, &errs)
	}
	switch {
	case len(errs.lines) > 0:
	case format == "json", format == "" && jsonStart.MatchString(text):
		all = readJSON(text, &errs)
	default:
		all, uncommittedRows = readTable(text, group, &errs)
	}
	type key struct {
		group, topic string
		partition    int32
	}
	first := map[key]string{}
	for _, p := range all {
		k := key{p.Group, p.Topic, p.Partition}
		switch before, duplicate := first[k]; {
		case p.Topic == "":
			errs.add(p.FileLine, "missing topic")
		case p.Partition < 0 || p.Offset < 0:
			errs.add(p.FileLine, "partition and offset are required and must not be negative")
		case duplicate:
			errs.add(p.FileLine, "duplicate offset for %s in group %s, first seen at %s",
				phrase.Partition(p.Topic, p.Partition), phrase.Group(p.Group), before)
		}
		first[k] = p.FileLine
	}
	return all, uncommittedRows, errs.err()
}

// parseErrors collects the errors in one input.
type parseErrors struct {
	path    string
	lines   []string
	omitted int
}

func (e *parseErrors) location(n int) string { return fmt.Sprintf("%s:%d", e.path, n) }

func (e *parseErrors) add(at, format string, args ...any) {
	if len(e.lines) == maxParseErrors {
		e.omitted++
		return
	}
	text := phrase.Escape(fmt.Sprintf(format, args...))
	if at != "" {
		text = at + ": " + text
	}
	e.lines = append(e.lines, text)
}

// merge appends the errors of more.
func (e *parseErrors) merge(more *parseErrors) {
	free := min(len(more.lines), maxParseErrors-len(e.lines))
	e.lines = append(e.lines, more.lines[:free]...)
	e.omitted += more.omitted + len(more.lines) - free
}

// err returns all errors, one per line, or nil if there are none.
func (e *parseErrors) err() error {
	if len(e.lines) == 0 {
		return nil
	}
	text := strings.Join(e.lines, "\n")
	if e.omitted > 0 {
		text += fmt.Sprintf("\nand %d more", e.omitted)
	}
	return errors.New(text)
}
