//go:build e2e

package twin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const (
	maxPods    = 11 // with a stray consumer
	partitions = 12
)

var kinds = []string{"eager", "cooperative", "kip848", "static", "assign", "transactional"}

type story struct {
	library, kind string
	pods          int
	steps         []step
}

type step struct {
	verb    string
	direct  bool
	numbers []int // pods, or seconds
}

func parseStory(t *testing.T, text string) (s story) {
	t.Helper()
	lines := strings.FieldsFunc(text+"; settle", func(r rune) bool { return r == ';' || r == '\n' })
	if _, err := fmt.Sscan(lines[0], &s.library, &s.kind, &s.pods); err != nil || !slices.Contains(kinds, s.kind) {
		t.Fatalf("%q is not LIBRARY KIND PODS", lines[0])
	}
	for _, line := range lines[1:] {
		words := strings.Fields(strings.Replace(line, " direct", "", 1))
		next := step{verb: words[0], direct: strings.Contains(line, " direct")}
		for _, word := range words[1:] {
			n, err := strconv.Atoi(word)
			rig.Check(t, err)
			next.numbers = append(next.numbers, n)
		}
		for i := 0; len(words) == 1 && i < s.pods; i++ {
			next.numbers = append(next.numbers, i)
		}
		s.steps = append(s.steps, next)
	}
	return s
}

func (s story) has(verbs ...string) bool {
	return slices.ContainsFunc(s.steps, func(s step) bool { return slices.Contains(verbs, s.verb) })
}

// hasStableNames reports whether a pod must stop before its replacement starts, as in a StatefulSet.
func (s story) hasStableNames() bool {
	return s.kind == "static" || s.kind == "assign" || s.kind == "transactional"
}
