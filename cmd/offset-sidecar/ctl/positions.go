package ctl

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/phrase"
)

// maxFaults is how many mistakes of a file are told at once.
const maxFaults = 10

// position is what a group has committed in a partition.
type position struct {
	Group     string `json:"group"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Metadata  string `json:"metadata,omitempty"` // the consumer's own; a CSV file does not have it

	at      string // file:line; "": it is from no file
	topicID []byte // of the topic that it was committed in; nil: of any
	barred  error  // why a group cannot be put there, if it is elsewhere; nil: it can
}

// writePositions writes CSV as kafka-consumer-groups reads it (--reset-offsets --from-file): group, topic, partition,
// offset, without a header. Or JSON, a list with a line for each.
func writePositions(w io.Writer, format string, all []position) error {
	if format == "json" {
		return writeJSONLines(w, all)
	}
	out := bufio.NewWriter(w)
	for _, p := range all {
		fmt.Fprintf(out, "%s,%s,%d,%d\n", inCSV(p.Group), inCSV(p.Topic), p.Partition, p.Offset)
	}
	return out.Flush()
}

// inCSV puts a name in quotes that would be read as another without.
func inCSV(name string) string {
	if name == "" || name[0] == '#' || strings.TrimSpace(name) != name || strings.ContainsAny(name, "\",\r\n") {
		return `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	return name
}

func writeJSONLines(w io.Writer, all []position) error {
	var out bytes.Buffer
	out.WriteString("[")
	for i, p := range all {
		text, err := json.Marshal(p)
		if err != nil {
			return err
		}
		out.WriteString(map[bool]string{true: "\n", false: ",\n"}[i == 0])
		out.Write(phrase.EscapeJSON(text))
	}
	out.WriteString("\n]\n")
	_, err := w.Write(out.Bytes())
	return err
}

// jsonList is how a list of positions begins, or one of them.
var jsonList = regexp.MustCompile(`^\s*(\[\s*[{\]]|\{\s*["}])`)

// readPositions reads what writePositions wrote, and other tables of positions. In one without groups, as Kafka's tool and rpk write them
// for a single one, group is meant. All mistakes are told, each with its line. Without says of how many partitions no offset is in it.
func readPositions(path string, content []byte, format, group string) (all []position, without int, err error) {
	faults := faults{path: path}
	text := string(content)
	if format != "bytes" {
		text = decode(content, &faults)
	}
	switch {
	case len(faults.lines) > 0:
	case format == "json", format == "" && jsonList.MatchString(text):
		all = readJSON([]byte(text), &faults)
	default:
		all, without = readTable(text, group, &faults)
	}
	type key struct {
		group, topic string
		partition    int32
	}
	first := map[key]string{}
	for _, p := range all {
		k := key{p.Group, p.Topic, p.Partition}
		switch before, twice := first[k]; {
		case p.Topic == "":
			faults.add(p.at, "no topic")
		case p.Partition < 0 || p.Offset < 0:
			faults.add(p.at, "partition and offset must be there, and 0 or more")
		case twice:
			faults.add(p.at, "%s of group %s is at %s already", phrase.Partition(p.Topic, p.Partition), phrase.Group(p.Group), before)
		}
		first[k] = p.at
	}
	return all, without, faults.err()
}

// onePosition shows how JSON has it.
const onePosition = `{"group":"g","topic":"t","partition":0,"offset":12}`

func readJSON(content []byte, faults *faults) (all []position) {
	in := json.NewDecoder(bytes.NewReader(content))
	in.DisallowUnknownFields()
	at := func() string { return faults.line(1 + bytes.Count(content[:in.InputOffset()], []byte("\n"))) }
	if start, err := in.Token(); err != nil || start != json.Delim('[') {
		faults.add(at(), "not a list of positions, which is as [%s]", onePosition)
		return nil
	}
	for in.More() {
		row := struct {
			Group *string `json:"group"` // which may be ""
			position
		}{position: position{Partition: -1, Offset: -1}}
		switch err, wrong := in.Decode(&row), (*json.UnmarshalTypeError)(nil); {
		case errors.As(err, &wrong):
			faults.add(at(), `the %s is a %s: a position is as %s`, wrong.Field[strings.LastIndex(wrong.Field, ".")+1:], wrong.Value, onePosition)
			return all
		case err != nil:
			faults.add(at(), "%v", err)
			return all
		}
		if row.Group == nil {
			faults.add(at(), "no group")
			continue
		}
		row.position.Group, row.at = *row.Group, at()
		all = append(all, row.position)
	}
	if _, err := in.Token(); err != nil {
		faults.add(at(), "the end of the list is missing")
	}
	return all
}

// faults are the mistakes of a file, or of positions from elsewhere.
type faults struct {
	path  string
	lines []string
	more  int
}

func (f *faults) line(n int) string { return fmt.Sprintf("%s:%d", f.path, n) }

func (f *faults) add(at, format string, args ...any) {
	if len(f.lines) == maxFaults {
		f.more++
		return
	}
	text := phrase.Escape(fmt.Sprintf(format, args...))
	if at != "" {
		text = at + ": " + text
	}
	f.lines = append(f.lines, text)
}

// join adds those of others.
func (f *faults) join(more *faults) {
	room := min(len(more.lines), maxFaults-len(f.lines))
	f.lines = append(f.lines, more.lines[:room]...)
	f.more += more.more + len(more.lines) - room
}

// err tells them all, each on a line of its own.
func (f *faults) err() error {
	if len(f.lines) == 0 {
		return nil
	}
	text := strings.Join(f.lines, "\n")
	if f.more > 0 {
		text += fmt.Sprintf("\nand %d more", f.more)
	}
	return errors.New(text)
}
