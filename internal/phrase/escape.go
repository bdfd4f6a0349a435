package phrase

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Escape returns text with Go escapes (\n, \x1b, \u202e) in place of unprintable characters and invalid UTF-8. Clients
// choose group ids, client ids and commit metadata freely, and these must not control a terminal or forge lines of
// output. Escaping a result again does not change it.
func Escape(text string) string {
	var out strings.Builder
	for len(text) > 0 {
		r, size := utf8.DecodeRuneInString(text)
		if char := text[:size]; unicode.IsPrint(r) && utf8.ValidString(char) {
			out.WriteString(char)
		} else {
			quoted := strconv.Quote(char)
			out.WriteString(quoted[1 : len(quoted)-1])
		}
		text = text[size:]
	}
	return out.String()
}

// EscapeLines is Escape for a text whose line breaks are intended.
func EscapeLines(text string) string {
	lines := strings.Split(text, "\n")
	for i := range lines {
		lines[i] = Escape(lines[i])
	}
	return strings.Join(lines, "\n")
}

// EscapeJSON returns equivalent JSON without the unprintable characters that encoding/json leaves in strings, such as
// DEL and the C1 controls.
func EscapeJSON(json []byte) []byte {
	out := make([]byte, 0, len(json))
	for _, r := range string(json) {
		if r < ' ' || unicode.IsPrint(r) { // raw control characters can only be whitespace between values
			out = utf8.AppendRune(out, r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			out = fmt.Appendf(out, `\u%04x`, unit)
		}
	}
	return out
}

// Fprintf is fmt.Fprintf for output that people read: it applies Escape to arguments that are strings or errors. Tabs
// and line breaks therefore belong in the format.
func Fprintf(w io.Writer, format string, args ...any) (int, error) {
	escaped := make([]any, len(args))
	for i, arg := range args {
		switch v := arg.(type) {
		case string:
			arg = Escape(v)
		case error:
			arg = Escape(v.Error())
		}
		escaped[i] = arg
	}
	return fmt.Fprintf(w, format, escaped...)
}
