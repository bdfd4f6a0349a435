package groups

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/backfill/rangefile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/suggest"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

var suggestedWorkers = []string{"--workers", "4"}

var seeBackfillHelp = phrase.SeeHelp("backfill", "docs/guides/backfill.md")

// datedNote returns the note of a new range file. Its time distinguishes the file from an earlier one of that name.
func datedNote(text string) string { return text + "; file created " + phrase.TimeArg(time.Now()) }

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
func (r *reset) printSaveHint(changes []offsets.Change) {
	isSeek := r.options.Origin == offsets.FromSeek
	isCovered := r.options.save != "" || r.options.Origin == offsets.FromBackfill
	if isCovered || !slices.ContainsFunc(changes, func(c offsets.Change) bool { return c.MovesForward() }) {
		return
	}
	if isSeek && r.options.target.namesRecord(len(changes)) && changes[0].Offset == changes[0].OldOffset+1 {
		return
	}

	how := "'groups seek --save FILE' keeps skipped offsets"
	if isSeek && !r.options.execute {
		how = "Add --save FILE to keep their offsets"
	}
	phrase.Fprintf(r.invocation.Stdout, "This skips records. %s for a backfill: %s.\n", how, seeBackfillHelp)
}

// namesRecord reports whether a seek in so many partitions looks like one past a bad record: it has one partition,
// and an offset or a distance as its target. The last record that it skips is then the bad one.
func (t seekTarget) namesRecord(partitions int) bool {
	namesOffset := t.kind == toOffset || t.kind == byDistance
	return partitions == 1 && namesOffset
}

// noteBadRecord points out that a saved file ends with the record that the seek has got past. It reports whether the file
// has nothing else.
func (s *savedSkips) noteBadRecord() (isAlone bool) {
	c := s.invocation
	if !s.options.target.namesRecord(len(s.logs)) || s.added.Count() == 0 {
		return false
	}

	last := s.added[0].Stop - 1
	name := phrase.Partition(s.added[0].Topic, s.added[0].Partition)
	if s.file.Ranges.Count() == 1 {
		phrase.Fprintf(c.Stdout, "That is only offset %d of %s. If that record is bad, fix the application first.\n",
			last, name)
		return true
	}
	bad := rangefile.Range{Topic: s.added[0].Topic, Partition: s.added[0].Partition, Start: last, Stop: last + 1}
	phrase.Fprintf(c.Stdout, "If offset %d of %s is a bad record, and until the application is fixed, "+
		"give the backfill --leave-out %s.\n", last, name, phrase.ShellQuote(bad.Argument()))
	return false
}

// printBackfillCommand prints the command that processes the range file at path. split are the flags for its workers.
func printBackfillCommand(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, out io.Writer, path string, split ...string,
) {
	command := phrase.NewCommand("backfill", path)
	if flags := upstreamFlags(ctx, c, client); flags != nil {
		command = command.With(flags...)
	} else {
		command = command.WithPlaceholder("--upstream", suggest.BrokerPlaceholder)
	}
	application := phrase.Placeholder{Name: "COMMAND", Meaning: "the command that starts the application"}
	command = command.With(split...).WithPlaceholder("--", application)

	phrase.Fprintf(out, "To plan their backfill, with the COMMAND that starts the application (%s):\n  %s\n",
		seeBackfillHelp, c.AddNext("backfill", command))
}

// upstreamFlags returns the flags with which a worker reaches the brokers, or nil if they are unknown.
func upstreamFlags(ctx context.Context, c *subcommand.Invocation, client *sidecars.Client) []string {
	connected, err := client.Identify(ctx, sidecars.GroupOf(c))
	if err != nil {
		return nil
	}

	if connected.Kind == sidecars.Broker && c.IsSet("bootstrap") {
		flags := []string{"--upstream", c.String("bootstrap")}
		if c.IsSet("command-config") {
			flags = append(flags, "--upstream-config", c.String("command-config"))
		}
		return flags
	}

	seeds := client.UpstreamSeeds(connected)
	if len(seeds) == 0 {
		return nil
	}
	return []string{"--upstream", strings.Join(seeds, ",")}
}
