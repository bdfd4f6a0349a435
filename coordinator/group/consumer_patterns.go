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

// checkPattern rejects a pattern that is invalid or too expensive. The first checks limit the cost of parsing it, which
// happens in the coordinator loop.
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

// patternSize estimates the size of a pattern once it is compiled, which expands counted repetitions.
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

// hashPattern returns the hash that stands for a pattern in topic records. It is stored, so it must not change.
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

// patternMode is whether a refresh of a group's topics uses the Catalog's results for patterns.
type patternMode uint8

const (
	// keepMatches treats every pattern as unresolved.
	keepMatches patternMode = iota
	// resolvePatterns uses the results of which the Catalog is certain.
	resolvePatterns
)

// matchPatterns returns, by topic, the hashes of the patterns that match it. An unresolved pattern keeps its current
// topics. The caller must not modify the result.
func (gt *groupTopics) matchPatterns(catalog Catalog, mode patternMode) map[string][]uint64 {
	resolved := map[string][]string{}
	unresolved := map[uint64]bool{}
	for pattern := range gt.patternRefs {
		// The Catalog is asked in either mode, because that makes it start to evaluate a new pattern.
		names, certain := catalog.Matching(pattern)
		if certain && mode == resolvePatterns {
			resolved[pattern] = names
		} else {
			unresolved[hashPattern(pattern)] = true
		}
	}

	// A partial result also depends on the stored topics, so it is not cached.
	gt.unresolved = len(unresolved) > 0
	if gt.unresolved {
		return gt.computeMatches(resolved, unresolved).hashes
	}

	if !maps.EqualFunc(resolved, gt.matches.names, slices.Equal) {
		gt.matches = gt.computeMatches(resolved, nil)
	}
	return gt.matches.hashes
}

// computeMatches tags each topic with the hashes of its patterns. resolved has the Catalog's topics by pattern. The
// patterns whose hashes are in unresolved keep their stored topics.
func (gt *groupTopics) computeMatches(resolved map[string][]string, unresolved map[uint64]bool) patternMatches {
	matches := patternMatches{names: resolved, hashes: map[string][]uint64{}}

	// The patterns are sorted, so that the limit leaves out the same topics each time.
	for _, pattern := range slices.Sorted(maps.Keys(resolved)) {
		hash := hashPattern(pattern)
		for _, name := range resolved[pattern] {
			hashes, isListed := matches.hashes[name]
			if isListed || len(matches.hashes) < maxGroupTopics {
				matches.hashes[name] = append(hashes, hash)
			} else {
				matches.truncated = true
			}
		}
	}

	for name, topic := range gt.byName {
		for _, hash := range topic.patternHashes {
			if unresolved[hash] {
				matches.hashes[name] = append(matches.hashes[name], hash)
			}
		}
	}

	for _, hashes := range matches.hashes {
		slices.Sort(hashes)
	}
	return matches
}

// reportExcessTopics reports that some matching topics are left unassigned. The report is attributed to a member that
// subscribes with a pattern.
func (g *consumerGroup) reportExcessTopics(s *State) {
	members := g.sortedMembers()
	usesPattern := func(m *consumerMember) bool { return m.subscription.pattern != "" }
	g.reportUnassigned(s, members[slices.IndexFunc(members, usesPattern)], "to subscribe with a pattern", Problem{
		Cause: fmt.Sprintf("the group's patterns match more than %d topics, and the rest are not consumed",
			maxGroupTopics),
		Hint: "split the topics into several groups",
	})
}
