package groups

import (
	"context"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/lag"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// resetDuration is how far apart the commits of one reset or deletion may be.
const resetDuration = time.Second

// printLastMistake points out the newest change that could be a mistake, and how to preview its undo if that is safe.
// The changes are newest first.
func printLastMistake(c *subcommand.Invocation, q *historyQuery, changes []lag.Change) {
	mistake := lastMistake(changes)
	if len(mistake) == 0 {
		return
	}

	first := mistake[len(mistake)-1]
	name := phrase.Partition(first.Topic, first.Partition)
	what := "the offset of " + name + " was deleted"
	if distance, moved := first.Distance(); moved {
		what = name + " moved by " + phrase.Quantity(int(distance), "offset") + " without members"
	}
	if len(mistake) > 1 {
		what += ", and " + phrase.Quantity(len(mistake)-1, "other partition") + " changed with it"
	}
	phrase.Fprintf(c.Stderr, "\nAt %s, %s.\n", phrase.ExactTime(first.At), what)

	before := first.At.Add(-time.Millisecond).Local()
	if safe := safeToUndo(c, *q, mistake, before); len(safe) > 0 {
		flags := slices.Concat([]string{"--to", phrase.TimeArg(before)}, topicArgs(safe...), remote.SetFlags(c, "source"))
		phrase.Fprintf(c.Stderr, "If that was a mistake, preview an undo, which replays everything since:\n  %s\n",
			readingCommand(c, "undo", q.group, flags...))
	}
}

// lastMistake returns the changes of the newest deletion, or move forward without members, that no later commit has
// taken back. Both lists are newest first.
func lastMistake(changes []lag.Change) (mistake []lag.Change) {
	// lowestSince has the lowest offset that each partition was given after the change at hand.
	lowestSince := map[group.Partition]int64{}
	for _, c := range changes {
		// Anything older belongs to another command.
		if len(mistake) > 0 && mistake[0].At.Sub(c.At) > resetDuration {
			break
		}

		lowest, hasLater := lowestSince[c.TopicPartition()]
		isRepaired := hasLater && lowest <= c.From
		isJump := c.WithoutMembers && c.Offset > c.From
		isDeletion := c.Offset < 0
		needsUndo := c.From >= 0 && !isRepaired
		if needsUndo && (isJump || isDeletion) {
			mistake = append(mistake, c)
		}

		if !isDeletion && (!hasLater || c.Offset < lowest) {
			lowestSince[c.TopicPartition()] = c.Offset
		}
	}
	return mistake
}

// safeToUndo returns the partitions in which an undo restores the offset from before the mistake, finds its record
// still in the log, and skips nothing. It returns none if it cannot check that.
func safeToUndo(c *subcommand.Invocation, q historyQuery, mistake []lag.Change, before time.Time) (safe selection) {
	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return nil
	}
	defer done()
	ctx, cancel := context.WithTimeout(ctx, remote.RetryTimeout)
	defer cancel()

	q.topics = nil
	oldOffsets := map[group.Partition]int64{}
	for _, change := range mistake {
		q.topics.add(change.Topic, change.Partition)
		oldOffsets[change.TopicPartition()] = change.From
	}
	plan, err := planUndo(ctx, c, client, &q, before)
	if err != nil {
		return nil
	}

	var ignored offsets.Skipped
	wanted, _ := plan.positions(&q, &ignored)
	wanted, err = offsets.DropInvalid(ctx, client.Kafka, wanted, offsets.FromHistory, &ignored)
	if err != nil {
		return nil
	}
	logStart, err := client.Kafka.ListOffsets(ctx, remote.LogStart, q.topics.topics()...)
	if err != nil {
		return nil
	}

	for _, w := range wanted {
		start, err := logStart(w.Topic, w.Partition)
		current, hasOffset := plan.Current[w.TopicPartition()]

		isOldOffset := w.Offset == oldOffsets[w.TopicPartition()]
		isReadable := err == nil && w.Offset >= start
		goesBack := !hasOffset || w.Offset < current

		// Without a topic id, deleted offsets are the only sign that their topic was deleted.
		wasDeleted := !hasOffset || (plan.Kafka != nil && plan.Kafka.Deleted[w.Topic])
		mayBeRecreated := w.TopicID == nil && wasDeleted
		if isOldOffset && isReadable && goesBack && !mayBeRecreated {
			safe.add(w.Topic, w.Partition)
		}
	}
	return safe
}
