package phrase

import "strings"

// DidYouMean returns "; did you mean X?" for the known name closest to name, or "" if none is close.
func DidYouMean(name string, known []string) string {
	if best := Closest(name, known); best != "" {
		return "; did you mean " + Escape(best) + "?"
	}
	return ""
}

// Closest returns the known name of which name may be a misspelling, or "".
func Closest(name string, known []string) string {
	best, bestDistance := "", min(len([]rune(name))/3, 3)+1
	for _, other := range known {
		if d := editDistance(name, other, bestDistance); d < bestDistance && other != name {
			best, bestDistance = other, d
		}
	}
	return best
}

// editDistance returns the number of insertions, deletions, substitutions and adjacent transpositions that turn a into
// b, ignoring case. The result is capped at limit.
func editDistance(a, b string, limit int) int {
	from, to := []rune(strings.ToLower(a)), []rune(strings.ToLower(b))
	if len(from)-len(to) >= limit || len(to)-len(from) >= limit {
		return limit
	}
	row := make([]int, len(to)+1)
	for j := range row {
		row[j] = j
	}
	prevRow := row
	for i, r := range from {
		next := make([]int, len(to)+1)
		next[0] = i + 1
		for j, other := range to {
			substitute := row[j]
			if r != other {
				substitute++
			}
			next[j+1] = min(substitute, row[j+1]+1, next[j]+1)
			if i > 0 && j > 0 && r == to[j-1] && other == from[i-1] {
				next[j+1] = min(next[j+1], prevRow[j-1]+1)
			}
		}
		prevRow, row = row, next
	}
	return min(row[len(to)], limit)
}

// commonAliases maps command and flag names that other tools use to ours.
var commonAliases = map[string]string{
	"start": "run", "serve": "run", "stop": "shutdown",
	"broker": "upstream", "brokers": "upstream", "bootstrap-server": "upstream", "bootstrap-servers": "upstream",
}

// SuggestCommand returns ": did you mean X?" for the known command or flag closest to typed, or "" if none is close. X
// is wrapped in before and after. Prefixes and commonAliases count as close.
func SuggestCommand(typed string, known []string, before, after string) string {
	best, bestDistance := "", 2+len(typed)/4
	for _, name := range known {
		last := name[strings.LastIndex(name, " ")+1:] // "list" is enough to match "groups list"
		d := editDistance(typed, last, bestDistance)
		extends := len(last) > 3 && strings.HasPrefix(typed, last)
		abbreviates := len(typed) > 3 && strings.HasPrefix(last, typed)
		if name == commonAliases[typed] || extends || abbreviates {
			d = 1
		}
		if d < bestDistance {
			best, bestDistance = name, d
		}
	}
	if best == "" {
		return ""
	}
	return ": did you mean " + before + best + after + "?"
}
