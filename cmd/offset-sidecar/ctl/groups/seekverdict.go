package groups

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/ctl/remote"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// A consumer has followed a live seek if it has asked for the records at the new offset, which its sidecar sees, and
// has then committed. The first alone is not enough, because the client of a hung application can still fetch. If no
// sidecar saw where it began, the commit must be one that it would not have sent from its old position.

// firstReadGrace is how long a consumer with nothing to read has to show that it reads elsewhere.
const firstReadGrace = 15 * time.Second

// judge ends the seek in a partition if the group's state decides it. grace is how long to wait for a subscriber.
func (s *liveSeek) judge(p *partitionSeek, grace time.Duration) {
	isSubscribed := hasSubscriber(s.state, p.Topic)
	if isSubscribed {
		s.subscribedAt[p.Topic] = time.Now()
	}

	switch p.Phase {
	case group.Committed:
		if s.hasFollowed(p) {
			p.succeed("committed")
		}
	case group.Fetched:
		// A consumer may work through one partition's backlog before the next, which can take longer than any --wait.
		if p.Start == group.AtTarget && p.owner != nil && s.working[p.owner.ID] {
			p.isQueued = true
			p.succeed("fetched; queued behind another partition")
		}
	case group.Ignored:
		p.fail(p.ignoredFailure())
	case group.Replaced:
		p.fail("a client that is not a member has committed another offset; " +
			"stop the tool or the consumer that uses assign(), and repeat the command")
	case group.Written:
		// The offset is stored. If no consumer is going to fetch it, there is nothing more to wait for.
		if s.isPaused(p) {
			p.succeed("written; the partition is paused")
		} else if !isSubscribed {
			s.judgeUnsubscribed(p, grace)
		}
	}
}

// hasFollowed reports whether the consumer that has committed in a partition is known to read from the new offset.
func (s *liveSeek) hasFollowed(p *partitionSeek) bool {
	if p.Start != group.UnseenStart {
		return p.Start == group.AtTarget
	}
	return p.Offset >= p.From || slices.Contains(s.state.Control.Replayed, p.id())
}

// noteWorking records the members that have committed past the new offset in any partition of this seek.
func (s *liveSeek) noteWorking() {
	for _, seek := range s.state.Control.Seeks {
		if seek.Command != s.cmd.ID || seek.Phase != group.Committed {
			continue
		}
		if owner := s.owners[partitionOf(seek.Target)]; owner != nil {
			s.working[owner.ID] = true
		}
	}
}

// judgeUnsubscribed ends a written seek once its topic has had no subscriber for the grace period.
func (s *liveSeek) judgeUnsubscribed(p *partitionSeek, grace time.Duration) {
	switch {
	case time.Since(s.subscribedAt[p.Topic]) < grace:
		s.announce("rejoin", fmt.Sprintf("waiting up to %v for the consumers to rejoin", grace))
	case len(s.state.Members) == 0:
		p.succeed("written; the group has no members")
	default:
		p.succeed("written; no member subscribes to the topic")
	}
}

// judgeByLogEnd ends a seek whose offset has been fetched, if the log has nothing to read there. The consumer then has
// nothing to commit, so the seek would never reach its last phase.
func (p *partitionSeek) judgeByLogEnd(ctx context.Context, k *remote.Kafka, end int64) {
	if p.Offset > end {
		p.fail(deletedFailure)
		return
	}

	isUnopposed := p.Start == group.UnseenStart && time.Since(p.fetchedAt) >= firstReadGrace
	if p.Start != group.AtTarget && !isUnopposed {
		return
	}

	// Records are fetched again only if the log has changed.
	if end != p.checkedEnd && isTailEmpty(ctx, k, p.Target, end) {
		p.succeed("fetched; nothing to read yet")
	}
	p.checkedEnd = end
}

func (p *partitionSeek) ignoredFailure() string {
	return p.ownerName() + " does not read from the new offset; it keeps its offsets elsewhere, or seeks by itself. " +
		"Change its own offsets, or stop it and repeat the command"
}

// whyPending explains a partition that has not followed by the end of --wait.
func (s *liveSeek) whyPending(p *partitionSeek) string {
	waiting := blockers(s.state)
	switch {
	case s.lastPollFailed:
		return "the sidecars stopped responding; they continue the seek when they are back"
	case p.Start == group.Elsewhere:
		return p.ignoredFailure()
	case p.Phase == group.Committed:
		return p.ownerName() + " has committed its old position, and no sidecar has seen it ask for the new offset; " +
			"check its output. Its sidecar may have restarted, or may need an upgrade. The seek continues"
	case p.Phase == group.Fetched:
		return p.ownerName() + " has fetched the offset but not committed from there; " +
			"restart it if it is blocked. It may also commit rarely"
	case len(waiting) > 0:
		return "the group still waits for " + memberNames(waiting) + "; restart any that is blocked. The seek continues"
	case p.Phase == group.Written && s.owners[p.id()] != nil:
		return "the offset is written, but " + p.ownerName() + " has not fetched it; restart it"
	}
	return "the group is still rebalancing; " + seeCommand(s.invocation, "explain", s.group) + ". The seek continues"
}
