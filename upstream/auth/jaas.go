package auth

import (
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"
)

// errJAAS does not quote the input, because any part of it could be a password.
var errJAAS = errors.New(`syntax error: expected MODULE required NAME="VALUE" ...; ` +
	`(write a quote inside a value as \\")`)

// parseJAAS parses sasl.jaas.config like Kafka's JaasConfig, which uses Java's StreamTokenizer. It also accepts some
// unambiguous input that Java rejects: a missing semicolon or module, an entry inside a JAAS file section, and unquoted
// values that contain / or =.
func parseJAAS(text string) (module string, options map[string]string, err error) {
	s := &jaasScanner{rest: text}
	var before []string // words before the options: [SECTION {] MODULE FLAG
	options = map[string]string{}
	for {
		kind, name := s.next()
		isFinalSemicolon := kind == ';' && s.atEnd()
		if kind == jaasEnd || isFinalSemicolon {
			if len(before) > 0 {
				module = before[max(0, len(before)-2)]
			}
			return module, options, nil
		}

		s.skipSpaceAndComments()
		value, isOption := strings.CutPrefix(s.rest, "=")
		isStrayWord := !isOption && len(options) > 0
		if kind != jaasWord || isStrayWord {
			return "", nil, errJAAS
		}
		if !isOption {
			before = append(before, name)
			continue
		}

		s.rest = value
		kind, options[name] = s.value()
		if kind != jaasWord {
			return "", nil, errJAAS
		}
	}
}

// Token kinds. For any other token, the kind is the character itself.
const (
	jaasEnd  = -1 - iota
	jaasWord // quoted or unquoted
	jaasUnclosedQuote
)

// jaasScanner tokenizes a JAAS configuration. rest is the unread input.
type jaasScanner struct{ rest string }

// next returns the next token: a word or a single character.
func (s *jaasScanner) next() (kind rune, text string) {
	if s.skipSpaceAndComments(); s.rest == "" {
		return jaasEnd, ""
	}
	c, size := utf8.DecodeRuneInString(s.rest)
	if c == '"' || c == '\'' {
		return s.quoted()
	} else if !isWordChar(c) {
		s.rest = s.rest[size:]
		return c, ""
	}
	return jaasWord, s.takeWhile(isWordChar)
}

// value is like next, but lets an unquoted word contain characters that Java rejects: =, and in single-line input also
// /, which would otherwise start a comment.
func (s *jaasScanner) value() (kind rune, text string) {
	s.skipSpaceAndComments()
	if c, _ := utf8.DecodeRuneInString(s.rest); s.rest == "" || !isWordChar(c) {
		return s.next()
	}

	mayHaveComments := strings.ContainsAny(s.rest, "\r\n") || strings.Contains(s.rest, "/*")
	return jaasWord, s.takeWhile(func(c rune) bool {
		isLiteralSlash := c == '/' && !mayHaveComments
		return isWordChar(c) || c == '=' || isLiteralSlash
	})
}

// takeWhile consumes and returns the leading characters for which belongs is true.
func (s *jaasScanner) takeWhile(belongs func(rune) bool) string {
	end := strings.IndexFunc(s.rest, func(c rune) bool { return !belongs(c) })
	if end < 0 {
		end = len(s.rest)
	}
	text := s.rest[:end]
	s.rest = s.rest[end:]
	return text
}

// isWordChar reports whether c may appear in an unquoted word. Like Kafka, it excludes 129 to 159.
func isWordChar(c rune) bool {
	return c > ' ' && !strings.ContainsRune(`;="'/`, c) && (c <= 128 || c >= 160)
}

// skipSpaceAndComments skips white space and comments, of which there are three kinds: /* … */, // … and / ….
func (s *jaasScanner) skipSpaceAndComments() {
	for {
		s.rest = strings.TrimLeftFunc(s.rest, isBlank)
		if !strings.HasPrefix(s.rest, "/") {
			return
		}
		if after, block := strings.CutPrefix(s.rest, "/*"); block {
			_, s.rest, _ = strings.Cut(after, "*/")
			continue
		}
		s.rest = s.rest[min(2, len(s.rest)):]
		s.takeWhile(func(c rune) bool { return c != '\n' && c != '\r' })
	}
}

func isBlank(c rune) bool { return c <= ' ' }

// atEnd reports whether the remaining input consists only of semicolons and closing braces.
func (s *jaasScanner) atEnd() bool {
	for {
		if kind, text := s.next(); kind == jaasEnd {
			return true
		} else if kind != ';' && text != "}" {
			return false
		}
	}
}

// quoted reads a quoted string with the escapes of Java's StreamTokenizer: \n and the like, and octal such as \101. Any
// other escaped character stands for itself.
func (s *jaasScanner) quoted() (kind rune, text string) {
	var out strings.Builder
	for i := 1; i < len(s.rest); i++ {
		switch c := s.rest[i]; {
		case c == s.rest[0]:
			s.rest = s.rest[i+1:]
			return jaasWord, out.String()
		case c == '\n' || c == '\r':
			s.rest = s.rest[i:]
			return jaasWord, out.String()
		case c != '\\' || i+1 == len(s.rest):
			out.WriteByte(c)
		default:
			i++
			if digits := octalPrefix(s.rest[i:]); digits != "" {
				code, _ := strconv.ParseUint(digits, 8, 8)
				out.WriteRune(rune(code))
				i += len(digits) - 1
			} else if at := strings.IndexByte("abfnrtv", s.rest[i]); at >= 0 {
				out.WriteByte("\a\b\f\n\r\t\v"[at])
			} else {
				out.WriteByte(s.rest[i])
			}
		}
	}
	s.rest = ""
	return jaasUnclosedQuote, ""
}

// octalPrefix returns the leading octal digits of s: at most three, with a value of at most 0377.
func octalPrefix(s string) string {
	limit := 2
	if s[0] <= '3' {
		limit = 3
	}
	s = s[:min(limit, len(s))]
	return s[:len(s)-len(strings.TrimLeft(s, "01234567"))]
}
