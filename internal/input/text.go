package input

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns a file's text. A byte order mark, as Windows tools write, selects UTF-8 or UTF-16 and is removed.
// Without one, the bytes are unchanged.
func Decode(content []byte) string {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content) // never fails
	return string(text)
}

// IsText reports whether the result of Decode is text. It is not if the file has a legacy code page, or is UTF-16
// without a byte order mark.
func IsText(text string) bool { return utf8.ValidString(text) && !strings.ContainsRune(text, 0) }

// CheckText returns an error that names the first line that is not text. It does not quote it, as it may be secret.
func CheckText(text string) error {
	number := 0
	for line := range strings.Lines(text) {
		number++
		if !IsText(line) {
			return NotTextError(number)
		}
	}
	return nil
}

// NotTextError returns the error for a line that fails IsText.
func NotTextError(line int) error {
	return fmt.Errorf("line %d: the text is not UTF-8 (it may be Windows-1252, Latin-1, or UTF-16 without a "+
		"byte order mark); save the file as UTF-8", line)
}
