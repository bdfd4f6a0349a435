package group

import "slices"

// In a partition without an offset, only the consumer knows its position, and a rebalance can discard that. With
// auto.offset.reset=latest, it would continue at the new end of the log. So before the sidecars cause a rebalance, each
// such partition gets a start: an offset from which its consumer skips nothing.
//
// The plan of a command asks for the starts ([Command.FindsStarts]), and the command then brings them ([Command.Starts]).
// So it stores what its plan has shown, and its sender's ACLs are checked as for any other offset.

// MaxRepeatedRecords is how far a log may have grown since a consumer began at its end. Beyond that, the consumer is
// probably one that never commits there, and would repeat all those records.
const MaxRepeatedRecords = 1000

// WhyNoStart is the reason for which a partition gets no start.
type WhyNoStart string

// The reasons, as the end of a sentence. They are part of the response to a command.
const (
	LogIsUnknown       WhyNoStart = "Kafka has not reported the log's offsets"
	BeginningIsUnknown WhyNoStart = "the sidecars have not seen where the consumer began"
	HasNotCommitted    WhyNoStart = "the group has never committed a record"
	IsFarBehind        WhyNoStart = "over 1,000 records have arrived without a commit"
)

// StartIn returns the start of a partition, given the offsets of its log, or why it has none.
func (all *Beginnings) StartIn(p Partition, log OffsetRange) (int64, WhyNoStart) {
	beginning := all.in(p)
	start, end := max(beginning.Offset, log[0]), log[1]

	switch {
	case end == log[0]:
		return end, ""
	case !beginning.IsKnown() || start > end:
		return noOffset, BeginningIsUnknown
	case !all.HasCommitted:
		return noOffset, HasNotCommitted
	case !beginning.FromStart && end-start > MaxRepeatedRecords:
		return noOffset, IsFarBehind
	}
	return start, ""
}

// StartPlan is what a command can do about the partitions that members consume without an offset.
type StartPlan struct {
	Found   []Target       `json:"found,omitempty"`   // the offsets that the command should store
	Missing []MissingStart `json:"missing,omitempty"` // the partitions that get none
	// Hidden counts the partitions that are in neither list, because the client may not describe their topics.
	Hidden int `json:"hidden,omitempty"`
}

// MissingStart is a partition that has no offset, and gets none before a rebalance.
type MissingStart struct {
	Topic     string     `json:"topic"`     // the topic's name
	Partition int32      `json:"partition"` // the partition's number
	End       int64      `json:"end"`       // the end of its log; -1 if that is unknown
	Why       WhyNoStart `json:"reason"`    // why it gets no offset
	// FromStart is set if its consumer has asked for the start of the log, so that a rebalance makes it skip nothing.
	FromStart bool `json:"from_start,omitempty"`
}

// PlanStarts returns the plan for some partitions. logs lacks those whose leader has not responded.
func (all *Beginnings) PlanStarts(partitions []Partition, logs map[Partition]OffsetRange) *StartPlan {
	plan := &StartPlan{}
	for _, p := range partitions {
		start, end, why := int64(noOffset), int64(noOffset), LogIsUnknown
		if log, isKnown := logs[p]; isKnown {
			start, why = all.StartIn(p, log)
			end = log[1]
		}

		if why == "" {
			plan.Found = append(plan.Found, Target{Topic: p.Topic, Partition: p.Index, Offset: start})
		} else {
			plan.Missing = append(plan.Missing, MissingStart{p.Topic, p.Index, end, why, all.in(p).FromStart})
		}
	}
	return plan
}

// NeedingStarts returns the partitions that should get a start before a command is executed. It leaves out those that are
// paused already, and those that the command moves.
func (s *State) NeedingStarts(id string, cmd *Command) []Partition {
	if hasConsumers, _ := s.Subscribes(id, ""); !hasConsumers {
		return nil
	}
	c := s.controlOf(id)
	if cmd.Action == ThrottleAction && (!c.Tightens(cmd.Rate) || c.whyCannotRevoke(cmd) != "") {
		return nil
	}

	isMoved := map[Partition]bool{}
	if cmd.Action == SeekAction {
		isMoved = partitionSet(cmd.Targets)
	}
	return slices.DeleteFunc(c.consumedWithoutOffset(s), func(p Partition) bool { return isMoved[p] || c.withholds(p) })
}

// controlOf returns the control of an existing group, or an empty one that is not installed.
func (s *State) controlOf(id string) *control {
	if c := s.controls[id]; c != nil {
		return c
	}
	return &control{group: s.groups[id]}
}

func (c *control) consumedWithoutOffset(s *State) []Partition {
	return c.withoutOffset(s, Pauses{{Partition: AllPartitions}}, c.consumedTopics(s))
}

// lacksStart reports whether a consumed partition would have no offset even after a command has stored its starts.
func (c *control) lacksStart(s *State, cmd *Command) bool {
	hasStart := partitionSet(cmd.Starts)
	return slices.ContainsFunc(c.consumedWithoutOffset(s), func(p Partition) bool { return !hasStart[p] })
}

func partitionSet(targets []Target) map[Partition]bool {
	partitions := make(map[Partition]bool, len(targets))
	for _, t := range targets {
		partitions[t.partition()] = true
	}
	return partitions
}

// storeStarts gives each partition its start, unless it has an offset by now. Without a subscriber there is no position
// to lose, and the offset would look like the commit of an assign() consumer (hasOutsideCommit).
func (c *control) storeStarts(e Editor, starts []Target, topics Topics) {
	id := c.group.id
	for _, start := range starts {
		hasConsumers, isSubscribed := e.s.Subscribes(id, start.Topic)
		if hasConsumers && isSubscribed && !c.isChangelog(start.Topic) {
			e.StartAt(id, start.partition(), start.Offset, topics)
		}
	}
}
