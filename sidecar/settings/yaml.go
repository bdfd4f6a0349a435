package settings

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	unicodes "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// CheckYAML detects damage from copying YAML out of a web page or chat, and returns an error with the line and the fix.
// The parser would report a misleading line and cause, or silently read different keys and values. CheckYAML returns
// nil for all other syntax errors.
func CheckYAML(content []byte) error {
	// Like the parser, accept UTF-16 after a byte order mark. Decoding never fails.
	content, _, _ = transform.Bytes(unicodes.BOMOverride(transform.Nop), content)
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(content))
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if !utf8.ValidString(line) {
			return fmt.Errorf("line %d: the text is not UTF-8 "+
				"(in Windows-1252, a no-break space or an accent causes this); save the file as UTF-8", i+1)
		}
	}
	if err := checkFences(lines); err != nil {
		return err
	}
	return checkSpaces(lines)
}

var markdownFence = regexp.MustCompile("^\\s*(```|~~~)")

// checkFences reports a Markdown code fence. An indented one may be part of a block scalar, so it counts only if the
// file does not parse with it and does without.
func checkFences(lines []string) error {
	first := -1
	without := slices.Clone(lines)
	for i, line := range lines {
		if !markdownFence.MatchString(line) {
			continue
		}
		if line[0] == '`' || line[0] == '~' {
			return fenceError(i)
		}
		without[i] = ""
		if first < 0 {
			first = i
		}
	}

	if first >= 0 && outline(lines) == nil && outline(without) != nil {
		return fenceError(first)
	}
	return nil
}

func fenceError(index int) error {
	return fmt.Errorf("line %d: a Markdown code fence is not YAML; remove the fence lines and any text outside them",
		index+1)
}

// toPlainSpace maps characters that look like a space, or like nothing, to what the author saw.
func toPlainSpace(r rune) rune {
	switch {
	case r == '\u200b', r == '\u2060', r == '\ufeff':
		return -1
	case unicode.Is(unicode.Zs, r):
		return ' '
	}
	return r
}

// checkSpaces reports the first line in which an unusual space changes the meaning of the file. Such spaces are
// harmless in comments, in quotes and in the middle of a value.
func checkSpaces(lines []string) error {
	plain := make([]string, len(lines))
	for i, line := range lines {
		plain[i] = strings.Map(toPlainSpace, line)
	}
	if slices.Equal(plain, lines) {
		return nil
	}

	intended := outline(plain)
	if intended == nil || slices.Equal(intended, outline(lines)) {
		return nil
	}

	for i, line := range lines {
		for at, r := range line {
			if toPlainSpace(r) == r {
				continue
			}
			// Restore the unusual spaces one at a time, until one makes a difference.
			end := at + utf8.RuneLen(r)
			plain[i] = line[:end] + strings.Map(toPlainSpace, line[end:])
			if !slices.Equal(intended, outline(plain)) {
				return spaceError(i+1, utf8.RuneCountInString(line[:end]), r)
			}
		}
	}
	return nil
}

func spaceError(line, column int, r rune) error {
	name, fix := "Unicode space", "replace it with an ordinary space"
	switch {
	case r == '\u00a0', r == '\u2007', r == '\u202f':
		name = "no-break space"
	case toPlainSpace(r) < 0:
		name, fix = "zero-width character", "remove it"
	}
	return fmt.Errorf("line %d: column %d has a %s (%U), which YAML does not treat as whitespace; "+
		"%s, or quote the value if it belongs there", line, column, name, r, fix)
}

// outline returns the structure and the values of all documents in a comparable form, or nil if they do not parse.
func outline(lines []string) []string {
	all := []string{}
	var walk func(*yaml.Node)
	walk = func(n *yaml.Node) {
		value := strings.Map(toPlainSpace, n.Value)
		if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle|yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0 {
			value = "" // the author has marked where it starts and ends
		} else if strings.TrimFunc(n.Value, func(r rune) bool { return toPlainSpace(r) != r }) != n.Value {
			value = n.Value
		}
		all = append(all, fmt.Sprint(n.Kind, len(n.Content), " ", value))
		for _, child := range n.Content {
			walk(child)
		}
	}
	for decoder := yaml.NewDecoder(strings.NewReader(strings.Join(lines, "\n"))); ; {
		var document yaml.Node
		if err := decoder.Decode(&document); errors.Is(err, io.EOF) {
			return all
		} else if err != nil {
			return nil
		}
		walk(&document)
	}
}

// yaml11Scalar matches what YAML 1.1 parsers, such as kubectl's, may not read as a string, but the encoder leaves
// unquoted in a yaml.Node: booleans, the value and merge keys, base 60 numbers and timestamps.
var yaml11Scalar = regexp.MustCompile(
	`(?i)^(y|n|yes|no|on|off|=|<<|[-+]?\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?|\d{4}-\d\d?-\d\d?[t ].*)$`)

// UseBlockStyle makes a node that was parsed from JSON print as block-style YAML, with quotes only where needed.
func UseBlockStyle(node *yaml.Node) {
	if !yaml11Scalar.MatchString(node.Value) {
		node.Style = 0
	}
	for _, child := range node.Content {
		UseBlockStyle(child)
	}
}
