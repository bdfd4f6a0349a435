package groups

import (
	"context"
	"fmt"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/offsets"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/phrase"
)

// A pause, resume or throttle of a mirrored group succeeds only once the upstream cluster has the group's pauses and limit,
// and the first offsets that the command has led to. There they survive the loss of the sidecars' disks.

// awaitCopy waits briefly for that, and returns the latest state.
func (p *controlChange) awaitCopy(ctx context.Context, state *group.Description) *group.Description {
	ctx, cancel := context.WithTimeout(ctx, offsets.CopyWait)
	defer cancel()

	for p.isBeingCopied(state) && nextPoll(ctx, state) {
		// After a lasting error, the last state shows what is missing.
		if next, _ := p.poll(ctx, p.client); next != nil {
			state = next
		}
	}
	return state
}

func (p *controlChange) isBeingCopied(d *group.Description) bool {
	awaitsPauses := d.PauseCopy != nil && d.PauseCopy.Pending
	return awaitsPauses || (p.hasUncopiedStart(d) && d.OffsetCopy.Problem == "")
}

// hasUncopiedStart reports whether a partition that the command has paused, resumed or given a start has an offset only
// in the sidecars.
func (p *controlChange) hasUncopiedStart(d *group.Description) bool {
	started := coverageOf(p.cmd.Starts)
	return d.OffsetCopy != nil && slices.ContainsFunc(d.OffsetCopy.Pending, func(o group.UnmirroredOffset) bool {
		isTarget := p.cmd.Action != group.ThrottleAction && anyCovers(p.cmd.Targets, o.Topic, o.Partition)
		return o.Stored < 0 && (isTarget || started.has(o.Topic, o.Partition))
	})
}

// copyError returns an error unless the upstream cluster has the change, or the group is not mirrored.
func (p *controlChange) copyError(ctx context.Context, d *group.Description) error {
	var problem string
	switch {
	case d.PauseCopy.Problem != "":
		problem = phrase.Escape(d.PauseCopy.Problem)
	case p.hasUncopiedStart(d):
		problem = "the upstream cluster has not confirmed the first offset of a partition yet"
	}
	if problem == "" {
		return nil
	}

	err := fmt.Errorf("the %s is in force, but stored only in the sidecars, and is lost if they all lose their disks: %s",
		p.cmd.Action.Noun(), problem)
	if server, _ := p.client.Identify(ctx, p.group); server != nil && server.IsUnmirrored() {
		p.invocation.Warnf("%v\n", err)
		return nil
	}
	return err
}
