//go:build e2e

package twin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/e2e/rig"
	"github.com/twmb/franz-go/pkg/kgo"
)

// margin is how much longer than on Kafka alone a story may stall.
const margin = 10 * time.Second

// acceptedDifferences are the stories that may stall longer. docs/guarantees.md shows the same list.
var acceptedDifferences = []struct {
	name    string
	margin  time.Duration
	applies func(story) bool
}{
	{"The first sidecar starts", 20 * time.Second, story.startsFirstSidecar},
	{"A majority of the voters is lost", 25 * time.Second, func(s story) bool { return s.has("lose") }},
	{"A KIP-848 member hangs or dies while the group migrates", 25 * time.Second, func(s story) bool {
		return s.kind == "kip848" && s.has("hang", "lose", "crash") && s.hasDirectPods()
	}},
	{"A static member stops while the group migrates", 55 * time.Second, func(s story) bool {
		return s.kind == "static" && s.has("stop", "lose") && s.hasDirectPods()
	}},
	{"All pods are lost, and one returns with its disk", 55 * time.Second, func(s story) bool {
		return s.endsAllPods("lose") && s.has("return")
	}},
}

func (s story) margin() time.Duration {
	longest := margin
	for _, d := range acceptedDifferences {
		if d.applies(s) {
			longest = max(longest, d.margin)
		}
	}
	return longest
}

// outcome is how a story went for one side.
type outcome struct {
	delay      time.Duration // the longest that a record waited to be read
	standstill time.Duration // the longest in which no pod read a new record
	shared     int           // the most consecutive records of a partition that two pods both read at once
	skipped    int           // records that are missing in the output
	repeated   int           // further copies of records in the output
	fatal      []string
	stuck      error
}

func (o outcome) String() string {
	return fmt.Sprintf("delay %.1f s, standstill %.1f s, %d shared, %d skipped, %d repeated, %d fatal",
		o.delay.Seconds(), o.standstill.Seconds(), o.shared, o.skipped, o.repeated, len(o.fatal))
}

// compare returns the ways in which the side with sidecars was worse off.
func (s story) compare(kafka, sidecars outcome) (problems []string) {
	failIf := func(failed bool, format string, args ...any) {
		if failed {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	const heartbeat = 5 // seconds, or records; for that long, a member may not know that it has lost a partition
	failIf(sidecars.stuck != nil, "it does not settle: %v", sidecars.stuck)
	failIf(sidecars.skipped > 0, "it skips %d records", sidecars.skipped)
	failIf(sidecars.repeated > 0 && s.kind == "transactional", "its transactions repeat %d records", sidecars.repeated)
	failIf(sidecars.shared > kafka.shared+heartbeat, "a partition has two readers for %d s", sidecars.shared)
	failIf(len(sidecars.fatal) > 0 && len(kafka.fatal) == 0, "it has fatal errors: %v", sidecars.fatal)
	failIf(sidecars.delay > kafka.delay+s.margin(), "a record waits %v longer", sidecars.delay-kafka.delay)
	failIf(sidecars.standstill > kafka.standstill+s.margin(), "all pods stop %v longer", sidecars.standstill-kafka.standstill)
	return problems
}

func (s *side) outcome() (o outcome) {
	for _, copies := range s.readOutput() {
		offsets := slices.Sorted(maps.Keys(copies))
		for i, offset := range offsets {
			if o.repeated += copies[offset] - 1; i > 0 {
				o.skipped += int(offset - offsets[i-1] - 1)
			}
		}
	}
	reads := s.allReads()
	slices.SortStableFunc(reads, func(a, b read) int { return a.at.Compare(b.at) })
	first, sharedRun, last := map[rig.Position]read{}, map[rig.Position]int{}, time.Time{}
	for _, r := range reads {
		earlier, repeats := first[r.Position]
		if !repeats {
			if o.delay = max(o.delay, s.source.delayOf(r)); !last.IsZero() {
				o.standstill = max(o.standstill, r.at.Sub(last))
			}
			first[r.Position], last = r, r.at
		} else if earlier.by != r.by && s.source.delayOf(r) < 2*time.Second {
			sharedRun[r.Position] = sharedRun[rig.Position{Partition: r.Partition, Offset: r.Offset - 1}] + 1
			o.shared = max(o.shared, sharedRun[r.Position])
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	o.fatal, o.stuck = s.fatal, s.stuck
	return o
}

// readOutput counts the copies of each record in the output, by partition and offset. It waits for the newest ones.
func (s *side) readOutput() map[int]map[int64]int {
	client := rig.NewClient(s.t, s.broker, kgo.ConsumeTopics(s.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	copies, complete, end := map[int]map[int64]int{}, map[int]bool{}, s.source.end()
	s.await(func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		for r := range client.PollFetches(ctx).RecordsAll() {
			var p rig.Position
			if _, err := fmt.Sscan(string(r.Value), &p.Partition, &p.Offset); err != nil {
				return err
			}
			if copies[p.Partition] == nil {
				copies[p.Partition] = map[int64]int{}
			}
			if copies[p.Partition][p.Offset]++; p.Offset >= end {
				complete[p.Partition] = true
			}
		}
		if len(complete) < partitions {
			return fmt.Errorf("the output has the newest records of only %d partitions", len(complete))
		}
		return nil
	})
	return copies
}
