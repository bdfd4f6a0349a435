package groups

import (
	"context"
	"fmt"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// groupsDelete implements 'groups delete'.
func groupsDelete(c *subcommand.Invocation, result *resetResult) error {
	name, err := groupArg(c)
	if err != nil {
		return err
	}
	options, err := parseResetOptions(c, offsets.FromSeek)
	if err != nil {
		return err
	}
	ctx, client, done, err := connect(c, sidecars.AdminIfNamed)
	if err != nil {
		return err
	}
	defer done()

	r := newReset(c, client, options, result)
	if err := r.awaitEmpty(ctx, name); err != nil {
		return err
	}
	changes, err := r.planDeletion(ctx, name)
	if err != nil {
		return err
	}

	writeRows(c.Stdout, result.putRows(rowsOf(changes, stateBefore(c))), "")
	if !options.execute {
		phrase.Fprintf(c.Stdout, "Group %s and its %s would be deleted. %s\n",
			phrase.Group(name), phrase.Quantity(len(changes), "offset"), subcommand.DryRunNotice(true))
		return nil
	}

	before := undoPoint()
	if err := deleteAndVerify(ctx, client.Kafka, name); err != nil {
		return err
	}
	result.putRows(rowsOf(changes, rowChanged))
	audit.Record(ctx, c, client, group.DeleteAction, audit.Change{Group: name})
	phrase.Fprintf(c.Stdout, "Deleted group %s.\n", phrase.Group(name))

	if err := offsets.AwaitDeletionMirrored(ctx, client, name); err != nil {
		result.Skipped.AddUnmirrored(name, err)
	}
	printUndoOfDeletion(ctx, c, client, changes, before)
	return result.Skipped.PartialFailure()
}

// printUndoOfDeletion prints how to bring back the offsets that were deleted after the given time.
func printUndoOfDeletion(
	ctx context.Context, c *subcommand.Invocation, client *sidecars.Client, changes []offsets.Change, before time.Time,
) {
	if len(changes) == 0 {
		return
	}

	if undoRestores(ctx, c, client, changes, before) {
		phrase.Fprintf(c.Stdout, "To undo, run '%s' within a day.\n"+
			"Once the history is thinned or compacted, only the table above has the exact values.\n",
			c.AddUndo(undoCommand(c, &historyQuery{group: changes[0].Group}, before)))
	} else {
		phrase.Fprintf(c.Stdout, "To undo: %s\n", c.AddUndo(restoreCommand(c, changes)))
	}
}

// planDeletion returns a change to offsets.None for each of a group's offsets. The group must exist and have no members.
func (r *reset) planDeletion(ctx context.Context, name string) ([]offsets.Change, error) {
	client := r.client
	if _, err := findGroup(ctx, client.Kafka, name); err != nil {
		return nil, err
	}
	members, err := client.Kafka.CurrentMembers(ctx, name)
	if err != nil {
		return nil, err
	}
	if len(members) > 0 {
		inUse := r.withInUseAdvice(offsets.RefuseInUse(ctx, client, name, members), "")
		return nil, fmt.Errorf("cannot delete %s: %w", phrase.Group(name), inUse)
	}

	committed, err := client.Kafka.CommittedOffsets(ctx, name)
	if err != nil {
		return nil, err
	}
	var changes []offsets.Change
	for _, o := range committed.Sorted() {
		deleted := offsets.Position{Group: name, Topic: o.Topic, Partition: o.Partition, Offset: offsets.None}
		changes = append(changes, offsets.Change{Position: deleted, OldOffset: o.At})
	}
	return changes, nil
}

// deleteAndVerify deletes a group, and checks that it is gone. A consumer that is not a member, and so does not prevent
// the deletion, brings the group back with its next commit.
func deleteAndVerify(ctx context.Context, k *remote.Kafka, name string) error {
	if err := k.DeleteGroup(ctx, name); err != nil {
		return k.WrapErr("deleting group "+phrase.Group(name), err)
	}

	listed, _, err := k.FindGroups(ctx, name)
	if err != nil {
		return err
	}
	if _, exists := listed[name]; exists {
		return fmt.Errorf("group %s was deleted, but a client has recreated it", phrase.Group(name))
	}
	return nil
}
