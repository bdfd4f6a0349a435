//go:build e2e

package twin

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// event is a few steps that leave the application healthy.
type event []string

func (e event) mentions(words ...string) bool {
	text := strings.Join(e, "; ")
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(text, word) })
}

// drawStory returns a story of two events, which overlap in about half of the stories. At least one is an incident.
func drawStory(seed uint64) string {
	r := rand.New(rand.NewPCG(seed, 0))
	d := dice{Rand: r, kind: kinds[seed%6], pods: 1 + r.IntN(2+r.IntN(7))}

	start, first, second := "start", d.podEvent(), d.incident()
	switch r.IntN(6) {
	case 0: // add the sidecars
		start = "start direct"
		first = d.rollout("roll")
	case 1, 2:
		first = d.incident()
	case 3:
		first, second = second, first
	}

	return d.tell(seed, event{start, "settle"}, first, second)
}

// drawAgedStory is like drawStory for an old cluster. One of its events is a deploy or a failure of pods.
func drawAgedStory(seed uint64) string {
	r := rand.New(rand.NewPCG(seed, 1))
	// With more pods, one could get only the quiet partition, and look idle.
	d := dice{Rand: r, kind: kinds[seed%6], pods: 2 + r.IntN(3)}

	first, second := d.podEvent(), d.incident()
	if r.IntN(3) == 0 {
		first = d.rollout("roll")
	}
	if r.IntN(2) == 0 {
		first, second = second, first
	}

	// Before its first snapshot, a cluster replays its whole log to each new sidecar.
	age := []int{2, snapshotAge, snapshotAge, snapshotAge}[r.IntN(4)]
	return d.tell(seed, event{"start", "settle", fmt.Sprint("age ", age), "settle"}, first, second)
}

// tell returns the story in which two events follow the opening steps.
func (d dice) tell(seed uint64, opening, first, second event) string {
	library := []string{"java", "librdkafka", "franz-go", "librdkafka", "franz-go"}[seed%5] // Java takes the most CPU
	steps := append(event{fmt.Sprint(library, " ", d.kind, " ", d.pods)}, opening...)
	if d.IntN(3) > 0 && mayOverlap(first, second) && mayOverlap(second, first) {
		steps = append(steps, d.interleave(first, second)...)
	} else {
		steps = slices.Concat(steps, first, event{"settle"}, second)
	}
	if steps.mentions("pause") { // the other event may have made the command resume fail
		steps = append(steps, "settle", "resume")
	}
	return strings.Join(steps, "; ")
}

// mayOverlap reports whether b may happen during a. A reset needs a stopped group, and the manual says to resume a
// group before consumers bypass the sidecars.
func mayOverlap(a, b event) bool {
	if a.mentions("reset") {
		return b.mentions("-broker") && !b.mentions("reset")
	}
	return !a.mentions("pause") || !b.mentions("direct")
}

// dice draws the events of one application.
type dice struct {
	*rand.Rand
	kind string
	pods int
}

func (d dice) interleave(first, second event) (steps event) {
	for _, next := range first {
		steps = append(steps, next)
		if len(second) > 0 && d.IntN(3) > 0 {
			steps = append(steps, second[0])
			second = second[1:]
		}
	}
	return append(steps, second...)
}

func (d dice) somePods() []int { return d.Perm(d.pods)[:1+d.IntN(d.pods)] }
func (d dice) wait() string    { return fmt.Sprint("wait ", 1+d.IntN(20)) }

func list(pods ...int) string { return " " + strings.Trim(fmt.Sprint(pods), "[]") }

// podEvent draws a deploy, or a failure of pods.
func (d dice) podEvent() event {
	chosen := d.somePods()
	some, one, stray := list(chosen...), list(chosen[0]), list(d.pods)
	events := []event{
		d.rollout("roll"),
		d.rollout("roll direct"),
		{"stop", "start"},
		{"stop" + some, d.wait(), "start" + some},
		{"lose" + some, d.wait(), "start" + some},
		{"lose" + some, d.wait(), "return" + one, "start" + some},
		{"hang" + one, d.wait()},
		{"crash" + one, "wait 5", "crash" + one, "wait 5", "crash" + one},
	}
	if len(chosen) > 1 {
		events = append(events, event{"lose" + some, "start" + list(chosen[1:]...), "wait 25", "return" + one})
	}
	if d.kind != "assign" { // it would have no partition of its own
		events = append(events, event{"start direct" + stray, d.wait(), "stop" + stray})
	}
	return events[d.IntN(len(events))]
}

// incident draws an operator's action, or lasting trouble of a member or the broker.
func (d dice) incident() event {
	chosen := d.somePods()
	some, one := list(chosen...), list(chosen[0])
	suspend := fmt.Sprint("suspend-broker ", 3+d.IntN(10))
	brokerEvents := []event{{suspend, d.wait()}, {"close", "reset", suspend, "open"}, {"restart-broker"}}
	events := []event{
		{"freeze" + one, d.wait(), "wait 70", "crash" + one},
		{"slow" + one, d.wait(), "wait 40", "fast" + one},
		{"close", "reset", "open"},
		{"handover", d.wait(), "adopt"},
		brokerEvents[d.IntN(len(brokerEvents))], // they are rarer, because they take a broker of their own
	}
	if d.kind != "assign" && d.kind != "transactional" {
		events = append(events, event{"pause" + some, d.wait(), "resume"}, event{"undo"})
	}
	return events[d.IntN(len(events))]
}

func (d dice) rollout(verb string) (steps event) {
	for i := range d.pods {
		steps = append(steps, fmt.Sprint(verb, " ", i))
	}
	return steps
}
