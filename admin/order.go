package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/coordinator/report"
)

// inNaturalOrder returns a copy of a list in which svc-2 comes before svc-19, or err.
func inNaturalOrder(all *report.List, err error) (*report.List, error) {
	if err != nil {
		return nil, err
	}
	sorted := *all
	sorted.Groups = slices.Clone(all.Groups)
	slices.SortStableFunc(sorted.Groups, func(a, b report.GroupSummary) int { return compareNaturally(a.Group, b.Group) })
	return &sorted, nil
}

// compareNaturally compares two names byte by byte, except that it compares runs of digits as numbers.
func compareNaturally(a, b string) int {
	for a != "" && b != "" {
		numberA, restA := cutNumber(a)
		numberB, restB := cutNumber(b)
		order := cmp.Or(cmp.Compare(len(numberA), len(numberB)), cmp.Compare(numberA, numberB))
		if restA == a || restB == b {
			order = cmp.Compare(a[0], b[0])
			restA, restB = a[1:], b[1:]
		}
		if order != 0 {
			return order
		}
		a, b = restA, restB
	}
	return cmp.Compare(len(a), len(b))
}

// cutNumber splits off the digits at the start of text, and drops their leading zeros.
func cutNumber(text string) (digits, rest string) {
	rest = strings.TrimLeftFunc(text, func(r rune) bool { return '0' <= r && r <= '9' })
	return strings.TrimLeft(text[:len(text)-len(rest)], "0"), rest
}
