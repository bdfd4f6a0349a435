package groups

import (
	"context"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// dropCommitted takes out of the file what the consumers have committed between the saving and a live seek that has
// succeeded. A backfill would process those records a second time. What an earlier run has saved stays.
func (s *savedSkips) dropCommitted(ctx context.Context, seek *liveSeek) {
	if s == nil {
		return
	}
	committed, err := s.committedDuring(ctx, seek)
	dropped := s.added.Intersect(committed).Without(s.earlier)
	if err == nil && len(dropped) == 0 {
		return
	}

	var file rangefile.File
	if err == nil {
		file, err = rangefile.Remove(s.options.save, dropped)
	}
	if err != nil {
		s.invocation.Warnf("--save: the file may include records that the group has processed during the seek: %v\n", err)
		return
	}

	s.file = file
	s.added = s.added.Subtract(dropped)
	s.isNarrowed = true
	s.result.Saved = s.added.ForOutput()
	phrase.Fprintf(s.invocation.Stdout, "The group has committed %s during the seek, which %s no longer has.\n",
		phrase.Quantity(int(dropped.Count()), "record"), s.options.save)
}

// committedDuring returns the offsets that the consumers have committed since a seek was planned, where it has succeeded.
func (s *savedSkips) committedDuring(ctx context.Context, seek *liveSeek) (committed rangefile.Ranges, err error) {
	plannedIn := func(p *partitionSeek) int64 { return offsets.In(seek.planned.Committed, p.Topic, p.Partition) }
	moved := slices.DeleteFunc(slices.Clone(seek.partitions), func(p *partitionSeek) bool {
		return p.outcome != seekSucceeded || p.From <= plannedIn(p)
	})
	if len(moved) == 0 {
		return nil, nil
	}

	r, err := s.client.Report(ctx, seek.group)
	if err != nil {
		return nil, err
	}
	others := slices.DeleteFunc(r.Events, func(e group.Event) bool { return e.ID == seek.planned.Command.ID })
	earlierSeeks := seeksByPartition(seek.planned.State)
	for _, p := range moved {
		events := eventsAfter(others, earlierSeeks[p.id()])
		committed = append(committed, committedSince(s.logs[p.id()], plannedIn(p), p.From, events))
	}
	return committed, nil
}

// eventsAfter leaves out the events up to a seek that had already written its offset. None of those can move the group again.
func eventsAfter(events []group.Event, seek group.Seek) []group.Event {
	if seek.Command == "" || seek.Phase == group.Withheld {
		return events
	}
	return events[1+slices.IndexFunc(events, func(e group.Event) bool { return e.ID == seek.Command }):]
}

// committedSince returns the offsets of a log that its consumer has processed, if the group's offset has gone from planned
// to replaced. The range is empty if the offset may have jumped instead: by auto.offset.reset, or by one of the events.
func committedSince(log rangefile.Range, planned, replaced int64, events []group.Event) rangefile.Range {
	isJump := func(topic string, partition int32, to int64) bool {
		return topic == log.Topic && partition == log.Partition && planned < to && to <= replaced
	}
	hasJumped := slices.ContainsFunc(events, func(e group.Event) bool {
		return slices.ContainsFunc(e.Moves, func(m group.Move) bool { return isJump(m.Topic, m.Partition, m.To) }) ||
			slices.ContainsFunc(e.Targets, func(t group.Target) bool { return isJump(t.Topic, t.Partition, t.Offset) })
	})
	if hasJumped || planned < log.Start {
		return rangefile.Range{}
	}

	log.Start = planned
	log.Stop = replaced
	return log
}
