package rangefile

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

const (
	writeHint = "'groups range' and 'groups seek --save' write range files"
	jsonSpace = " \t\r\n"
)

// topicName matches the names that Kafka allows.
var topicName = regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)

// Parse reads a range file. Its errors start with name and the line. The result can have no ranges.
func Parse(name string, content []byte) (File, error) {
	root, err := parseJSON(name, content)
	if err != nil {
		return File{}, err
	}

	top := newObject(root, "a range file")
	if !top.has("ranges") && !top.has("group") && !top.has("version") {
		return File{}, fmt.Errorf("%s is not a range file; %s", name, writeHint)
	}
	found := top.number("version", math.MaxInt32)
	switch found {
	case 1:
		top.allowOnly("version", "group", "note", "ranges")
	case version:
		top.allowOnly("version", "group", "origin", "note", "ranges")
	default:
		top.failf(top.field("version"), "the file has version %d, but this offset-sidecar reads only versions 1 and %d; "+
			"use the one that wrote the file", found, version)
	}

	file := File{Group: top.text("group")}
	if file.Group == "" {
		top.failf(top.field("group"), `"group" is empty; set it to the application's group id`)
	}
	if top.has("note") {
		file.Note = top.text("note")
	}
	if found == 1 {
		file.Origin = originOfNote(file.Note)
	} else if top.has("origin") {
		file.Origin = parseOrigin(top)
	}
	entries := top.list("ranges")
	if top.err != nil {
		return File{}, top.err
	}

	file.Ranges, err = parseRanges(entries)
	return file, err
}

func parseOrigin(top *object) Origin {
	origin := Origin(top.text("origin"))
	if origin != FromSeek && !origin.IsBacklog() {
		top.failf(top.field("origin"), `"origin" must be %s, %s or %s, not %q; restore what the command has written`,
			FromSeek, FromBacklog, FromWholeBacklog, origin)
	}
	return origin
}

// originOfNote returns the origin of a file of version 1, which has it only at the start of its note.
func originOfNote(note string) Origin {
	switch {
	case strings.HasPrefix(note, "skipped by groups seek"):
		return FromSeek
	case strings.HasPrefix(note, "backlog of the group in all its topics"):
		return FromWholeBacklog
	case strings.HasPrefix(note, "backlog of the group"):
		return FromBacklog
	}
	return ""
}

// parseJSON checks the encoding and the syntax of a file, and returns its only value.
func parseJSON(name string, content []byte) (value, error) {
	text := input.Decode(content)
	if err := input.CheckText(text); err != nil {
		return value{}, fmt.Errorf("%s: %w", name, err)
	}
	content = []byte(strings.TrimRight(text, jsonSpace))
	if len(content) == 0 {
		return value{}, fmt.Errorf("%s is empty; %s", name, writeHint)
	}

	root := value{file: name}
	err := json.Unmarshal(content, &root.raw)
	if syntax, ok := errors.AsType[*json.SyntaxError](err); ok {
		return value{}, syntaxError(name, content, syntax)
	}
	root.line = 1 + countLines(content[:len(content)-len(root.raw)])
	return root, err
}

// syntaxError adds the line to an error. It explains the comma that remains when the last range is deleted.
func syntaxError(name string, content []byte, syntax *json.SyntaxError) error {
	at := max(0, syntax.Offset-1)
	before := bytes.TrimRight(content[:at], jsonSpace)

	closes := content[at] == ']' || content[at] == '}'
	if closes && bytes.HasSuffix(before, []byte(",")) {
		return fmt.Errorf("%s:%d: invalid JSON: remove the comma before %c", name, 1+countLines(before), content[at])
	}
	return fmt.Errorf("%s:%d: invalid JSON: %w", name, 1+countLines(content[:at]), syntax)
}

func parseRanges(entries []value) (Ranges, error) {
	var all Ranges
	var total int64
	firstOfTopic := map[string]int{}

	for i, entry := range entries {
		r, err := parseRange(entry)
		if err != nil {
			return nil, err
		}

		first, seen := firstOfTopic[r.Topic]
		if !seen {
			firstOfTopic[r.Topic] = i
		} else if all[first].TopicID != r.TopicID {
			return nil, entry.errorf(`topic %s must have the same "topic_id" as on line %d`, r.Topic, entries[first].line)
		}
		if r.Count() > math.MaxInt64-total {
			return nil, entry.errorf(`the ranges have too many offsets; no "stop" may be past the end of its log`)
		}
		total += r.Count()
		all = append(all, r)
	}
	return all.normalized(), nil
}

func parseRange(entry value) (Range, error) {
	o := newObject(entry, "a range")
	o.allowOnly("topic", "topic_id", "partition", "start", "stop")
	r := Range{
		Topic:     o.text("topic"),
		Partition: int32(o.number("partition", math.MaxInt32)),
		Start:     o.number("start", math.MaxInt64),
		Stop:      o.number("stop", math.MaxInt64),
	}

	if !topicName.MatchString(r.Topic) {
		o.failf(o.field("topic"), "%q is not a topic name, which has only letters, digits, '.', '_' and '-'", r.Topic)
	}
	// Equal offsets are refused too: whoever writes them probably means one record, and would silently get none.
	if r.Stop <= r.Start {
		o.failf(o.field("stop"), `%s: "stop" (%d) must be above "start" (%d), because it is the first offset `+
			"that is not processed; correct or remove this range", phrase.Partition(r.Topic, r.Partition), r.Stop, r.Start)
	}
	if o.has("topic_id") {
		text := o.text("topic_id")
		id, err := base64.RawURLEncoding.DecodeString(text)
		if err != nil || len(id) != len(r.TopicID) {
			o.failf(o.field("topic_id"), `"topic_id" must be the 22 characters that kafka-topics --describe shows, not %q`, text)
		}
		copy(r.TopicID[:], id)
	}
	return r, o.err
}
