package offsetfile

import (
	"reflect"
	"strings"
	"testing"
)

func TestPositionsRoundTripThroughFile(t *testing.T) {
	all := []Position{{Group: `a, "b"`, Topic: "t", Partition: 0, Offset: 5}, {Group: "g", Topic: "t", Partition: 11, Offset: 1 << 40}}
	for format, want := range map[string]string{
		"csv": "\"a, \"\"b\"\"\",t,0,5\ng,t,11,1099511627776\n", // the format of kafka-consumer-groups
		"json": `[
{"group":"a, \"b\"","topic":"t","partition":0,"offset":5},
{"group":"g","topic":"t","partition":11,"offset":1099511627776}
]
`,
	} {
		var out strings.Builder
		if err := Write(&out, format, all); err != nil || out.String() != want {
			t.Errorf("%v %s", err, out.String())
		}
		got, _, err := Read("f", []byte(want), format, "")
		for i := range got {
			got[i].FileLine = ""
		}
		if err != nil || !reflect.DeepEqual(got, all) {
			t.Errorf("%s: %v %+v", format, err, got)
		}
	}
	// kafka-consumer-groups omits the group when there is only one.
	if got, _, err := Read("f", []byte("t,3,7\n"), "csv", "g"); err != nil ||
		!reflect.DeepEqual(got, []Position{{Group: "g", Topic: "t", Partition: 3, Offset: 7, FileLine: "f:1"}}) {
		t.Errorf("%v %+v", err, got)
	}
}

func TestParseErrorsHaveLineNumbers(t *testing.T) {
	for text, want := range map[string]string{
		"g,t,0,1\n\ng,t,x,1\ng,t,0\n":                                                 "f:3: \"x\" is not a partition number\nf:4: 3 columns, ",
		"g,t,0,1\ng,t,0,2\n":                                                          "f:2: duplicate offset for t-0 in group g, first seen at f:1",
		"g,t,-1,1\n,t,1,1\ng,,1,1\n":                                                  "f:2: missing group (write the empty group id as \"\")\nf:1: partition and offset are required and must not be negative\nf:3: missing topic",
		"g,t,0,1\n\"g,t,0,1\n":                                                        "f:2: ",
		"g,t,0,9223372036854775808\n":                                                 "f:1: \"9223372036854775808\" is not an offset",
		strings.Repeat("x,y\n", 12):                                                   "\nand 2 more",
		"[\n{\"group\":\"g\",\"topic\":\"t\",\"partition\":0}\n]":                     "f:2: partition and offset are required",
		"[\n{\"group\":\"g\",\"offest\":1}\n]":                                        `f:2: unknown field "offest"`,
		"[\n{\"group\":\"g\",\"offset\":1,\"offset\":2}\n]":                           `f:2: "offset" appears twice`,
		"[\n{\"group\":\"g\",\"offset\":\"1\"}\n]":                                    "f:2: invalid offset: expected",
		"[\n" + exampleJSON + ",\n]":                                                  "f:2: invalid JSON",
		"[\n{\"group\":\"g\",\"topic\":\"t\",\"partition\":0,\"offset\":1}":           "f:2: the JSON array is not closed",
		"{\"group\":\"g\",\"topic\":\"t\",\"partition\":0,\"offset\":1}":              "f:1: expected a JSON array",
		"[\n{\"group\":\"g\",\"topic\":\"t\",\"partition\":5000000000,\"offset\":1}]": "f:",
	} {
		format := "csv"
		if strings.ContainsAny(text[:1], "[{") {
			format = "json"
		}
		if _, _, err := Read("f", []byte(text), format, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestTextAfterJSONArrayIsRejected(t *testing.T) {
	const array = "[\n" + exampleJSON + "\n]\n"
	for rest, want := range map[string]string{array: "f:4: ", "\n\nx": "f:6: ", "]": "f:4: "} {
		_, _, err := Read("f", []byte(array+rest), "", "")
		if err == nil || !strings.HasPrefix(err.Error(), want+"unexpected text after the JSON array") {
			t.Errorf("%q: %v", rest, err)
		}
	}
	if _, _, err := Read("f", []byte(array+" \t\r\n"), "", ""); err != nil {
		t.Error(err)
	}
}
