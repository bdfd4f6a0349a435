package auth

import (
	"errors"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/offset-sidecar/offset-sidecar/internal/input"
)

// parseProperties parses a file like java.util.Properties, with the same comments, escapes, continuation lines and line
// endings. Unlike Java, it reads UTF-8 instead of Latin-1. A comment may have any bytes.
func parseProperties(file []byte) (map[string]string, error) {
	found := map[string]string{}
	whole := input.Decode(file)
	for text := whole; text != ""; {
		before := whole[:len(whole)-len(text)]
		var line string
		line, text = logicalLine(text)
		if line == "" {
			continue
		}
		if !input.IsText(line) {
			return nil, input.NotTextError(1 + strings.Count(before, "\n"))
		}

		end := indexUnescaped(line, "=: \t\f")
		value := strings.TrimLeft(line[end:], " \t\f")
		if value != "" && (value[0] == '=' || value[0] == ':') {
			value = strings.TrimLeft(value[1:], " \t\f")
		}
		name, err := unescapeProperty(line[:end])
		if err != nil {
			return nil, err
		}
		if found[name], err = unescapeProperty(value); err != nil {
			return nil, errors.New(name + ": " + err.Error())
		}
	}
	return found, nil
}

// logicalLine splits off the first line, joined with its continuation lines. A comment is returned as an empty line.
func logicalLine(text string) (line, rest string) {
	for {
		text = strings.TrimLeft(text, " \t\f")
		end := strings.IndexAny(text, "\r\n")
		if end < 0 {
			end = len(text)
		}
		part := text[:end]
		if rest = text[end:]; strings.HasPrefix(rest, "\r\n") {
			rest = rest[2:]
		} else if rest != "" {
			rest = rest[1:]
		}
		if line == "" && part != "" && (part[0] == '#' || part[0] == '!') {
			return "", rest
		}
		slashes := len(part) - len(strings.TrimRight(part, `\`))
		if slashes%2 == 0 {
			return line + part, rest
		}
		line += part[:len(part)-1]
		if text = rest; text == "" {
			return line, ""
		}
	}
}

// indexUnescaped returns the index of the first unescaped byte of line that is in chars, or len(line).
func indexUnescaped(line, chars string) int {
	for i := 0; i < len(line); i++ {
		if line[i] == '\\' {
			i++
		} else if strings.IndexByte(chars, line[i]) >= 0 {
			return i
		}
	}
	return len(line)
}

// unescapeProperty decodes the backslash escapes in a key or value.
func unescapeProperty(s string) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}
	var out []uint16 // UTF-16, because two \u escapes may form a surrogate pair
	for escaped := false; s != ""; {
		c, size := utf8.DecodeRuneInString(s)
		s = s[size:]
		if !escaped {
			if escaped = c == '\\'; !escaped {
				out = utf16.AppendRune(out, c)
			}
			continue
		}
		escaped = false
		if c == 'u' {
			unit, err := strconv.ParseUint(s[:min(4, len(s))], 16, 16)
			if err != nil || len(s) < 4 {
				return "", errors.New(`\u must be followed by four hexadecimal digits; write a literal backslash as \\`)
			}
			out, s = append(out, uint16(unit)), s[4:]
			continue
		}
		if i := strings.IndexRune("tnrf", c); i >= 0 {
			c = rune("\t\n\r\f"[i])
		}
		out = utf16.AppendRune(out, c)
	}
	return string(utf16.Decode(out)), nil
}
