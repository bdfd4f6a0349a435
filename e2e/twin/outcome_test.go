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

// outcome is how a story went for one side.
type outcome struct {
	episodes      []episode
	delays        stalls // how long each record waited to be read, unless its member was slow
	healthyDelays stalls // likewise, unless its member was slow or hung
	standstills   stalls // the times in which no pod read a new record
	shared        int    // the most consecutive records of a partition that two pods both read at once
	readInPause   int
	skipped       int // records that are missing in the output
	notRewound    int // records that are missing in the output after a rewind
	repeated      int // further copies of records in the output, which no rewind explains
	fatal         []string
	restarted     []string
	forgotten     []string
	stuck         error
}

func (o outcome) String() string {
	return fmt.Sprintf("delay %.1f s (%.1f s if healthy), standstill %.1f s, %d shared, %d skipped, %d repeated, %d fatal",
		o.delays.longest().Seconds(), o.healthyDelays.longest().Seconds(), o.standstills.longest().Seconds(),
		o.shared, o.skipped+o.notRewound, o.repeated, len(o.fatal))
}

type stall struct {
	span
	episodes []int
}

func (s stall) length() time.Duration { return s.to.Sub(s.from) }

type stalls []stall

// longest returns the length of the longest stall that is part of one of the episodes, by default of any.
func (all stalls) longest(episodes ...int) (longest time.Duration) {
	isWanted := func(episode int) bool { return len(episodes) == 0 || slices.Contains(episodes, episode) }
	for _, s := range all {
		if slices.ContainsFunc(s.episodes, isWanted) {
			longest = max(longest, s.length())
		}
	}
	return longest
}

// output has the times of each record's copies in the output topic, by partition and offset.
type output map[int]map[int64][]time.Time

func (s *side) outcome() (o outcome) {
	copies := s.readOutput()
	s.note(func(j *journal) { o = j.outcome(copies) })
	if s.isAged() {
		o.skipped += quietRecords - len(copies[quietPartition])
	}
	o.forgotten = s.forgotten
	o.stuck = s.stuck
	return o
}

func (j *journal) outcome(copies output) outcome {
	o := outcome{episodes: slices.Clone(j.episodes), fatal: j.fatal, restarted: j.restarted}
	for partition := range partitions {
		o.countCopies(copies[partition], j.rewinds)
	}

	slices.SortStableFunc(j.reads, func(a, b read) int { return a.at.Compare(b.at) })
	first, sharedRun := map[rig.Position]read{}, map[rig.Position]int{}
	var previous time.Time
	for _, r := range j.reads {
		if j.breaksPause(r) {
			o.readInPause++
		}
		earlier, repeats := first[r.Position]
		if !repeats {
			o.addStalls(j, r, previous)
			first[r.Position] = r
			previous = r.at
		} else if earlier.by != r.by && r.at.Sub(r.written) < 2*time.Second {
			sharedRun[r.Position] = sharedRun[rig.Position{Partition: r.Partition, Offset: r.Offset - 1}] + 1
			o.shared = max(o.shared, sharedRun[r.Position])
		}
	}
	return o
}

// addStalls adds the stalls that end with the first read of a record. previous is the time of the last such read.
func (o *outcome) addStalls(j *journal, r read, previous time.Time) {
	stallSince := func(from time.Time) stall {
		wait := j.afterPauses(span{from, r.at}, r.Partition)
		return stall{wait, j.episodesOf(wait)}
	}
	if !previous.IsZero() {
		o.standstills = append(o.standstills, stallSince(previous))
	}

	delay := stallSince(r.written)
	unread := span{j.lastReadBefore(r.written, r.Partition), r.at}
	if slow, _ := j.hindered(unread, "slow"); slices.Contains(slow, r.Partition) {
		return
	}
	o.delays = append(o.delays, delay)
	if hung, _ := j.hindered(unread, "hang", "freeze"); !slices.Contains(hung, r.Partition) {
		o.healthyDelays = append(o.healthyDelays, delay)
	}
}

// lastReadBefore requires that the reads are sorted by time.
func (j *journal) lastReadBefore(t time.Time, partition int) time.Time {
	end, _ := slices.BinarySearchFunc(j.reads, t, func(r read, t time.Time) int { return r.at.Compare(t) })
	for _, r := range slices.Backward(j.reads[:end]) {
		if r.Partition == partition {
			return r.at
		}
	}
	return t
}

func (j *journal) breaksPause(r read) bool {
	return slices.ContainsFunc(j.pauses, func(p pause) bool {
		return p.silence != nil && p.silence.contains(r.at) && slices.Contains(p.partitions, r.Partition)
	})
}

// countCopies checks the output of one partition.
func (o *outcome) countCopies(copies map[int64][]time.Time, rewinds []rewind) {
	offsets := slices.Sorted(maps.Keys(copies))
	for i, offset := range offsets {
		if i > 0 {
			o.skipped += int(offset - offsets[i-1] - 1)
		}

		expected := 1
		for _, r := range rewinds {
			if offset < r.offset {
				continue
			}
			if !slices.ContainsFunc(copies[offset], r.at.Before) {
				o.notRewound++
			} else if slices.ContainsFunc(copies[offset], r.at.After) {
				expected++
			}
		}
		o.repeated += max(0, len(copies[offset])-expected)
	}
}

// readOutput reads the output topic. It waits for the newest records.
func (s *side) readOutput() output {
	client := rig.NewClient(s.t, s.broker, kgo.ConsumeTopics(s.name), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	copies, complete, end := output{}, map[int]bool{}, s.source.end()
	s.await(func() error {
		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		for r := range client.PollFetches(ctx).RecordsAll() {
			var p rig.Position
			if _, err := fmt.Sscan(string(r.Value), &p.Partition, &p.Offset); err != nil {
				return err
			}
			if copies[p.Partition] == nil {
				copies[p.Partition] = map[int64][]time.Time{}
			}
			copies[p.Partition][p.Offset] = append(copies[p.Partition][p.Offset], r.Timestamp)
			if p.Offset >= end {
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
