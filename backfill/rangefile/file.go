package rangefile

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// version is the version of the format that is written. Version 1 has no origin.
const version = 2

// Origin is the command that has written a file, if that decides what a backfill by key checks. Otherwise it is "".
type Origin string

// The origins.
const (
	FromSeek    Origin = "seek"    // 'groups seek --save', which has moved the group past the ranges
	FromBacklog Origin = "backlog" // 'groups range --backlog' with --topic
	// FromWholeBacklog is for a file that is meant to have the backlog of every topic that the group reads.
	FromWholeBacklog Origin = "whole_backlog"
)

// IsBacklog reports whether 'groups range --backlog' has written the file.
func (o Origin) IsBacklog() bool { return o == FromBacklog || o == FromWholeBacklog }

// File is the content of a range file. All ranges of a topic have the same topic id.
type File struct {
	Group  string
	Origin Origin
	// Note tells people where the ranges come from. A backfill resumes only a file whose note is unchanged.
	Note   string
	Ranges Ranges
}

// Widen returns f with the offsets of more added. It fails if more is for another group, or for a recreated topic.
func (f File) Widen(more File) (File, error) {
	if f.Group != more.Group {
		return File{}, fmt.Errorf("it is for group %s, not %s", phrase.Group(f.Group), phrase.Group(more.Group))
	}

	all := f.Ranges.Union(more.Ranges)
	ids := map[string]TopicID{}
	for _, r := range all {
		if known := ids[r.Topic]; !known.IsZero() && known != r.TopicID {
			return File{}, fmt.Errorf("it has another id for topic %s, which was recreated or is in another cluster",
				r.Topic)
		}
		ids[r.Topic] = r.TopicID
	}

	// An unknown id sorts first, so ids has the known one if there is any.
	for i := range all {
		all[i].TopicID = ids[all[i].Topic]
	}
	f.Ranges = all.normalized()

	// A group at the end of such a file has not processed it.
	if more.Origin == FromSeek && more.Ranges.Count() > 0 {
		f.Origin = FromSeek
	}
	return f, nil
}

// Encode returns the file as JSON, with one range per line.
func (f File) Encode() []byte {
	var out bytes.Buffer
	fmt.Fprintf(&out, "{\n  \"version\": %d,\n  \"group\": %s,\n", version, quote(f.Group))
	if f.Origin != "" {
		fmt.Fprintf(&out, "  \"origin\": %s,\n", quote(string(f.Origin)))
	}
	if f.Note != "" {
		fmt.Fprintf(&out, "  \"note\": %s,\n", quote(f.Note))
	}

	out.WriteString(`  "ranges": [`)
	for i, r := range f.Ranges.normalized() {
		if i > 0 {
			out.WriteByte(',')
		}
		fmt.Fprintf(&out, "\n    {\"topic\": %s, ", quote(r.Topic))
		if !r.TopicID.IsZero() {
			fmt.Fprintf(&out, `"topic_id": "%s", `, r.TopicID)
		}
		fmt.Fprintf(&out, `"partition": %d, "start": %d, "stop": %d}`, r.Partition, r.Start, r.Stop)
	}
	out.WriteString("\n  ]\n}\n")
	return out.Bytes()
}

// quote returns text as a JSON string that is safe to print to a terminal.
func quote(text string) []byte {
	quoted, _ := json.Marshal(text)
	return phrase.EscapeJSON(quoted)
}
