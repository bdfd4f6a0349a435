package offsets

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/sidecars"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
	"github.com/offset-sidecar/offset-sidecar/internal/sleep"
)

// CopyWait is how long a command waits for Kafka's copy of a change. It covers the 3 s that a new claim takes.
const CopyWait = 8 * time.Second

var errUnconfirmed = errors.New("the upstream cluster has not confirmed it yet")

// AwaitMirrored waits until the upstream cluster has the changed offsets of mirrored groups, and returns the groups for
// which it has not. A recovery can lose what only the sidecars have, and a lost rewind skips records.
func (plan *Plan) AwaitMirrored(ctx context.Context, changed []Position) (skips Skipped) {
	groups := ByGroup(changed)
	progress := plan.options.progress("groups mirrored")
	deadline := time.Now().Add(CopyWait)

	for i, id := range slices.Sorted(maps.Keys(groups)) {
		err := awaitGroupMirrored(ctx, plan.client, deadline, groups[id])
		switch {
		case errors.Is(err, sidecars.ErrNotServed):
			// The offsets were committed to Kafka itself.
			return skips
		case err != nil:
			skips.AddUnmirrored(id, err)
		default:
			// Only progress extends the wait, so that an outage delays the command once, not once for each group.
			deadline = time.Now().Add(CopyWait)
		}
		progress(i+1, len(groups))
	}
	return skips
}

// awaitGroupMirrored is AwaitMirrored for the positions of one group. It returns sidecars.ErrNotServed at a broker,
// and otherwise why they are not confirmed.
func awaitGroupMirrored(ctx context.Context, client *sidecars.Client, deadline time.Time, changed []Position) error {
	// Even after the deadline, every group is asked once.
	ctx, cancel := context.WithTimeout(ctx, max(time.Until(deadline), time.Second))
	defer cancel()

	for {
		err := checkMirrored(ctx, client, changed)
		if !errors.Is(err, errUnconfirmed) {
			return err
		}
		if time.Now().After(deadline) || !sleep.For(ctx, pollInterval) {
			return errUnconfirmed
		}
	}
}

// checkMirrored is one poll of awaitGroupMirrored. It returns errUnconfirmed if another one may succeed.
func checkMirrored(ctx context.Context, client *sidecars.Client, changed []Position) error {
	state, err := client.State(ctx, changed[0].Group)
	switch {
	case errors.Is(err, sidecars.ErrOutdated):
		return err
	case sidecars.IsRefusal(err):
		// Either Kafka has served the commit, or the sidecars have just lost the group. The offsets show which.
		return checkStillCommitted(ctx, client.Kafka, changed)
	case errors.Is(err, sidecars.ErrNotServed):
		return sidecars.ErrNotServed
	case err != nil:
		return errUnconfirmed
	case areMirrored(changed, state.OffsetCopy.Pending):
		return nil
	case state.OffsetCopy.Problem != "":
		return errors.New(phrase.Escape(state.OffsetCopy.Problem))
	}
	return errUnconfirmed
}

// checkStillCommitted returns an error unless the positions of one group are its committed offsets.
func checkStillCommitted(ctx context.Context, k *remote.Kafka, changed []Position) error {
	committed, err := k.CommittedOffsets(ctx, changed[0].Group)
	for _, p := range changed {
		if !p.Matches(committed) {
			return cmp.Or(err, errors.New("the offsets have changed again"))
		}
	}
	return nil
}

// areMirrored reports whether the changes have reached the upstream cluster, given the offsets that still differ there.
// A running consumer keeps its offset ahead of the copy, so any copy between the target and that offset will do.
func areMirrored(changed []Position, unmirrored []group.UnmirroredOffset) bool {
	targets := map[group.Partition]int64{}
	for _, p := range changed {
		targets[p.TopicPartition()] = p.Offset
	}

	for _, o := range unmirrored {
		target, isChanged := targets[group.Partition{Topic: o.Topic, Index: o.Partition}]
		if !isChanged {
			continue
		}

		// Stored is the confirmed upstream offset. Sent is a later write, which may still arrive and undo a rewind.
		lacksSkip := o.Stored < target
		lacksRewind := o.Stored > o.Local || o.Sent > o.Local
		if lacksSkip || lacksRewind {
			return false
		}
	}
	return true
}

// AwaitDeletionMirrored waits until the upstream cluster no longer has the offsets of a deleted group, if it is mirrored.
// Otherwise new sidecars would import them again.
func AwaitDeletionMirrored(ctx context.Context, client *sidecars.Client, id string) error {
	ctx, cancel := context.WithTimeout(ctx, CopyWait)
	defer cancel()

	if server, err := client.Identify(ctx, id); err == nil && (server.Kind == sidecars.Broker || server.IsUnmirrored()) {
		return nil
	}
	for !isDeletedUpstream(ctx, client, id) {
		if !sleep.For(ctx, pollInterval) {
			return errUnconfirmed
		}
	}
	return nil
}

// isDeletedUpstream reports whether the sidecars are known to have finished a deletion.
func isDeletedUpstream(ctx context.Context, client *sidecars.Client, id string) bool {
	r, err := client.Report(ctx, id)
	if err != nil {
		return errors.As(err, new(remote.NoGroupError))
	}
	return !r.Deleting
}
