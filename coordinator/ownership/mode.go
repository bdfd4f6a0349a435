package ownership

import (
	"slices"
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
	return m.Other < MirrorOffsets || slices.ContainsFunc(m.Rules, func(r ModeRule) bool { return r.Mode < MirrorOffsets })
}

func (m *Modes) atLeast(mode Mode) bool {
	return m.Other >= mode || slices.ContainsFunc(m.Rules, func(r ModeRule) bool { return r.Mode >= mode })
}

// Matches reports whether text matches a pattern in which * stands for any text and ? for one character.
func Matches(pattern, text string) bool {
	star, from := -1, 0 // where to continue if the text after the last * does not fit
	p, t := 0, 0
	for t < len(text) {
		switch {
		case p < len(pattern) && pattern[p] == '*':
			star, from = p, t
			p++
		case p < len(pattern) && pattern[p] == '?':
			p, t = p+1, afterCharacter(text, t)
		case p < len(pattern) && pattern[p] == text[t]:
			p, t = p+1, t+1
		case star >= 0:
			from = afterCharacter(text, from)
			p, t = star+1, from
		default:
			return false
		}
	}
	for p < len(pattern) && pattern[p] == '*' {
		p++
	}
	return p == len(pattern)
}

func afterCharacter(text string, at int) int {
	_, size := utf8.DecodeRuneInString(text[at:])
	return at + size
}
