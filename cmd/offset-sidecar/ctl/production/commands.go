package production

import (
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/suggest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// ChangeFlags returns the flags that execute a change of the group's offsets. For a claimed group they have no address, because
// only its sidecars accept that.
func (s *State) ChangeFlags() []string {
	switch {
	case len(s.Claims) > 0:
		return []string{"--live", "--execute"}
	case s.needsLiveSeek():
		return slices.Concat(s.address, []string{"--live", "--execute"})
	}
	return slices.Concat(s.address, []string{"--execute"})
}

// seekTo returns the end of a sentence, and the commands that move the group back to the starts of spans.
func (s *State) seekTo(spans rangefile.Ranges) string {
	how := "move the group back"
	switch {
	case len(s.Claims) > 0:
		how += ", at one of its sidecars"
	case len(s.Consumers) > 0 && !s.IsCoordinated:
		how = "stop the consumers, and " + how
	}
	return how + ":\n" + suggest.SeekCommands(s.Group, spans, s.ChangeFlags()...)
}

// topicArgs returns partitions as values of --topic.
func topicArgs(partitions []group.Partition) (values []string) {
	for _, p := range partitions {
		values = append(values, fmt.Sprintf("%s:%d", p.Topic, p.Index))
	}
	return values
}

func (s *State) seekToEarliest(topics []string) string {
	var flags []string
	for _, topic := range topics {
		flags = append(flags, "--topic", topic)
	}
	flags = slices.Concat(flags, []string{"--to", "earliest"}, s.ChangeFlags())
	return suggest.GroupsCommand("seek", []string{s.Group}, flags...).String()
}

// DescribeRepair returns what restores the order after production has run beside the copies, or "" if it has read nothing.
// That includes a partition that is still at its start but is being read, because a consumer commits after it processes.
func (s *State) DescribeRepair(spans rangefile.Ranges) string {
	affected := slices.DeleteFunc(slices.Clone(spans), func(r rangefile.Range) bool {
		offset, hasOffset := s.Offsets[partitionOf(r)]
		ignoresPauses := len(s.Consumers) > 0 && !s.IsCoordinated
		isBeingRead := ignoresPauses || (s.HasMembers() && !s.Pauses.Has(partitionOf(r)))
		return !hasOffset || offset < r.Start || (offset == r.Start && !isBeingRead)
	})
	if len(affected) == 0 {
		return ""
	}
	return "A copy may have processed an old record after production has processed a newer one. " +
		"To process those partitions again in order, " + s.seekTo(affected)
}

// PrintNextStep prints how to let the group continue after a backfill of the selected partitions, or of all.
func (s *State) PrintNextStep(c *subcommand.Invocation, spans rangefile.Ranges, selected []group.Target) {
	start := fmt.Sprintf("Now start the consumers of group %s again", phrase.Group(s.Group))
	pauses := s.Pauses.WithoutAwaiting()
	isPaused := func(r rangefile.Range) bool { return pauses.Has(partitionOf(r)) }
	if len(pauses) == 0 || (len(spans) > 0 && !slices.ContainsFunc(spans, isPaused)) {
		if !s.HasMembers() {
			fmt.Fprintf(c.Stdout, "%s.\n", start)
		}
		return
	}

	var args []string
	for _, target := range selected {
		if target.Partition == group.AllPartitions {
			args = append(args, "--topic", target.Topic)
		} else {
			args = append(args, "--topic", fmt.Sprintf("%s:%d", target.Topic, target.Partition))
		}
	}
	if s.IsCoordinated {
		args = append(args, s.address...)
	}
	resume := c.AddNext("resume", suggest.GroupsCommand("resume", []string{s.Group}, append(args, "--execute")...))
	if s.HasMembers() {
		fmt.Fprintf(c.Stdout, "The group is still paused. Now resume it at one of its sidecars:\n  %s\n", resume)
	} else {
		fmt.Fprintf(c.Stdout, "%s. It is still paused, so then resume it at one of its sidecars:\n  %s\n", start, resume)
	}
}
