package production

import (
	"fmt"
	"slices"
	"strings"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// CommandLine returns a command with these arguments, for a shell.
func CommandLine(args ...string) string {
	words := []string{"offset-sidecar"}
	for _, arg := range args {
		words = append(words, phrase.ShellQuote(arg))
	}
	return strings.Join(words, " ")
}

// AdvanceArgs returns the arguments of the command that moves a group across spans, without its flags.
func AdvanceArgs(id string, spans rangefile.Ranges) []string {
	args := []string{"groups", "advance", id}
	for _, r := range spans {
		args = append(args, r.Argument())
	}
	return args
}

// ChangeFlags returns the flags that execute a change of the group's offsets. For a claimed group they have no address, because
// only its sidecars accept that.
func (s *State) ChangeFlags() []string {
	switch {
	case len(s.Claims) > 0:
		return []string{"--live", "--execute"}
	case s.IsCoordinated && len(s.Consumers) > 0:
		return slices.Concat(s.address, []string{"--live", "--execute"})
	}
	return slices.Concat(s.address, []string{"--execute"})
}

// SeekCommands returns the commands that move a group to the starts of spans, on indented lines.
func SeekCommands(id string, spans rangefile.Ranges, flags ...string) string {
	var commands []string
	for _, r := range spans {
		args := []string{"groups", "seek", id, "--topic", fmt.Sprintf("%s:%d", r.Topic, r.Partition), "--to", fmt.Sprint(r.Start)}
		commands = append(commands, "  "+CommandLine(append(args, flags...)...))
	}
	return strings.Join(commands, " &&\n")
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
	return how + ":\n" + SeekCommands(s.Group, spans, s.ChangeFlags()...)
}

// topicArgs returns partitions as values of --topic.
func topicArgs(partitions []group.Partition) (values []string) {
	for _, p := range partitions {
		values = append(values, fmt.Sprintf("%s:%d", p.Topic, p.Index))
	}
	return values
}

func (s *State) seekToEarliest(topics []string) string {
	args := []string{"groups", "seek", s.Group}
	for _, topic := range topics {
		args = append(args, "--topic", topic)
	}
	return CommandLine(slices.Concat(args, []string{"--to", "earliest"}, s.ChangeFlags())...)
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

// DescribeNextStep returns how to let the group continue after a backfill of the selected partitions, or of all.
func (s *State) DescribeNextStep(spans rangefile.Ranges, selected []group.Target) string {
	start := fmt.Sprintf("Now start the consumers of group %s again", phrase.Group(s.Group))
	pauses := s.Pauses.WithoutHolds()
	isPaused := func(r rangefile.Range) bool { return pauses.Has(partitionOf(r)) }
	if len(pauses) == 0 || (len(spans) > 0 && !slices.ContainsFunc(spans, isPaused)) {
		if s.HasMembers() {
			return ""
		}
		return start + ".\n"
	}

	args := []string{"groups", "resume", s.Group}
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
	resume := CommandLine(append(args, "--execute")...)
	if s.HasMembers() {
		return "The group is still paused. Now resume it at one of its sidecars:\n  " + resume + "\n"
	}
	return start + ". It is still paused, so then resume it at one of its sidecars:\n  " + resume + "\n"
}
