package group

import (
	"fmt"
	"hash/fnv"
	"maps"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"
)

// A member may subscribe by a pattern. The Catalog matches it, outside the loop; a group marks each topic with the patterns that match it.

const (
	maxPatternSize = 1 << 16 // a pattern's instructions, roughly: "a{1000}" has a thousand
	maxBeyondASCII = 16      // characters and classes in a pattern: parsing one may take milliseconds
)

func checkPattern(pattern string) *objection {
	if len(pattern) > maxString {
		return object(errInvalidPattern, "its pattern is longer than %d bytes", maxString).
			hint("shorten it")
	}
	if beyondASCII(pattern) > maxBeyondASCII {
		return object(errInvalidPattern, "its pattern has more than %d characters or classes beyond ASCII, which no topic's name has", maxBeyondASCII).
			hint("leave them out")
	}
	switch parsed, err := syntax.Parse(pattern, syntax.Perl); {
	case err != nil:
		return object(errInvalidPattern, "its pattern is no regular expression of RE2 (%s)", brief(err.Error())).
			hint("correct it")
	case patternSize(parsed) > maxPatternSize:
		return object(errInvalidPattern, "its pattern repeats too much").
			hint("use * or + in the place of counts")
	}
	return nil
}

// beyondASCII counts what may stand for a wide range of Unicode. To ignore case, the parser goes through each character of a range.
func beyondASCII(pattern string) int {
	n := strings.Count(pattern, `\p`) + strings.Count(pattern, `\P`) + strings.Count(pattern, `\x{`)
	for _, r := range pattern {
		if r > unicode.MaxASCII {
			n++
		}
	}
	return n
}

func patternSize(re *syntax.Regexp) int {
	size := 1 + len(re.Rune)
	for _, sub := range re.Sub {
		size += patternSize(sub)
	}
	if re.Op == syntax.OpRepeat {
		size *= max(re.Min, re.Max, 1)
	}
	return size
}

func markOf(pattern string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(pattern))
	return h.Sum64()
}

// matches are the Catalog's answers at a group's last look, and what followed from them. They seldom change, and marking many topics
// for many patterns would hold up the loop at each look.
type matches struct {
	names  map[string][]string // by pattern
	marks  map[string][]uint64 // by topic, sorted
	excess bool                // more topics match than a group may have
}

// marks gives the patterns that each topic matches. A pattern without an answer keeps its topics. Callers must not change it.
func (all *groupTopics) marks(catalog Catalog, resolve bool) map[string][]uint64 {
	names, kept := map[string][]string{}, map[uint64]bool{}
	for pattern := range all.patterns {
		if matching, certain := catalog.Matching(pattern); certain && resolve {
			names[pattern] = matching
		} else {
			kept[markOf(pattern)] = true
		}
	}
	if all.unresolved = len(kept) > 0; all.unresolved {
		return all.markAnew(names, kept).marks
	}
	if !maps.EqualFunc(names, all.matches.names, slices.Equal) {
		all.matches = all.markAnew(names, nil)
	}
	return all.matches.marks
}

func (all *groupTopics) markAnew(names map[string][]string, kept map[uint64]bool) matches {
	m := matches{names: names, marks: map[string][]uint64{}}
	for _, pattern := range slices.Sorted(maps.Keys(names)) {
		mark := markOf(pattern)
		for _, name := range names[pattern] {
			if list := m.marks[name]; list != nil || len(m.marks) < maxGroupTopics {
				m.marks[name] = append(list, mark)
			} else {
				m.excess = true
			}
		}
	}
	for name, t := range all.byName {
		for _, mark := range t.marks {
			if kept[mark] {
				m.marks[name] = append(m.marks[name], mark)
			}
		}
	}
	for _, list := range m.marks {
		slices.Sort(list)
	}
	return m
}

// noteExcessTopics reports that some matching topics are assigned to nobody, in the name of a member with a pattern.
func (n *consumerGroup) noteExcessTopics(s *State) {
	members := n.sorted()
	name := members[slices.IndexFunc(members, func(m *consumerMember) bool { return m.subscription.pattern != "" })].name()
	s.eff.Refusals = append(s.eff.Refusals, Refusal{
		Group: n.group.id, Client: brief(name.Client), Host: name.Host, Asked: "the topics of its pattern", Error: "NONE", Reason: NoRoom,
		Why:    fmt.Sprintf("the group's patterns match more than %d topics, and nobody reads the rest", maxGroupTopics),
		WayOut: "divide the topics among several groups",
	})
}
