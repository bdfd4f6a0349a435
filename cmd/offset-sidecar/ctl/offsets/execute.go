package offsets

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/audit"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// Execute takes all the steps of a plan. It returns nil only if every wanted position is stored and, for a mirrored group,
// is in the upstream cluster. It does not wait for the consumers of a live seek to follow.
func (plan *Plan) Execute(ctx context.Context) error {
	committed, err := plan.Commit(ctx)
	if err != nil {
		return err
	}
	if committed.EventErr != nil && plan.options.EventLost != nil {
		plan.options.EventLost(committed.EventErr)
	}

	skips := slices.Concat(plan.Skipped, committed.Skipped)
	stored := committed.Stored

	for _, seek := range plan.Seeks {
		if err := seek.write(ctx); err != nil {
			skips.AddGroup(seek.Group, err)
			continue
		}
		stored = append(stored, seek.positions()...)
	}

	skips = append(skips, plan.AwaitMirrored(ctx, stored)...)
	if len(skips) > 0 {
		return skips.List("not every offset is known to have changed:")
	}
	return nil
}

// Committed is the result of [Plan.Commit].
type Committed struct {
	// Done has the changes that were read back.
	Done []Change
	// Stored has the positions for [Plan.AwaitMirrored]. It includes those that were already correct, because an earlier
	// run may have ended before they were mirrored.
	Stored []Position
	// Skipped has the groups and partitions that have failed.
	Skipped Skipped
	// HasBegun is set unless there was no change to commit, or ctx was done before the first.
	HasBegun bool
	// EventErr is why the groups' events lack the change, which is made all the same.
	EventErr error
}

// Commit commits the changes that are not blocked, and reads them back. It fails only if ctx is done, and then still
// returns what has taken effect.
func (plan *Plan) Commit(ctx context.Context) (result Committed, err error) {
	result.Stored = plan.recommits
	if err := plan.recommit(ctx, &result.Skipped); err != nil {
		return result, err
	}
	changes := plan.Unblocked()
	if len(changes) == 0 {
		return result, nil
	}

	result.HasBegun = true
	result.Done, err = plan.commit(ctx, changes, &result.Skipped)
	result.Stored = slices.Concat(plan.recommits, NewPositions(result.Done))
	result.EventErr = plan.record(ctx, result.Done)
	if err != nil {
		err = fmt.Errorf("stopped after %d of %s: %w", len(result.Done), phrase.Quantity(len(changes), "offset"), err)
	}
	return result, err
}

// record adds an event to each group whose offsets were changed.
func (plan *Plan) record(ctx context.Context, done []Change) error {
	targets := map[string][]group.Target{}
	for _, c := range done {
		target := group.Target{Topic: c.Topic, Partition: c.Partition, Offset: c.Offset}
		if c.MovesForward() {
			target.Skipped = c.Offset - c.OldOffset
		}
		targets[c.Group] = append(targets[c.Group], target)
	}

	var events []audit.Change
	for _, id := range slices.Sorted(maps.Keys(targets)) {
		events = append(events, audit.Change{Group: id, Targets: targets[id]})
	}
	return audit.Send(ctx, cmp.Or(plan.options.Recorder, plan.client), plan.options.author(), group.ResetAction, events...)
}
