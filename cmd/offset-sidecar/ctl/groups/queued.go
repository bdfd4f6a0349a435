package groups

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// librdkafka works through one partition's backlog before it starts on the next, which can take longer than any --wait.
// So a fetched partition of a rewind counts as queued once its owner replays another partition of the same seek.

// queueGrace is how long the other partitions may take to commit as well. It covers the three automatic commits after
// which the sidecars notice an application that has seeked by itself.
const queueGrace = 15 * time.Second

// noteReplays records the partitions and members that have committed an offset between a target and the offset that it
// has replaced.
func (s *liveSeek) noteReplays() {
	seeks := seeksByPartition(s.state)
	for _, partition := range s.state.Control.Replayed {
		if seeks[partition].Command == s.cmd.ID {
			s.replayed[partition] = true
		}
	}

	for _, stored := range s.state.Offsets {
		partition := group.Partition{Topic: stored.Topic, Index: stored.Partition}
		seek := seeks[partition]
		isFollowed := seek.Command == s.cmd.ID && seek.Phase == group.Committed
		isReplaying := seek.Offset < stored.Offset && stored.Offset < seek.From
		if !isFollowed || !isReplaying {
			continue
		}

		// An older sidecar reports no replays, and any sidecar forgets them in a failover.
		s.replayed[partition] = true
		if owner := ownerOf(s.state, partition); owner != nil && s.replayingSince[owner.ID].IsZero() {
			s.replayingSince[owner.ID] = time.Now()
		}
	}
}

// findQueued returns the fetched partitions of a rewind whose owners have been replaying for the grace period.
func (s *liveSeek) findQueued(grace time.Duration) (queued []*partitionSeek) {
	// An application that has ignored the seek in one partition may do so in any.
	if slices.ContainsFunc(s.partitions, func(p *partitionSeek) bool { return p.Phase == group.Ignored }) {
		return nil
	}

	for _, p := range s.pending() {
		owner := ownerOf(s.state, p.id())
		if owner == nil || p.Phase != group.Fetched || p.Offset > p.From {
			continue
		}
		if since, isReplaying := s.replayingSince[owner.ID]; isReplaying && time.Since(since) >= grace {
			queued = append(queued, p)
		}
	}
	return queued
}

// acceptQueued ends the seek in the queued partitions, unless their owners have stalled. After an error, the next check
// decides.
func (s *liveSeek) acceptQueued(ctx context.Context, kafka *kafkaClient) {
	grace := queueGrace
	if isAmongLastChecks := time.Until(s.deadline) < 2*logCheckInterval; isAmongLastChecks {
		grace = 0
	}
	queued := s.findQueued(grace)
	if len(queued) == 0 {
		return
	}

	// The sidecars name the stalled members only in a plan, and older ones only in that of a pause.
	everything := group.Target{Partition: group.AllPartitions}
	pause := &group.Command{ID: rand.Text(), Action: group.PauseAction, Targets: []group.Target{everything}}
	plan, err := kafka.control(ctx, s.group, pause, validateOnly)
	if err != nil {
		return
	}
	for _, p := range queued {
		if !slices.Contains(plan.Stalled, p.owner.ID) {
			p.isQueued = true
			p.succeed("fetched; queued behind another partition")
		}
	}
}
