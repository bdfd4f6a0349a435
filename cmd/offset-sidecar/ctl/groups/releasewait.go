package groups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// Pods keep processing records for a while after 'kubectl delete' has returned. A range that is written then lacks
// those records, and after a rewind the same release would process the replay.

// releasePollInterval is long because each poll reads the group's whole history.
const releasePollInterval = time.Second

// running returns the releases that still have members.
func (all foundReleases) running() foundReleases {
	return slices.DeleteFunc(slices.Clone(all), func(r *foundRelease) bool { return !r.Left.IsZero() })
}

// awaitDeparture reads the releases again until none has members, or the deadline has passed.
func (q *rangeQuery) awaitDeparture(ctx context.Context, found foundReleases, deadline time.Time) (foundReleases, error) {
	running := found.running()
	if len(running) == 0 || !time.Now().Before(deadline) {
		return found, nil
	}
	phrase.Fprintf(q.invocation.Stderr, "waiting up to %v (--wait) for %s to leave the group; roll it back if you have not\n",
		time.Until(deadline).Round(time.Second), running)

	for sleep.For(ctx, releasePollInterval) {
		// A poll can fail because the active sidecar is stopping with the release.
		found, err := q.findReleases(ctx)
		haveLeft := err == nil && len(found.running()) == 0
		if haveLeft || !time.Now().Before(deadline) {
			return found, err
		}
	}
	return nil, errors.New("interrupted")
}

// awaitRewindable returns the releases once none of them can process the records that an undo repeats, and fails if that
// is not so by the deadline. A dry run only warns.
func (q *rangeQuery) awaitRewindable(ctx context.Context, found foundReleases, deadline time.Time) (foundReleases, error) {
	c := q.invocation
	if len(found.running()) == 0 {
		return found, nil
	}

	switch {
	case q.isPaused(ctx):
		c.Warnf("%s is still running; roll it back before you resume the group\n", found.running())

		// Its last commits may have come after the first read.
		return q.findReleases(ctx)
	case !c.Bool("execute"):
		c.Warnf("%s is still running, and continues to process records; with --execute, this command waits for it to leave\n",
			found.running())
		return found, nil
	}

	found, err := q.awaitDeparture(ctx, found, deadline)
	if err != nil || len(found.running()) == 0 {
		return found, err
	}
	pause := readingCommand(c, "pause", q.group)
	return nil, fmt.Errorf("%s is still running, and would process the records again; nothing was changed.\n"+
		"Roll it back, and repeat this command. To rewind while it runs, first pause the group:\n%s",
		found.running(), c.AddNext("pause", pause))
}

// isPaused reports whether all the selected partitions are paused, and their members have given them up. A release can
// get any partition at the next rebalance, so it is not enough that its present ones are.
func (q *rangeQuery) isPaused(ctx context.Context) bool {
	state, err := q.client.Validate(ctx, q.group, nil)
	if err != nil || len(state.Control.Pauses) == 0 || len(state.Control.Holding) > 0 {
		return false
	}

	isSelected := q.topics.matcher()
	return !slices.ContainsFunc(state.Offsets, func(o group.OffsetDescription) bool {
		p := group.Partition{Topic: o.Topic, Index: o.Partition}
		return isSelected(p) && !state.Control.Pauses.Has(p)
	})
}
