package main

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/twmb/franz-go/pkg/kadm"
)

// checkHistory compares 'groups history' with the commits that the application has made.
func (a *aging) checkHistory() {
	for partition := range agingPartitions {
		var acknowledged []commitLog
		a.app.update(partition, func(p *partitionLog) { acknowledged = slices.Clone(p.commits) })

		history := a.history(partition)
		a.app.update(partition, func(p *partitionLog) {
			for _, kept := range history {
				if !p.known[kept.Offset] {
					a.t.Fatalf("the history of partition %d has %+v, which nobody has committed", partition, kept)
				}
			}
		})
		for _, commit := range acknowledged {
			if err := checkKept(history, commit); err != nil {
				a.t.Fatalf("after %v, the history of partition %d %v", a.age(), partition, err)
			}
		}
	}
}

// history returns a partition's commits, oldest first.
func (a *aging) history(partition int) []group.Commit {
	out := a.anyPod().Output("groups", "history", agingGroup, "--topic", fmt.Sprintf("%s:%d", agingTopic, partition),
		"--source", "sidecars", "--output", "json")
	var history lag.CommitHistory
	if err := json.Unmarshal([]byte(out), &history); err != nil || history.More > 0 {
		a.t.Fatalf("want a complete history, got %d omitted commits and %v", history.More, err)
	}
	slices.Reverse(history.Commits)
	return history.Commits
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
func (a *aging) checkFinalOffsets() {
	a.app.stopProducer()
	a.app.awaitCommits(0)
	want := ""
	for partition, end := range a.app.ends() {
		want += fmt.Sprintf("%s,%s,%d,%d\n", agingGroup, agingTopic, partition, end)
	}

	for _, pod := range a.Pods {
		if got := pod.Output("groups", "export"); got != want {
			a.t.Errorf("the offsets in %s are\n%swant\n%s", pod.Name, got, want)
		}
	}

	kafka := kadm.NewClient(a.KafkaClient())
	wait.NoError(a.t, func() error {
		offsets, err := kafka.FetchOffsets(a.t.Context(), agingGroup)
		got := ""
		for _, o := range offsets.Sorted() {
			got += fmt.Sprintf("%s,%s,%d,%d\n", agingGroup, o.Topic, o.Partition, o.At)
		}
		if got != want {
			return fmt.Errorf("the offsets in Kafka are\n%swant\n%s(%v)", got, want, err)
		}
		return nil
	})
}
