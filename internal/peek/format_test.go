package peek

import (
	"bytes"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestDisplayIsShortAndPrintable(t *testing.T) {
	for data, want := range map[string]string{
		"":                                 "(empty)",
		"a\tb\n\x1b[\u202e":                `a\tb\n\x1b[\u202e`,
		"ééééééééé":                        "éééééééé…",
		"\x00\x00\x00\x00\x01\x00\x00\x00": "0x00000000…", // 16777216
		"\x00\x00\x01\x9b\x76\x41\x42\x43": "0x0000019b…", // a time in milliseconds
		"\x00\x00\x01\x9b\x76\xda\xa8\x00\x00\x00\x00\x07": "0x0000019b…",
		"\x00ABC":                          "0x00414243",
		"8=F\x019=5\x00":                   `8=F\x019=5\x00`,
		"\xff\x00":                         "0xff00",
		"\x00\x00\x00\x00\x00\x00\x00\x07": "0x00000000…", // a long, not schema 0
		"\x00\x00\x00\x00\x2a\x02a":        "schema 42: 0x0261",
		"\x00\x00\x00\x00\x2a{}":           "schema 42: {}",
	} {
		if got := display([]byte(data), 8); got != want {
			t.Errorf("%q: got %s, want %s", data, got, want)
		}
	}
}

func TestRecordSaysWhetherItIsShortened(t *testing.T) {
	long := bytes.Repeat([]byte("x"), valueWidth+1)
	for name, raw := range map[string]kgo.Record{
		"key":          {Key: long},
		"value":        {Value: long},
		"binary value": {Value: make([]byte, valueWidth)},
		"header":       {Headers: []kgo.RecordHeader{{Key: "h", Value: long}}},
		"many headers": {Headers: make([]kgo.RecordHeader, maxHeaders+1)},
	} {
		if !summarize(&raw).Shortened {
			t.Errorf("%s: the record is not marked as shortened", name)
		}
	}
	if summarize(&kgo.Record{Value: long[:valueWidth]}).Shortened {
		t.Error("a value that fits is marked as shortened")
	}
}
