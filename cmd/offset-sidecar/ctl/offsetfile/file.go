package offsetfile

import (
	"bufio"
	"bytes"
	"cmp"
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
		all = readJSON([]byte(text), &errs)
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

// exampleJSON shows the JSON format in error messages.
const exampleJSON = `{"group":"g","topic":"t","partition":0,"offset":12}`

func readJSON(content []byte, errs *parseErrors) (all []Position) {
	in := json.NewDecoder(bytes.NewReader(content))
	in.DisallowUnknownFields()
	at := func() string { return errs.location(1 + bytes.Count(content[:in.InputOffset()], []byte("\n"))) }
	if start, err := in.Token(); err != nil || start != json.Delim('[') {
		errs.add(at(), "expected a JSON array such as [%s]", exampleJSON)
		return nil
	}
	for in.More() {
		row := struct {
			Group *string `json:"group"` // a pointer, because "" is a valid group
			Position
		}{Position: Position{Partition: -1, Offset: -1}}
		switch err, typeErr := in.Decode(&row), (*json.UnmarshalTypeError)(nil); {
		case errors.As(err, &typeErr):
			field := typeErr.Field[strings.LastIndex(typeErr.Field, ".")+1:]
			errs.add(at(), "invalid %s: got a JSON %s, expected an entry such as %s",
				cmp.Or(field, "entry"), typeErr.Value, exampleJSON)
			return all
		case err != nil && len(bytes.Trim(content[in.InputOffset():], ", \t\r\n")) == 0:
			errs.add(at(), "the JSON array is not closed")
			return all
		case err != nil:
			errs.add(at(), "%v", err)
			return all
		}
		if row.Group == nil {
			errs.add(at(), "missing group")
			continue
		}
		row.Position.Group, row.FileLine = *row.Group, at()
		all = append(all, row.Position)
	}
	if _, err := in.Token(); err != nil {
		errs.add(at(), "the JSON array is not closed")
	} else if rest := bytes.TrimLeft(content[in.InputOffset():], " \t\r\n"); len(rest) > 0 {
		errs.add(errs.location(1+bytes.Count(content[:len(content)-len(rest)], []byte("\n"))),
			"unexpected text after the JSON array; import one array at a time")
	}
	return all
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
