package groups

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/backfill/preflight"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

var seeBackfillHelp = phrase.SeeHelp("backfill", "docs/guides/backfill.md")

// datedNote returns the note of a new range file. Its time distinguishes the file from an earlier one of that name.
func datedNote(origin string) string { return origin + "; file created " + phrase.TimeArg(time.Now()) }

// describeRanges returns the size of ranges: "120 records in 3 partitions".
func describeRanges(ranges rangefile.Ranges) string {
	partitions := map[group.Partition]bool{}
	for _, r := range ranges {
		if r.Count() > 0 {
			partitions[group.Partition{Topic: r.Topic, Index: r.Partition}] = true
		}
	}
	return phrase.Quantity(int(ranges.Count()), "record") + " in " + phrase.Quantity(len(partitions), "partition")
}

// printSaveHint mentions --save if a plan without it skips records.
func printSaveHint(c *subcommand.Invocation, changes []change) {
	if c.IsSet("save") || !slices.ContainsFunc(changes, func(c change) bool { return c.movesForward() }) {
		return
	}
	if skipsNamedRecord(c, len(changes)) && changes[0].Offset == changes[0].oldOffset+1 {
		return
	}

	how := "'groups seek --save FILE' keeps skipped offsets"
	if c.Command.Name == "seek" && !c.Bool("execute") {
		how = "Add --save FILE to keep their offsets"
	}
	phrase.Fprintf(c.Stdout, "This skips records. %s for a backfill: %s.\n", how, seeBackfillHelp)
}

// skipsNamedRecord reports whether a seek in so many partitions looks like one past a bad record: it has one partition,
// and an offset or a distance as its target. The last record that it skips is then the bad one.
func skipsNamedRecord(c *subcommand.Invocation, partitions int) bool {
	target, err := parseTarget(c.String("to"), time.Now())
	namesOffset := err == nil && (target.kind == toOffset || target.kind == byDistance)
	return c.Command.Name == "seek" && partitions == 1 && namesOffset
}

// warnOfBadRecord warns that a saved file ends with the record that the seek has got past. It reports whether the file
// has anything else to backfill.
func (s *savedSkips) warnOfBadRecord() (hasMore bool) {
	c := s.invocation
	if !skipsNamedRecord(c, len(s.logs)) || s.added.Count() == 0 {
		return true
	}

	last := s.added[0].Stop - 1
	name := phrase.Partition(s.added[0].Topic, s.added[0].Partition)
	if s.file.Ranges.Count() == 1 {
		phrase.Fprintf(c.Stdout, "That is only offset %d of %s. If that record is bad, there is nothing else to process.\n",
			last, name)
		return false
	}
	phrase.Fprintf(c.Stdout, "If offset %d of %s is a bad record, first leave it out: lower its range's \"stop\" "+
		"from %d to %d.\n", last, name, last+1, last)
	return true
}

// printBackfillCommand prints the command that processes the range file at path.
func (k *kafkaClient) printBackfillCommand(ctx context.Context, c *subcommand.Invocation, out io.Writer, path string) {
	phrase.Fprintf(out, "To plan their backfill, with the COMMAND that starts the application (%s):\n"+
		"  offset-sidecar backfill %s %s --workers 4 -- COMMAND\n",
		seeBackfillHelp, phrase.ShellQuote(path), k.upstreamFlags(ctx, c))
}

// stillness returns why the group reads nothing in the partitions of a seek, if it does not.
func (s *liveSeek) stillness() preflight.Stillness {
	canBeRead := func(p *partitionSeek) bool {
		pause := s.state.Control.Pauses.Of(p.id())
		return pause == nil || !pause.Until.IsZero()
	}
	switch {
	case !slices.ContainsFunc(s.partitions, canBeRead):
		return preflight.Paused
	case len(s.state.Members) == 0:
		return preflight.Stopped
	}
	return preflight.Unchecked
}

// needsPause reports whether a backfill by key would need a pause first. Without one, Kafka cannot show that a group with
// sidecars stands still.
func (s *savedSkips) needsPause(ctx context.Context, k *kafkaClient) bool {
	switch s.stillness {
	case preflight.Paused:
		return false
	case preflight.Stopped:
		connected, err := k.identify(ctx, commandGroup(s.invocation))
		return err == nil && connected.kind != plainBroker
	default: // the group is running
		return true
	}
}

// groupCommand returns a pause or resume of the partitions that the seek selects.
func (s *savedSkips) groupCommand(action group.Action) string {
	c := s.invocation
	selected, _ := parseSelection(c)
	return fmt.Sprintf("offset-sidecar groups %s %s%s%s --execute",
		action, phrase.ShellQuote(c.Args[0]), topicArgs(selected...), remote.RepeatAddress(c))
}

// printBackfillByKey prints the command that processes the saved file in order.
func (s *savedSkips) printBackfillByKey(ctx context.Context, k *kafkaClient) {
	out := s.invocation.Stdout
	fmt.Fprintln(out, "The group reads nothing now, so --by-key can keep each key in order. "+
		"It must read nothing until that has succeeded.")
	if s.needsPause(ctx, k) {
		phrase.Fprintf(out, "It has sidecars, so first pause it. That is refused for 30s after a seek without --live:\n  %s\n",
			s.groupCommand(group.PauseAction))
	}
	phrase.Fprintf(out, "To plan the backfill, with the COMMAND that starts the application (%s):\n  %s -- COMMAND\n"+
		"If order does not matter, leave out --by-key, and let the group run again at once.\n",
		seeBackfillHelp, s.commandByKey(ctx, k))
}

func (s *savedSkips) commandByKey(ctx context.Context, k *kafkaClient) string {
	return fmt.Sprintf("offset-sidecar backfill %s %s --by-key --workers 16",
		phrase.ShellQuote(s.invocation.String("save")), k.upstreamFlags(ctx, s.invocation))
}

// printStepsByKey prints all steps of a backfill by key, for a seek that is only planned.
func (s *savedSkips) printStepsByKey(ctx context.Context, k *kafkaClient) {
	c := s.invocation
	selected, _ := parseSelection(c)
	seek := "offset-sidecar groups seek " + phrase.ShellQuote(c.Args[0]) + cmp.Or(topicArgs(selected...), " --all-topics") +
		remote.RepeatFlags(c, "to", "save") + remote.ExecuteFlags(c)
	steps := []string{seek, s.commandByKey(ctx, k) + " --execute -- COMMAND"}

	if s.stillness == preflight.Paused || s.needsPause(ctx, k) {
		fmt.Fprintln(c.Stdout, "To keep each key in order, pause the group before it moves:")
		steps = slices.Concat([]string{s.groupCommand(group.PauseAction)}, steps, []string{s.groupCommand(group.ResumeAction)})
	} else {
		fmt.Fprintln(c.Stdout, "To keep each key in order, leave the consumers stopped until these steps have succeeded:")
	}
	fmt.Fprintf(c.Stdout, "  %s\n", phrase.EscapeLines(strings.Join(steps, " &&\n  ")))
}

// upstreamFlags returns the flags with which a worker reaches the brokers, or a placeholder if they are unknown.
func (k *kafkaClient) upstreamFlags(ctx context.Context, c *subcommand.Invocation) string {
	const unknown = "--upstream BROKER:PORT"
	connected, err := k.identify(ctx, commandGroup(c))
	if err != nil {
		return unknown
	}

	if connected.kind == plainBroker && c.IsSet("bootstrap") {
		flags := "--upstream " + phrase.ShellQuote(c.String("bootstrap"))
		if c.IsSet("command-config") {
			flags += " --upstream-config " + phrase.ShellQuote(c.String("command-config"))
		}
		return flags
	}

	sidecar := sidecarAt(k.Net, k.AdminAddr)
	if sidecar == nil || (!k.adminMatches && sidecar.NodeID != connected.NodeID) {
		return unknown
	}
	return "--upstream " + phrase.ShellQuote(strings.Join(sidecar.Upstream.Seeds, ","))
}
