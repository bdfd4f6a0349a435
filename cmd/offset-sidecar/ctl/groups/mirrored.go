package groups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/subcommand"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// copyWait is how long a command waits for Kafka's copy of a change. It covers the 3 s that a new claim takes.
const copyWait = 8 * time.Second

var errUnconfirmed = errors.New("the upstream cluster has not confirmed them yet")

// awaitMirrored waits until the upstream cluster has the changed offsets of mirrored groups, or prints a warning. A
// recovery can lose what only the sidecars have, and a lost rewind skips records.
func (k *kafkaClient) awaitMirrored(ctx context.Context, c *subcommand.Invocation, changed []position) {
	var unconfirmed skipped
	groups, progress, deadline := byGroup(changed), c.Progress("groups mirrored"), time.Now().Add(copyWait)
	for i, id := range slices.Sorted(maps.Keys(groups)) {
		switch err := k.awaitGroupMirrored(ctx, deadline, groups[id]); {
		case errors.Is(err, errNoControl): // it is Kafka itself
			return
		case err != nil:
			unconfirmed.add(phrase.Group(id), err)
		default:
			deadline = time.Now().Add(copyWait)
		}
		progress(i+1, len(groups))
	}
	if len(unconfirmed) > 0 {
		fmt.Fprintln(c.Stderr, unconfirmed.list("warning: the new offsets may be stored only in the sidecars; "+
			"if those are lost before Kafka has the offsets, repeat this command:"))
	}
}

func (k *kafkaClient) awaitGroupMirrored(ctx context.Context, deadline time.Time, changed []position) error {
	ctx, cancel := context.WithTimeout(ctx, max(time.Until(deadline), time.Second)) // every group is asked once
	defer cancel()
	targets := map[group.Partition]int64{}
	for _, p := range changed {
		targets[group.Partition{Topic: p.Topic, Index: p.Partition}] = p.Offset
	}
	// A running consumer has moved on from the target, and any offset on its way will do.
	isMissing := func(o group.UnmirroredOffset) bool {
		target, named := targets[group.Partition{Topic: o.Topic, Index: o.Partition}]
		return named && (o.Stored < target || max(o.Stored, o.Sent) > o.Local)
	}
	for {
		switch d, err := k.control(ctx, changed[0].Group, nil, true); {
		case isRefusal(err): // either Kafka has served the commit, or the sidecars have just lost the group
			committed, err := k.CommittedOffsets(ctx, changed[0].Group)
			if slices.ContainsFunc(changed, func(p position) bool { return !p.matches(committed) }) {
				return cmp.Or(err, errors.New("they have changed again"))
			}
			return nil
		case errors.Is(err, errNoControl), err != nil && k.predatesControl(ctx):
			return errNoControl
		case err != nil:
		case d.OffsetCopy == nil:
			return errors.New("the active sidecar runs an older version, which cannot confirm them")
		case !slices.ContainsFunc(d.OffsetCopy.Pending, isMissing):
			return nil
		case d.OffsetCopy.Problem != "":
			return errors.New(phrase.Escape(d.OffsetCopy.Problem))
		}
		if time.Now().After(deadline) || !nextPoll(ctx) {
			return errUnconfirmed
		}
	}
}
