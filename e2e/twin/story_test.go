//go:build e2e

package twin

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
)

const (
	maxPods    = 11 // with a stray consumer
	partitions = 12 // that get a record each second

	// The source of an aged story has one more partition, which stays empty until it gets quietRecords at once.
	quietPartition = partitions
	quietRecords   = 10
)

var kinds = []string{"eager", "cooperative", "kip848", "static", "assign", "transactional", "static848"}

type story struct {
	library, kind string
	pods          int
	session       time.Duration // the consumers' session timeout; 0 is the library's default
	steps         []step
}

type step struct {
	verb    string
	direct  bool
	numbers []int // pods, or seconds
}

func parseStory(t *testing.T, text string) (s story) {
	t.Helper()
	header, steps, _ := strings.Cut(strings.ReplaceAll(text, "\n", ";"), ";")
	if _, err := fmt.Sscan(header, &s.library, &s.kind, &s.pods); err != nil || !slices.Contains(kinds, s.kind) {
		t.Fatalf("%q is not LIBRARY KIND PODS", header)
	}
	s.steps = parseSteps(t, steps, s.pods)
	return s
}

// parseSteps parses steps that are separated by semicolons, and adds a last one that settles.
func parseSteps(t *testing.T, text string, pods int) (steps []step) {
	for line := range strings.FieldsFuncSeq(text+"; settle", func(r rune) bool { return r == ';' }) {
		words := strings.Fields(strings.Replace(line, " direct", "", 1))
		next := step{verb: words[0], direct: strings.Contains(line, " direct")}
		for _, word := range words[1:] {
			n, err := strconv.Atoi(word)
			rig.Check(t, err)
			next.numbers = append(next.numbers, n)
		}
		for i := 0; len(words) == 1 && i < pods; i++ {
			next.numbers = append(next.numbers, i)
		}
		steps = append(steps, next)
	}
	return steps
}

func (s story) has(verbs ...string) bool {
	return slices.ContainsFunc(s.steps, func(s step) bool { return slices.Contains(verbs, s.verb) })
}

// hasStableNames reports whether a pod must stop before its replacement starts, as in a StatefulSet.
func (s story) hasStableNames() bool {
	return strings.HasPrefix(s.kind, "static") || s.kind == "assign" || s.kind == "transactional"
}

func (s story) isAged() bool { return s.has("age") }

// sourcePartitions returns the number of partitions in the source topic.
func (s story) sourcePartitions() int {
	if s.isAged() {
		return partitions + 1
	}
	return partitions
}
