package rangefile

import (
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const sample = `{
  "version": 2,
  "group": "billing",
  "origin": "seek",
  "ranges": [
    {"topic": "orders", "topic_id": "AQAAAAAAAAAAAAAAAAAAAA", "partition": 0, "start": 100, "stop": 200},
    {"topic": "refunds", "partition": 2, "start": 7, "stop": 9}
  ]
}
`

func TestFileIsReadAsEditorsSaveIt(t *testing.T) {
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(sample)
	for _, text := range []string{sample, "\ufeff" + sample, strings.ReplaceAll(sample, "\n", "\r\n"), utf16} {
		file, err := Parse("gap.json", []byte(text))
		if err != nil || string(file.Encode()) != sample {
			t.Errorf("%q was read as %s, %v", text, file.Encode(), err)
		}
	}
}

func TestBadEditsAreReportedWithTheirLine(t *testing.T) {
	for _, edit := range []struct{ old, new, want string }{
		{sample, "\n", "gap.json is empty"},
		{sample, `[{"offset": 1}]`, "gap.json is not a range file"},
		{"billing", "caf\xe9", "gap.json: line 3: the text is not UTF-8"},
		{sample, sample + sample, "gap.json:10: invalid JSON"},
		{"  ]\n}", "", "gap.json:7: invalid JSON: unexpected end"},
		{"9}", "9},", "gap.json:7: invalid JSON: remove the comma before ]"},
		{`"version": 2`, `"version": 3, "new": 1`, "gap.json:2: the file has version 3"},
		{`"version": 2`, `"version": 1`, `gap.json:4: unknown field "origin"`},
		{`"seek"`, `"Seek"`, `gap.json:4: "origin" must be`},
		{`"version": 2,`, "", `gap.json:1: "version" is missing`},
		{`"billing"`, `""`, `gap.json:3: "group" is empty`},
		{`"billing"`, "null", `gap.json:3: "group" must be text`},
		{`"start": 7, `, "", `gap.json:7: "start" is missing`},
		{`"start": 7`, `"strat": 7`, `gap.json:7: unknown field "strat"`},
		{`"start": 7`, `"start": 7, "start": 8`, `gap.json:7: "start" appears twice`},
		{"100", "-1", `gap.json:6: "start" must be a number`},
		{"100", "1.000", `gap.json:6: "start" must be a number`},
		{"100", "200", `gap.json:6: orders-0: "stop" (200) must be above "start" (200)`},
		{`"partition": 2`, `"partition": 4294967296`, `gap.json:7: "partition" must be a number`},
		{"AQAA", "", `gap.json:6: "topic_id" must be`},
		{"refunds", "orders", `gap.json:7: topic orders must have the same "topic_id" as on line 6`},
		{"refunds", "refunds ", `gap.json:7: "refunds " is not a topic name`},
		{"9}", "9223372036854775807}", "gap.json:7: the ranges have too many offsets"},
		{"9}", "9}, 5", "gap.json:7: expected a range in braces"},
	} {
		_, err := Parse("gap.json", []byte(strings.Replace(sample, edit.old, edit.new, 1)))
		if err == nil || !strings.HasPrefix(err.Error(), edit.want) {
			t.Errorf("with %q: got %v, want %s", edit.new, err, edit.want)
		}
	}
}

func TestNoteOfVersion1BecomesAnOriginThatNoEditOfTheNoteChanges(t *testing.T) {
	notes := map[string]Origin{
		"skipped by groups seek; file created 2030-01-01T12:00:00.000Z":                 FromSeek,
		"backlog of the group; file created 2030-01-01T12:00:00.000Z":                   FromBacklog,
		"backlog of the group in all its topics; file created 2030-01-01T12:00:00.000Z": FromWholeBacklog,
		"ticket 17": "",
	}
	for note, want := range notes {
		file, err := Parse("gap.json", []byte(`{"version": 1, "group": "g", "note": "`+note+`", "ranges": []}`))
		if err != nil || file.Origin != want || file.Note != note {
			t.Errorf("version 1 with the note %q was read as %+v, %v", note, file, err)
		}

		for edited := range notes {
			again, err := Parse("gap.json", []byte(strings.Replace(string(file.Encode()), note, edited, 1)))
			if err != nil || again.Origin != want || again.Note != edited {
				t.Errorf("after changing the note %q to %q: got %+v, %v", note, edited, again, err)
			}
		}
	}
}

func TestFileThatASeekHasAddedToIsFromASeek(t *testing.T) {
	file, err := File{Origin: FromBacklog}.Widen(File{Origin: FromSeek, Ranges: Ranges{{Topic: "t", Stop: 5}}})
	if err != nil || file.Origin != FromSeek {
		t.Errorf("got %+v, %v", file, err)
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(sample))
	f.Fuzz(func(t *testing.T, content []byte) {
		file, err := Parse("gap.json", content)
		if err != nil {
			return
		}
		again, err := Parse("gap.json", file.Encode())
		if err != nil || !reflect.DeepEqual(again, file) {
			t.Errorf("%+v was read back as %+v, %v", file, again, err)
		}
	})
}
