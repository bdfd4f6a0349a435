package timeline

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
)

// UndoOptions says what to undo.
type UndoOptions struct {
	// Time is the time whose offsets are wanted.
	Time time.Time
	// IgnoreGaps restores the sidecars' last entry before a gap, which can skip records.
	IgnoreGaps bool
}

// Plan is a group's offsets at some time. Where the sidecars' history covers the time, Kafka's may only lower an
// offset. Elsewhere, Kafka's decides.
type Plan struct {
	Histories
	Time    time.Time
	Offsets map[group.Partition]PastOffset
	// LastDeletion is when any of the group's offsets was last deleted, according to either history.
	LastDeletion time.Time
}

// PastOffset is what is known about one partition at the plan's time. Its Commit is the last one up to then. If it
// IsMissing, that is the earliest one afterward, if any.
type PastOffset struct {
	group.Commit
	Reason Reason
}

// Reason says where a PastOffset comes from, or why it cannot be restored.
type Reason int

// The reasons.
const (
	Unrecorded     Reason = iota // no history has an entry up to that time
	Compacted                    // likewise, but Kafka may have removed one
	InGap                        // the sidecars have an entry, but the group may have been reset in Kafka after it
	BeforeGap                    // likewise, but [UndoOptions.IgnoreGaps] accepts that entry
	InSidecars                   // the sidecars' history has the offset or its deletion
	InKafka                      // Kafka's has
	InDeletedTopic               // Kafka's has, but the topic may have been recreated since
)

// IsMissing reports whether no history has an entry up to the time.
func (o PastOffset) IsMissing() bool { return o.Reason == Unrecorded || o.Reason == Compacted }

// IsKnown reports whether the Commit is the partition's offset at the time, or its deletion.
func (o PastOffset) IsKnown() bool {
	return o.Reason == InSidecars || o.Reason == InKafka || o.Reason == BeforeGap
}

// IsRestorable reports whether an undo writes the offset.
func (o PastOffset) IsRestorable() bool { return o.IsKnown() && o.Offset >= 0 }

// PlanUndo returns the offsets to restore. It restores none that could skip records.
func PlanUndo(h Histories, options UndoOptions) *Plan {
	p := offsetsAt(h, options.Time)
	p.markDoubts()

	if options.IgnoreGaps {
		for _, partition := range p.Partitions(InGap) {
			p.Offsets[partition] = PastOffset{Commit: p.Offsets[partition].Commit, Reason: BeforeGap}
		}
	}
	return p
}

// offsetsAt returns what the histories show for a time.
func offsetsAt(h Histories, then time.Time) *Plan {
	p := &Plan{Histories: h, Time: then, Offsets: map[group.Partition]PastOffset{}}

	// A partition that the histories lack must be reported, not overlooked.
	if h.Sidecars != nil {
		for partition := range h.Current {
			p.Offsets[partition] = PastOffset{Reason: Unrecorded}
		}
		p.readSidecars()
	}
	if h.Kafka != nil {
		p.readKafka()
	}
	return p
}

// readSidecars sets the plan's offsets from the sidecars' history.
func (p *Plan) readSidecars() {
	entries := map[group.Partition][]group.Commit{}
	isEarly := p.earlyEntries()
	for _, c := range p.Sidecars.Commits {
		if isEarly[entry{position{c.TopicPartition(), c.Offset}, c.At.UnixMilli()}] {
			continue
		}
		entries[c.TopicPartition()] = append(entries[c.TopicPartition()], c)
		if c.Offset < 0 && c.At.After(p.LastDeletion) {
			p.LastDeletion = c.At
		}
	}

	for partition, newestFirst := range entries {
		inForce := slices.IndexFunc(newestFirst, func(c group.Commit) bool { return !c.At.After(p.Time) })
		if inForce < 0 {
			earliest := newestFirst[len(newestFirst)-1]
			p.Offsets[partition] = PastOffset{Commit: earliest, Reason: Unrecorded}
			continue
		}

		past := PastOffset{Commit: newestFirst[inForce], Reason: InSidecars}
		later := newestFirst[:inForce]
		slices.Reverse(later)

		// At the very time of an entry, the offset is certain, whatever followed.
		if p.mayHaveGaps() && !p.isTimeOf(past.Commit) && p.hasGapAfter(past.Commit, later) {
			past.Reason = InGap
		}
		p.Offsets[partition] = past
	}
}

// entry identifies a commit in a history.
type entry struct {
	position
	unixMillis int64
}

// earlyEntries returns the entries that are not true at the plan's time. The history dates the offset that a seek has
// replaced just before the command, for that command's undo. But the members may have reached it only while it waited.
func (p *Plan) earlyEntries() map[entry]bool {
	early := map[entry]bool{}
	for _, e := range p.Sidecars.Events {
		for _, m := range e.Moves {
			if isWaiting := !p.Time.Before(e.At) && p.Time.UnixMilli() < m.Written; isWaiting {
				replaced := position{group.Partition{Topic: m.Topic, Index: m.Partition}, m.From}
				early[entry{replaced, lag.BeforeSeek(&e).UnixMilli()}] = true
			}
		}
	}
	return early
}

// markDoubts keeps the plan from restoring the offsets that a history has, but that may not be the right ones.
func (p *Plan) markDoubts() {
	mayMissResets := p.KafkaFailed && p.Sidecars.Upstream

	for partition, past := range p.Offsets {
		// Kafka deletes a group's offsets along with their topic. With a topic id, the caller knows better.
		mayBeRecreated := past.Reason == InKafka && past.TopicID == nil && p.Kafka.Deleted[partition.Topic]

		switch {
		case past.Offset <= 0:
			// That skips nothing in any log.
		case mayBeRecreated:
			past.Reason = InDeletedTopic
		case past.Reason == InSidecars && mayMissResets && !p.isTimeOf(past.Commit):
			past.Reason = InGap
		}
		p.Offsets[partition] = past
	}
}

// IsComplete reports whether the sidecars' history is enough for every partition.
func (p *Plan) IsComplete() bool {
	coversAll := len(p.Offsets) > 0 && len(p.Partitions(InSidecars)) == len(p.Offsets)
	return coversAll && !p.Sidecars.Upstream
}

// Partitions returns the partitions that have one of the reasons, in order.
func (p *Plan) Partitions(reasons ...Reason) (partitions []group.Partition) {
	for partition, past := range p.Offsets {
		if slices.Contains(reasons, past.Reason) {
			partitions = append(partitions, partition)
		}
	}
	slices.SortFunc(partitions, group.Partition.Compare)
	return partitions
}

// Ages returns how much older than the time the plan's newest and oldest offsets are.
func (p *Plan) Ages() (newest, oldest time.Duration) {
	var all []time.Duration
	for _, past := range p.Offsets {
		if past.IsRestorable() {
			all = append(all, max(0, p.Time.Sub(past.At)))
		}
	}
	if len(all) == 0 {
		return 0, 0
	}
	return slices.Min(all), slices.Max(all)
}
