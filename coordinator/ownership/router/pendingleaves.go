package router

import (
	"context"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/coordinator/ownership"
)

// pendingLeaves tracks our own LeaveGroup requests that may still reach the upstream cluster. It belongs to the event
// loop. The record of a removal is deleted only once it is neither in flight nor inherited.
type pendingLeaves struct {
	// sent has those of this activation. Each context ends when its request has got a response or counts as lost.
	sent map[ownership.Removal]context.Context
	// inherited has those of earlier activations, and when each counts as lost. It never changes.
	inherited map[ownership.Removal]time.Time
}

// loadPendingLeaves inherits the removals that are on record.
func loadPendingLeaves(state *group.State) pendingLeaves {
	inherited := map[ownership.Removal]time.Time{}
	for removal, waited := range ownership.Removals(state) {
		inherited[removal] = time.Now().Add(leaveTimeout - waited)
	}
	return pendingLeaves{sent: map[ownership.Removal]context.Context{}, inherited: inherited}
}

// removalsOf returns a key for each id by which a LeaveGroup can match a member. A static member needs both, because a
// heartbeat may omit its instance id, and a restart changes its member id.
func removalsOf(groupID, member string, instance *string) (removals []ownership.Removal) {
	if member != "" {
		removals = append(removals, ownership.Removal(keyOf(groupID, member)))
	}
	if instance != nil {
		removals = append(removals, ownership.Removal(keyOf(groupID, "\x00"+*instance)))
	}
	return removals
}

// add makes removals count as in flight until ctx is done.
func (p *pendingLeaves) add(ctx context.Context, removals []ownership.Removal) {
	for _, removal := range removals {
		p.sent[removal] = ctx
	}
}

func (p *pendingLeaves) isEmpty() bool { return len(p.sent) == 0 && !p.hasInherited() }

func (p *pendingLeaves) hasInherited() bool { return len(p.inherited) > 0 }

func (p *pendingLeaves) isInFlight(removal ownership.Removal) bool {
	ctx, sent := p.sent[removal]
	return sent && ctx.Err() == nil
}

// inheritedFor returns how much longer the request of an earlier activation may arrive, or 0 if there is none.
func (p *pendingLeaves) inheritedFor(removal ownership.Removal) time.Duration {
	return max(0, time.Until(p.inherited[removal]))
}

// nextExpiry returns when the next inherited request counts as lost, or limit if that is sooner.
func (p *pendingLeaves) nextExpiry(limit time.Time) time.Time {
	next := limit
	for _, lostAt := range p.inherited {
		if lostAt.After(time.Now()) && lostAt.Before(next) {
			next = lostAt
		}
	}
	return next
}

// updateRecords forgets the finished removals, and records how long each inherited one has been waited for.
func (p *pendingLeaves) updateRecords(state *group.State, editor group.Editor) {
	for removal := range p.sent {
		if !p.isInFlight(removal) {
			delete(p.sent, removal)
		}
	}

	for removal := range ownership.Removals(state) {
		if p.isInFlight(removal) {
			continue
		}
		remaining := p.inheritedFor(removal)
		if remaining == 0 {
			removal.Delete(editor)
			continue
		}

		// The time is rounded, so that most calls change no record.
		waited := leaveTimeout - remaining
		removal.Record(editor, waited.Truncate(recordInterval))
	}
}
