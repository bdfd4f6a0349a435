//go:build e2e

package twin

import (
	"fmt"
	"math/rand/v2"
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

func (s story) hasDirectPods() bool {
	return slices.ContainsFunc(s.steps, func(s step) bool { return s.direct })
}

func (s story) endsAllPods(verb string) bool {
	return slices.ContainsFunc(s.steps, func(next step) bool { return next.verb == verb && len(next.numbers) == s.pods })
}

// startsFirstSidecar reports whether a sidecar starts without peers after the application has begun to read.
func (s story) startsFirstSidecar() bool {
	return s.steps[0].direct || s.endsAllPods("stop") || s.pods == 1 && s.hasStableNames() && s.has("roll")
}

// hasStableNames reports whether a pod must stop before its replacement starts, as in a StatefulSet.
func (s story) hasStableNames() bool {
	return s.kind == "static" || s.kind == "assign" || s.kind == "transactional"
}

// drawStory returns a story of two events, which overlap in half of the stories.
func drawStory(seed uint64) string {
	r := rand.New(rand.NewPCG(seed, 0))
	library := []string{"java", "librdkafka", "franz-go", "librdkafka", "franz-go"}[seed%5] // Java takes the most CPU
	kind, pods := kinds[seed%6], 1+r.IntN(2+r.IntN(7))
	start, first, second := "start", drawEvent(r, kind, pods), drawEvent(r, kind, pods)
	if r.IntN(4) == 0 { // add the sidecars
		start, first = "start direct", rollout("roll", pods)
	}
	steps := []string{fmt.Sprint(library, " ", kind, " ", pods), start, "settle"}
	for overlap := r.IntN(2) == 0; len(first) > 0; first = first[1:] {
		steps = append(steps, first[0])
		if overlap && len(second) > 0 && r.IntN(3) > 0 {
			steps, second = append(steps, second[0]), second[1:]
		} else if !overlap && len(first) == 1 {
			steps = append(steps, "settle")
		}
	}
	return strings.Join(append(steps, second...), "; ")
}

func drawEvent(r *rand.Rand, kind string, pods int) []string {
	chosen := r.Perm(pods)[:1+r.IntN(pods)]
	list := func(pods []int) string { return " " + strings.Trim(fmt.Sprint(pods), "[]") }
	some, one, stray := list(chosen), list(chosen[:1]), list([]int{pods})
	wait := fmt.Sprint("wait ", 1+r.IntN(20))
	events := [][]string{
		rollout("roll", pods),
		rollout("roll direct", pods),
		{"stop", "start"},
		{"stop" + some, wait, "start" + some},
		{"lose" + some, wait, "start" + some},
		{"lose" + some, wait, "return" + one, "start" + some},
		{"hang" + one, wait},
		{"crash" + one, "wait 5", "crash" + one, "wait 5", "crash" + one},
	}
	if len(chosen) > 1 {
		events = append(events, []string{"lose" + some, "start" + list(chosen[1:]), "wait 25", "return" + one})
	}
	if kind != "assign" { // it would have no partition of its own
		events = append(events, []string{"start direct" + stray, wait, "stop" + stray})
	}
	if r.IntN(3) == 0 { // it takes a broker of its own
		events = append(events, []string{"restart-broker"})
	}
	return events[r.IntN(len(events))]
}

func rollout(verb string, pods int) (steps []string) {
	for i := range pods {
		steps = append(steps, fmt.Sprint(verb, " ", i))
	}
	return steps
}
