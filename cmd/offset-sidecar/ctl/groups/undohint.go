package groups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// undoCommand returns the 'groups undo' that restores the offsets as of a time.
func undoCommand(c *subcommand.Invocation, q *historyQuery, at time.Time) string {
	return "offset-sidecar groups undo --to " + phrase.TimeArg(at) + topicArgs(q.topics...) +
		remote.ExecuteFlags(c) + " " + phrase.GroupArgs(q.group)
}

// queryOf returns the query for exactly the changed partitions of one group. A wider undo would also rewind those that
// have moved on since.
func queryOf(changes []change) *historyQuery {
	q := &historyQuery{group: changes[0].Group, source: sourceAuto}
	for _, c := range changes {
		q.topics.add(c.Topic, c.Partition)
	}
	return q
}

// printUndo prints how to revert changes that were made after the given time, and have created newGroups.
func (k *kafkaClient) printUndo(
	ctx context.Context, c *subcommand.Invocation, changes []change, newGroups []string, before time.Time,
) {
	var replaced, added []change
	for i, d := range changes { // sorted by group
		switch _, isNew := slices.BinarySearch(newGroups, d.Group); {
		case d.oldOffset >= 0:
			replaced = append(replaced, d)
		case !isNew:
			added = append(added, d)
		case i == 0 || changes[i-1].Group != d.Group:
			phrase.Fprintf(c.Stdout, "To undo: offset-sidecar groups delete%s --execute %s\n",
				remote.RepeatAddress(c), phrase.GroupArgs(d.Group))
		}
	}
	if len(replaced) > 0 && k.undoRestores(ctx, c, replaced, before) {
		phrase.Fprintf(c.Stdout, "To undo: %s\n", undoCommand(c, queryOf(replaced), before))
	} else if len(replaced) > 0 {
		phrase.Fprintf(c.Stdout, "To undo: %s\n", restoreCommand(c, replaced))
	}
	printUndoOfFirstOffsets(c, len(added))
}

func printUndoOfFirstOffsets(c *subcommand.Invocation, n int) {
	if n > 0 {
		phrase.Fprintf(c.Stdout, "%s had no offset before. To undo that, stop the consumers and use "+
			"'kafka-consumer-groups --delete-offsets'.\n", phrase.Quantity(n, "partition"))
	}
}

// undoRestores reports whether 'groups undo' would find the old offsets. The history may be unreadable, or use a clock
// that differs from ours.
func (k *kafkaClient) undoRestores(ctx context.Context, c *subcommand.Invocation, changes []change, at time.Time) bool {
	if changes[0].Group != changes[len(changes)-1].Group {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()
	k.server = nil // it may describe another group, such as the source of a clone
	plan, err := k.planUndo(ctx, c, queryOf(changes), at)
	return err == nil && !slices.ContainsFunc(changes, func(c change) bool {
		past := plan.offsets[group.Partition{Topic: c.Topic, Index: c.Partition}]
		return !past.isRestorable() || past.Offset != c.oldOffset
	})
}

// restoreCommand returns a command that contains the old offsets, and so needs no history.
func restoreCommand(c *subcommand.Invocation, changes []change) string {
	if len(changes) == 1 {
		return fmt.Sprintf("offset-sidecar groups seek --to %d%s%s %s", changes[0].oldOffset,
			topicArgs(queryOf(changes).topics...), remote.ExecuteFlags(c), phrase.GroupArgs(changes[0].Group))
	}
	text := []byte(`printf '%s\n'`)
	for _, d := range changes {
		row := fmt.Sprintf("%s,%s,%d,%d", offsetfile.QuoteCSV(d.Group), d.Topic, d.Partition, d.oldOffset)
		text = fmt.Append(text, " ", phrase.ShellQuote(row))
	}
	return string(text) + " | offset-sidecar groups import" + remote.ExecuteFlags(c) + " -"
}

// undoPoint returns a time for 'groups undo' that includes every earlier commit and no later change. The history has
// millisecond precision and undo includes the given millisecond, so undoPoint waits for the next one.
func undoPoint() time.Time {
	at := time.Now().Truncate(time.Millisecond)
	time.Sleep(time.Millisecond)
	return at
}
