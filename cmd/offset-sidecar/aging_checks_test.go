package main

import (
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// checkHistory compares 'groups history' with the commits that an application has made.
func (a *aging) checkHistory(app *application) {
	for partition := range groupPartitions {
		var acknowledged []commitLog
		app.update(partition, func(p *partitionLog) { acknowledged = slices.Clone(p.commits) })

		history := app.history(a.anyPod(), partition)
		app.update(partition, func(p *partitionLog) {
			for _, kept := range history {
				if !p.known[kept.Offset] {
					a.t.Fatalf("the history of %s has %+v, which nobody has committed", app.selection(partition), kept)
				}
			}
		})
		for _, commit := range acknowledged {
			if err := checkKept(history, commit); err != nil {
				a.t.Fatalf("after %v, the history of %s %v", a.age(), app.selection(partition), err)
			}
		}
	}
}

// checkKept checks the promise of the history: every commit for ten minutes, one per minute for a day, and then one per
// hour.
func checkKept(history []group.Commit, commit commitLog) error {
	var resolution time.Duration
	switch age := time.Since(commit.sent); {
	case age >= 24*time.Hour:
		resolution = time.Hour
	case age >= 10*time.Minute:
		resolution = time.Minute
	}

	// If the consumer commits an offset again, the history may have only the first time.
	from := commit.sent.Truncate(time.Millisecond).Add(-resolution)
	after, _ := slices.BinarySearchFunc(history, commit.acknowledged, func(kept group.Commit, at time.Time) int {
		return kept.At.Compare(at.Add(time.Nanosecond))
	})
	for _, kept := range slices.Backward(history[:after]) {
		isRecent := !kept.At.Before(from)
		if kept.Offset == commit.offset || isRecent && resolution > 0 {
			return nil
		}
		if !isRecent {
			break
		}
	}

	nearby := ""
	for _, kept := range history[max(after-3, 0):min(after+3, len(history))] {
		nearby += fmt.Sprintf("\n%d at %v", kept.Offset, kept.At)
	}
	return fmt.Errorf("lacks offset %d, committed at %v, or another commit up to %v earlier; around that time it has%s",
		commit.offset, commit.sent, resolution, nearby)
}

// checkFinalOffsets stops the producer. Every sidecar and Kafka itself must then have the end offsets.
func (a *application) checkFinalOffsets() {
	a.stopProducer()
	a.awaitCommits(0)
	a.expectOffsets(a.ends())
	a.awaitOffsetsInKafka(a.ends())
}
