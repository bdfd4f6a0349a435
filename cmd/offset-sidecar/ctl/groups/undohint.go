package groups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// undoCommand returns the 'groups undo' that restores the offsets as of a time.
func undoCommand(c *subcommand.Invocation, q *historyQuery, at time.Time) subcommand.Step {
	flags := append([]string{"--to", phrase.TimeArg(at)}, topicArgs(q.topics...)...)
	return subcommand.Step{Command: changingCommand(c, "undo", q.group, flags...)}
}

// queryOf returns the query for exactly the changed partitions of one group. A wider undo would also rewind those that
// have moved on since.
func queryOf(changes []offsets.Change) *historyQuery {
	q := &historyQuery{group: changes[0].Group, source: sourceAuto}
	for _, c := range changes {
		q.topics.add(c.Topic, c.Partition)
	}
	return q
}

// printUndo prints how to revert changes that were made after the given time, and have created newGroups. Both lists
// are sorted by group.
func printUndo(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client,
	changes []offsets.Change, newGroups []string, before time.Time,
) {
	var replaced []offsets.Change
	var created []string
	firstOffsets := 0
	for _, done := range changes {
		_, isInNewGroup := slices.BinarySearch(newGroups, done.Group)
		switch {
		case done.OldOffset >= 0:
			replaced = append(replaced, done)
		case isInNewGroup:
			created = append(created, done.Group)
		default:
			firstOffsets++
		}
	}

	for _, id := range slices.Compact(created) {
		deletion := phrase.NewCommand("groups", "delete").With(remote.AddressArgs(c)...).With("--execute").ForGroups(id)
		phrase.Fprintf(c.Stdout, "To undo: %s\n", c.AddUndo(subcommand.Step{Command: deletion}))
	}
	if len(replaced) > 0 {
		if undoRestores(ctx, c, client, replaced, before) {
			phrase.Fprintf(c.Stdout, "To undo: %s\n", c.AddUndo(undoCommand(c, queryOf(replaced), before)))
		} else {
			phrase.Fprintf(c.Stdout, "To undo: %s\n", c.AddUndo(restoreCommand(c, replaced)))
		}
	}
	printUndoOfFirstOffsets(c, firstOffsets)
}

// printUndoOfFirstOffsets prints how to revert n partitions that had no offset, which 'groups undo' cannot.
func printUndoOfFirstOffsets(c *subcommand.Invocation, n int) {
	if n > 0 {
		phrase.Fprintf(c.Stdout, "%s had no offset before. To undo that, stop the consumers and use "+
			"'kafka-consumer-groups --delete-offsets'.\n", phrase.Quantity(n, "partition"))
	}
}

// undoRestores reports whether 'groups undo' would find the old offsets. The history may be unreadable, or use a clock
// that differs from ours. The changes are sorted by group.
func undoRestores(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, changes []offsets.Change, at time.Time,
) bool {
	// An undo takes a single group.
	if changes[0].Group != changes[len(changes)-1].Group {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()

	plan, err := planUndo(ctx, c, client, queryOf(changes), at)
	if err != nil {
		return false
	}

	for _, done := range changes {
		past := plan.Offsets[done.TopicPartition()]
		if !past.IsRestorable() || past.Offset != done.OldOffset {
			return false
		}
	}
	return true
}

// restoreCommand returns a command that contains the old offsets, and so needs no history.
func restoreCommand(c *subcommand.Invocation, changes []offsets.Change) subcommand.Step {
	if len(changes) == 1 {
		flags := append([]string{"--to", fmt.Sprint(changes[0].OldOffset)}, topicArgs(queryOf(changes).topics...)...)
		return subcommand.Step{Command: changingCommand(c, "seek", changes[0].Group, flags...)}
	}

	step := subcommand.Step{Command: phrase.NewCommand("groups", "import").With(remote.ExecuteArgs(c)...).With("-")}
	for _, done := range changes {
		step.Input = append(step.Input, fmt.Sprintf("%s,%s,%d,%d",
			offsetfile.QuoteCSV(done.Group), offsetfile.QuoteCSV(done.Topic), done.Partition, done.OldOffset))
	}
	return step
}

// undoPoint returns a time for 'groups undo' that includes every earlier commit and no later change. The history has
// millisecond precision and undo includes the given millisecond, so undoPoint waits for the next one.
func undoPoint() time.Time {
	at := time.Now().Truncate(time.Millisecond)
	time.Sleep(time.Millisecond)
	return at
}
