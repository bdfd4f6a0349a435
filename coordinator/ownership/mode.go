package ownership

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Mode is a value of --upstream-offsets: what the sidecars do with a group's upstream offsets.
type Mode uint8

// The modes, in order of increasing use of the upstream cluster.
const (
	Off           Mode = iota // the group's offsets are private
	ImportOffsets             // they are imported once
	MirrorOffsets             // they are imported, and commits are written upstream
	Passthrough               // the upstream cluster owns the group until it is adopted; then like MirrorOffsets
)

// String returns the mode as it is written in --upstream-offsets.
func (m Mode) String() string { return [...]string{"off", "import", "mirror", "passthrough"}[m] }

// Modes assigns a mode to each group.
type Modes struct {
	Rules []ModeRule // the first match applies
	Other Mode       // for all other groups
}

// ModeRule assigns a mode to the groups that match a pattern (see Matches).
type ModeRule struct {
	Pattern string
	Mode    Mode
}

// Of returns the mode of a group.
func (m *Modes) Of(id string) Mode {
	for _, r := range m.Rules {
		if Matches(r.Pattern, id) {
			return r.Mode
		}
	}
	return m.Other
}

// Any reports whether any group may have a mode other than Off.
func (m *Modes) Any() bool { return m.atLeast(ImportOffsets) }

// AnyPrivate reports whether any group may have a mode that does not mirror.
func (m *Modes) AnyPrivate() bool {
	isPrivate := func(r ModeRule) bool { return r.Mode < MirrorOffsets }
	return m.Other < MirrorOffsets || slices.ContainsFunc(m.Rules, isPrivate)
}

func (m *Modes) atLeast(mode Mode) bool {
	return m.Other >= mode || slices.ContainsFunc(m.Rules, func(r ModeRule) bool { return r.Mode >= mode })
}

// Matches reports whether text matches a pattern in which * stands for any text and ? for one character.
func Matches(pattern, text string) bool {
	var patternAt, textAt int

	// The last * so far, and the end of the text that it stands for.
	lastStar := -1
	starEnd := 0

	for textAt < len(text) {
		hasPattern := patternAt < len(pattern)
		switch {
		case hasPattern && pattern[patternAt] == '*':
			lastStar = patternAt
			starEnd = textAt
			patternAt++
		case hasPattern && pattern[patternAt] == '?':
			patternAt++
			textAt = afterCharacter(text, textAt)
		case hasPattern && pattern[patternAt] == text[textAt]:
			patternAt++
			textAt++
		case lastStar >= 0:
			// What follows the * does not fit, so the * takes one more character.
			starEnd = afterCharacter(text, starEnd)
			patternAt = lastStar + 1
			textAt = starEnd
		default:
			return false
		}
	}
	return strings.TrimLeft(pattern[patternAt:], "*") == ""
}

func afterCharacter(text string, at int) int {
	_, size := utf8.DecodeRuneInString(text[at:])
	return at + size
}
