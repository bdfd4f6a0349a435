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
	return "offset-sidecar groups undo --to " + at.Format(millisecondLayout) + topicArgs(q.target) +
		remote.ExecuteFlags(c) + " " + phrase.GroupArgs(q.group)
}

// topicArgs returns the --topic flags for targets. Each starts with a space.
func topicArgs(targets ...group.Target) (text string) {
	for _, t := range targets {
		if t.Topic != "" {
			text += " --topic " + t.Topic
		}
		if t.Partition != group.AllPartitions {
			text += fmt.Sprint(":", t.Partition)
		}
	}
	return text
}

// queryOf returns the narrowest query that covers the changes of one group.
func queryOf(changes []change) *historyQuery {
	first := changes[0]
	q := &historyQuery{first.Group, group.Target{Topic: first.Topic, Partition: first.Partition}, sourceAuto}
	for _, c := range changes[1:] {
		if q.target.Partition = group.AllPartitions; c.Topic != first.Topic {
			q.target.Topic = ""
		}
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
	return err == nil && len(plan.leftOut) == 0 && !slices.ContainsFunc(changes, func(c change) bool {
		o, found := plan.Commits[group.Partition{Topic: c.Topic, Index: c.Partition}]
		return !found || o.Offset != c.oldOffset
	})
}

// restoreCommand returns a command that contains the old offsets, and so needs no history.
func restoreCommand(c *subcommand.Invocation, changes []change) string {
	if len(changes) == 1 {
		return fmt.Sprintf("offset-sidecar groups seek --to %d%s%s %s", changes[0].oldOffset,
			topicArgs(queryOf(changes).target), remote.ExecuteFlags(c), phrase.GroupArgs(changes[0].Group))
	}
	text := []byte(`printf '%s\n'`)
	for _, d := range changes {
		row := fmt.Sprintf("%s,%s,%d,%d", offsetfile.QuoteCSV(d.Group), d.Topic, d.Partition, d.oldOffset)
		text = fmt.Append(text, " ", phrase.ShellQuote(row))
	}
	return string(text) + " | offset-sidecar groups import" + remote.ExecuteFlags(c) + " -"
}
