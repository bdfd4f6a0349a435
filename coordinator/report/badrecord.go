package report

import (
	"slices"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/health"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
)

// The steps past a bad record are: find it, pause its partition, save and skip it, and resume. The operator has to fill in what
// is not known, so that no command skips a good record if it is pasted.

var (
	recordTopic     = phrase.NewPlaceholder("TOPIC", "the bad record's topic")
	recordPartition = phrase.NewPlaceholder("PARTITION", "the bad record's partition")
	offsetAfter     = phrase.NewPlaceholder("OFFSET", "the bad record's offset plus 1")
	skippedFile     = phrase.NewPlaceholder("FILE", "a file for the skipped offsets, such as /tmp/bad.json")
)

// adviseOnBadRecord adds the steps for offsets at which a record may block the group, safest first.
func (r *Report) adviseOnBadRecord(suspects []*group.OffsetDescription, add adviceFunc) {
	add("find the record, with the consumer's log").with(r.peekCommand(suspects))
	if !r.canPausePartition() && !r.Activity.IsCrashing() {
		add("if its consumer hangs, restart it")
	}
	r.adviseOnGettingPast("", suspects, add)
}

// adviseOnGettingPast adds the steps that follow once a bad record has been found. condition starts the pause.
func (r *Report) adviseOnGettingPast(condition string, suspects []*group.OffsetDescription, add adviceFunc) {
	if r.canPausePartition() {
		pause := r.inOneOf(suspects, "pause")

		// By itself, a pause removes only members that are known to have stalled. It would wait minutes for this one.
		if suspects[0].Status == health.StatusUncommitted.String() {
			pause = pause.With("--release-timeout", group.DefaultSeekDeadline.String())
		}
		add(condition + "pause its partition, which loses nothing; if its consumer hangs, restart it meanwhile").
			with(pause.With("--execute").ForGroups(r.Group))
	}

	r.adviseOnSkip(suspects, add)

	switch {
	case r.canPausePartition():
		add("once the record is skipped or the consumer is fixed, resume the partition").
			with(r.inOneOf(suspects, "resume").With("--execute").ForGroups(r.Group))
	case !r.followsLiveSeeks():
		add("start the consumers again")
	}
}

// adviseOnSkip adds the steps that skip a bad record.
func (r *Report) adviseOnSkip(suspects []*group.OffsetDescription, add adviceFunc) {
	seek, stop := r.inOneOf(suspects, "seek").WithPlaceholder("--to", offsetAfter), "stop the consumers and "
	if r.followsLiveSeeks() {
		seek, stop = seek.With("--live"), ""
	}
	add("if the consumer cannot be fixed soon, %spreview a skip to the offset after it", stop).with(seek.ForGroups(r.Group))

	apply := seek.WithPlaceholder("--save", skippedFile).With("--reason", "bad-record", "--execute")
	add("if the preview skips no good record, apply it, which also prints how to process the skipped records later").with(apply.ForGroups(r.Group))
}

// canPausePartition reports whether single partitions of the group can be paused.
func (r *Report) canPausePartition() bool {
	return r.followsLiveSeeks() && !quirks.FrameworkWithAssignor(r.Protocol).ChecksAssignment
}

// inOneOf returns the start of a 'groups' subcommand for the one of the suspects that has the bad record.
func (r *Report) inOneOf(suspects []*group.OffsetDescription, subcommand string) phrase.Command {
	command, topic := r.Address.Groups(subcommand), suspects[0].Topic
	switch {
	case slices.ContainsFunc(suspects, func(o *group.OffsetDescription) bool { return o.Topic != topic }):
		return command.With("--topic", recordTopic.Name+":"+recordPartition.Name).Explaining(recordTopic, recordPartition)
	case len(suspects) > 1:
		return command.With("--topic", topic+":"+recordPartition.Name).Explaining(recordPartition)
	}
	return command.With(topicFlags(suspects)...)
}

// peekCommand returns the command that shows the records at some offsets. Only sidecars can choose the partitions.
func (r *Report) peekCommand(suspects []*group.OffsetDescription) phrase.Command {
	const maxNamed = 5

	command := r.Address.Peek()
	if r.Direct {
		command = command.With(topicFlags(suspects[:min(len(suspects), maxNamed)])...)
	}
	return command.ForGroups(r.Group)
}

// pausedSuspects returns the paused partitions whose next record may be bad: those that were paused by number or had
// stalled, unless a seek has moved them since.
func (r *Report) pausedSuspects() (suspects []*group.OffsetDescription) {
	stalledAt := map[group.Partition]lag.Stuck{}
	for _, s := range r.Stalls {
		stalledAt[group.Partition{Topic: s.Topic, Index: s.Partition}] = s
	}

	for i := range r.Offsets {
		o := &r.Offsets[i]
		rule := r.pauseOf(o)
		isCaughtUp := o.Lag != nil && *o.Lag == 0
		if rule == nil || rule.AwaitsOffset || isCaughtUp || r.wasSought(o, rule) {
			continue
		}
		stall, hasStalled := stalledAt[o.TopicPartition()]
		if rule.Partition != group.AllPartitions || hasStalled && stall.Offset == o.Offset {
			suspects = append(suspects, o)
		}
	}
	return suspects
}

// wasSought reports whether a seek has moved a partition during its pause.
func (r *Report) wasSought(o *group.OffsetDescription, pause *group.Pause) bool {
	return slices.ContainsFunc(r.Events, func(e group.Event) bool {
		return e.Action == group.SeekAction && !e.At.Before(pause.Since) && slices.ContainsFunc(e.Moves,
			func(m group.Move) bool { return m.Topic == o.Topic && m.Partition == o.Partition })
	})
}
