package groups

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsetfile"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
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

// printUndo prints how to revert changes that were made after the given time, and have created newGroups. Both lists
// are sorted by group.
func printUndo(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client,
	changes []change, newGroups []string, before time.Time,
) {
	var replaced []change
	var created []string
	firstOffsets := 0
	for _, done := range changes {
		_, isInNewGroup := slices.BinarySearch(newGroups, done.Group)
		switch {
		case done.oldOffset >= 0:
			replaced = append(replaced, done)
		case isInNewGroup:
			created = append(created, done.Group)
		default:
			firstOffsets++
		}
	}

	for _, id := range slices.Compact(created) {
		phrase.Fprintf(c.Stdout, "To undo: offset-sidecar groups delete%s --execute %s\n",
			remote.RepeatAddress(c), phrase.GroupArgs(id))
	}
	if len(replaced) > 0 {
		if undoRestores(ctx, c, client, replaced, before) {
			phrase.Fprintf(c.Stdout, "To undo: %s\n", undoCommand(c, queryOf(replaced), before))
		} else {
			phrase.Fprintf(c.Stdout, "To undo: %s\n", restoreCommand(c, replaced))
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
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, changes []change, at time.Time,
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

	plan.markDoubts()
	for _, done := range changes {
		past := plan.offsets[done.topicPartition()]
		if !past.isRestorable() || past.Offset != done.oldOffset {
			return false
		}
	}
	return true
}

// restoreCommand returns a command that contains the old offsets, and so needs no history.
func restoreCommand(c *subcommand.Invocation, changes []change) string {
	if len(changes) == 1 {
		return fmt.Sprintf("offset-sidecar groups seek --to %d%s%s %s", changes[0].oldOffset,
			topicArgs(queryOf(changes).topics...), remote.ExecuteFlags(c), phrase.GroupArgs(changes[0].Group))
	}

	var rows []string
	for _, done := range changes {
		row := fmt.Sprintf("%s,%s,%d,%d", offsetfile.QuoteCSV(done.Group), done.Topic, done.Partition, done.oldOffset)
		rows = append(rows, phrase.ShellQuote(row))
	}
	printRows := `printf '%s\n' ` + strings.Join(rows, " ")
	return printRows + " | offset-sidecar groups import" + remote.ExecuteFlags(c) + " -"
}

// undoPoint returns a time for 'groups undo' that includes every earlier commit and no later change. The history has
// millisecond precision and undo includes the given millisecond, so undoPoint waits for the next one.
func undoPoint() time.Time {
	at := time.Now().Truncate(time.Millisecond)
	time.Sleep(time.Millisecond)
	return at
}
