package phrase_test

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"

	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

func TestEscape(t *testing.T) {
	for name, want := range map[string]string{
		"grün 注文 \\ \"a\" \ufffd": "grün 注文 \\ \"a\" \ufffd",
		"a\x1b[2J\r\n\tb":         `a\x1b[2J\r\n\tb`,
		"\x7f\u009b\u202e\xff":    `\x7f\u009b\u202e\xff`,
	} {
		if got := phrase.Escape(name); got != want || phrase.Escape(got) != want {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}
}

func TestQuotedEscapesForTheShell(t *testing.T) {
	if got, want := phrase.ShellQuote("it's\n\\\u009b"), `$'it\'s\x0a\\\xc2\x9b'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestEscapeJSONKeepsTheValue(t *testing.T) {
	const name = "a\n\x7f\u009b\u202e\U000e0001ü"
	encoded, _ := json.Marshal(name)
	encoded = phrase.EscapeJSON(encoded)
	var got string
	if err := json.Unmarshal(encoded, &got); err != nil || got != name ||
		strings.ContainsFunc(string(encoded), func(r rune) bool { return !unicode.IsPrint(r) }) {
		t.Errorf("%q decodes to %q: %v", encoded, got, err)
	}
}
