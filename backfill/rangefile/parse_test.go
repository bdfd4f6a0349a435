package rangefile

import (
	"reflect"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

const sample = `{
  "version": 1,
  "group": "billing",
  "note": "skipped by a seek",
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
		{`"version": 1`, `"version": 2, "new": 1`, "gap.json:2: the file has version 2"},
		{`"version": 1,`, "", `gap.json:1: "version" is missing`},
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
