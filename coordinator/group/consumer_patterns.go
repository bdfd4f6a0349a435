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

// A member can subscribe with a regular expression. The Catalog evaluates it outside the coordinator loop, and the
// group tags each topic with the hashes of the patterns that match it.

const (
	maxPatternSize = 1 << 16 // approximate compiled size: "a{1000}" counts as 1000
	maxNonASCII    = 16      // non-ASCII characters and classes, each of which can take milliseconds to parse
)

func checkPattern(pattern string) *rejection {
	if len(pattern) > maxStringBytes {
		return rejectf(errInvalidPattern, "the subscription pattern is longer than %d bytes", maxStringBytes).
			withHint("shorten the pattern")
	}
	if countNonASCII(pattern) > maxNonASCII {
		return rejectf(errInvalidPattern,
			"the subscription pattern has more than %d non-ASCII characters or classes", maxNonASCII).
			withHint("remove them: topic names are always ASCII")
	}
	switch parsed, err := syntax.Parse(pattern, syntax.Perl); {
	case err != nil:
		return rejectf(errInvalidPattern,
			"the subscription pattern is not a valid RE2 regular expression (%s)", displayName(err.Error())).
			withHint("fix the pattern")
	case patternSize(parsed) > maxPatternSize:
		return rejectf(errInvalidPattern, "the subscription pattern has too many repetitions").
			withHint("use * or + instead of repetition counts")
	}
	return nil
}

// countNonASCII counts the elements of a pattern that can denote a large Unicode range. Those are expensive because,
// for case folding, the parser visits every character in a range.
func countNonASCII(pattern string) int {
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

func hashPattern(pattern string) uint64 {
	h := fnv.New64a()
	h.Write([]byte(pattern))
	return h.Sum64()
}

// patternMatches caches the Catalog's results from the last poll and the hashes derived from them. The results rarely
// change, and recomputing the hashes for many topics and patterns on every poll would stall the loop.
type patternMatches struct {
	names     map[string][]string // by pattern
	hashes    map[string][]uint64 // by topic, sorted
	truncated bool                // more than maxGroupTopics topics match
}

// matchPatterns returns, by topic, the hashes of the patterns that match it. An unresolved pattern keeps its current
// topics. The caller must not modify the result.
func (gt *groupTopics) matchPatterns(catalog Catalog, resolve bool) map[string][]uint64 {
	names, unresolved := map[string][]string{}, map[uint64]bool{}
	for pattern := range gt.patternRefs {
		if matching, certain := catalog.Matching(pattern); certain && resolve {
			names[pattern] = matching
		} else {
			unresolved[hashPattern(pattern)] = true
		}
	}
	if gt.unresolved = len(unresolved) > 0; gt.unresolved {
		return gt.computeMatches(names, unresolved).hashes
	}
	if !maps.EqualFunc(names, gt.matches.names, slices.Equal) {
		gt.matches = gt.computeMatches(names, nil)
	}
	return gt.matches.hashes
}

func (gt *groupTopics) computeMatches(names map[string][]string, unresolved map[uint64]bool) patternMatches {
	m := patternMatches{names: names, hashes: map[string][]uint64{}}
	for _, pattern := range slices.Sorted(maps.Keys(names)) {
		hash := hashPattern(pattern)
		for _, name := range names[pattern] {
			if list := m.hashes[name]; list != nil || len(m.hashes) < maxGroupTopics {
				m.hashes[name] = append(list, hash)
			} else {
				m.truncated = true
			}
		}
	}
	for name, t := range gt.byName {
		for _, hash := range t.patternHashes {
			if unresolved[hash] {
				m.hashes[name] = append(m.hashes[name], hash)
			}
		}
	}
	for _, list := range m.hashes {
		slices.Sort(list)
	}
	return m
}

// reportExcessTopics reports that some matching topics are left unassigned. The report is attributed to a member that
// subscribes with a pattern.
func (g *consumerGroup) reportExcessTopics(s *State) {
	members := g.sortedMembers()
	usesPattern := func(m *consumerMember) bool { return m.subscription.pattern != "" }
	g.reportUnassigned(s, members[slices.IndexFunc(members, usesPattern)], "to subscribe with a pattern", Problem{
		fmt.Sprintf("the group's patterns match more than %d topics, and the rest are not consumed", maxGroupTopics),
		"split the topics into several groups",
	})
}
