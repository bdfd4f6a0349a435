package offsets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// The limits of one OffsetCommit request, which Kafka stores in a single record batch.
const (
	maxCommitPartitions    = 1000
	maxCommitMetadataBytes = 256 << 10
)

// commit applies the changes group by group, and returns those that took effect.
func (plan *Plan) commit(ctx context.Context, changes []Change, skips *Skipped) (done []Change, err error) {
	wanted := ByGroup(plan.toCommit)
	groups := map[string][]Change{}
	for _, c := range changes {
		groups[c.Group] = append(groups[c.Group], c)
	}

	progress := plan.options.progress("groups committed")
	err = EachGroup(ctx, slices.Sorted(maps.Keys(groups)), skips, progress, func(name string) error {
		verified, err := commitAndVerify(ctx, plan.client.Kafka, name, groups[name], wanted[name], skips)
		done = append(done, verified...)
		return err
	})
	return done, err
}

// commitAndVerify commits the changes of one group, reads its offsets back, and returns the changes that took effect.
// It adds to skips each wanted position that was refused, or that another client has overwritten.
func commitAndVerify(
	ctx context.Context, k *remote.Kafka, id string, changes []Change, wanted []Position, skips *Skipped,
) (done []Change, err error) {
	refused := map[group.Partition]bool{}
	commitErr := commitGroup(ctx, k, id, NewPositions(changes), func(p Position, why error) {
		refused[p.TopicPartition()] = true
		skips.AddPartition(p, "%v", why)
	})

	// Some batches may have been stored even if the commit has failed.
	committed, err := k.CommittedOffsets(ctx, id)
	if err != nil {
		return nil, cmp.Or(commitErr, err)
	}
	for _, c := range changes {
		if c.Matches(committed) {
			done = append(done, c)
		}
	}
	if commitErr != nil {
		return done, commitErr
	}

	for _, p := range wanted {
		wasLeftOut := p.unavailableErr != nil || refused[p.TopicPartition()]
		if !wasLeftOut && !p.Matches(committed) {
			skips.AddPartition(p, "committed %d but read back %s: another client is committing to this group",
				p.Offset, Text(In(committed, p.Topic, p.Partition)))
		}
	}
	return done, nil
}

// recommit commits positions that are already correct, as kafka-consumer-groups does. That discards any commit that a
// live seek has deferred, which would overwrite them later. It adds failures to skips, and returns an error if ctx is
// done.
func (plan *Plan) recommit(ctx context.Context, skips *Skipped) error {
	const problem = "cannot commit the unchanged offsets again"
	refuse := func(p Position, why error) { skips.AddPartition(p, "%s: %v", problem, why) }

	groups := ByGroup(plan.recommits)
	progress := plan.options.progress("unchanged groups committed")
	return EachGroup(ctx, slices.Sorted(maps.Keys(groups)), skips, progress, func(name string) error {
		if err := commitGroup(ctx, plan.client.Kafka, name, groups[name], refuse); err != nil {
			return fmt.Errorf("%s: %w", problem, err)
		}
		return nil
	})
}

// commitGroup commits the positions of one group in batches, until a batch fails as a whole.
func commitGroup(ctx context.Context, k *remote.Kafka, id string, all []Position, refuse func(Position, error)) error {
	for len(all) > 0 {
		batch := firstBatch(all)
		if err := commitBatch(ctx, k, id, batch, refuse); err != nil {
			return err
		}
		all = all[len(batch):]
	}
	return nil
}

// firstBatch returns the positions for one request. It includes the one that reaches a limit, so it is never empty.
func firstBatch(all []Position) []Position {
	metadataBytes := 0
	for i, p := range all {
		if i == maxCommitPartitions || metadataBytes >= maxCommitMetadataBytes {
			return all[:i]
		}
		metadataBytes += len(p.Metadata)
	}
	return all
}

// commitBatch sends one OffsetCommit request. It returns an error if the request fails as a whole, and otherwise calls
// refuse for each partition that is rejected.
func commitBatch(
	ctx context.Context, k *remote.Kafka, id string, batch []Position, refuse func(Position, error),
) error {
	offsets := kadm.Offsets{}
	for _, p := range batch {
		// Omit the leader epoch, as Kafka's own tool does. An epoch from another cluster would be wrong.
		offsets.Add(kadm.Offset{
			Topic: p.Topic, Partition: p.Partition, At: p.Offset, LeaderEpoch: -1, Metadata: p.Metadata,
		})
	}
	responses, err := k.CommitOffsets(ctx, id, offsets)
	if err != nil {
		return k.WrapErr("committing offsets", err)
	}

	// The response has no error code for the group. Such an error is repeated in its partitions.
	var lastErr error
	failed := 0
	responses.EachError(func(o kadm.OffsetResponse) {
		lastErr = o.Err
		failed++
	})
	switch {
	case errors.Is(lastErr, kerr.UnknownMemberID):
		return errors.New("a member has joined the group; stop its consumers first")
	case errors.Is(lastErr, kerr.CoordinatorNotAvailable):
		return k.WithUpstreamMembersHint(k.WrapErr("committing offsets", lastErr), id)
	case failed == len(batch):
		return k.WrapErr("committing offsets", lastErr)
	}

	for _, p := range batch {
		if resp, _ := responses.Lookup(p.Topic, p.Partition); resp.Err != nil {
			refuse(p, resp.Err)
		}
	}
	return nil
}
