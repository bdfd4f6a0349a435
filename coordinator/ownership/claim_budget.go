package ownership

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// claimPriority selects the queue in which a group waits for a claim.
type claimPriority uint8

const (
	withoutMembers claimPriority = iota
	withMembers
)

func priorityOf(info group.Info) claimPriority {
	if info.InUse {
		return withMembers
	}
	return withoutMembers
}

// claimBudget limits the number of claims. Groups without members may use three quarters of it.
type claimBudget struct {
	// inPhase counts the claims in each phase except unclaimed.
	inPhase [held + 1]int

	// The queues may include entries that no longer wait.
	withMembers    []*entry
	withoutMembers []*entry
}

// count records that a claim changes its phase.
func (b *claimBudget) count(from, to claimPhase) {
	if from != unclaimed {
		b.inPhase[from]--
	}
	if to != unclaimed {
		b.inPhase[to]++
	}
}

func (b *claimBudget) enqueue(e *entry, priority claimPriority, now time.Time) {
	e.claim.becomeQueued(b, now, priority)
	if priority == withMembers {
		b.withMembers = append(b.withMembers, e)
	} else {
		b.withoutMembers = append(b.withoutMembers, e)
	}
}

// prune removes the entries that no longer wait in their queue. At the claim limit, nothing else would.
func (b *claimBudget) prune() {
	b.withMembers = slices.DeleteFunc(b.withMembers, func(e *entry) bool { return e.claim.phase != queued })
	b.withoutMembers = slices.DeleteFunc(b.withoutMembers, func(e *entry) bool {
		return e.claim.phase != queued || e.claim.priority == withMembers
	})
}

// atClaimLimit reports whether there is no claim left for a group with or without members.
func (m *Machine) atClaimLimit(priority claimPriority) bool {
	limit := m.cfg.MaxClaims
	if priority == withoutMembers {
		limit = limit * 3 / 4
	}
	return m.claims.inPhase[granted]+m.claims.inPhase[held] >= limit
}

// requestClaim queues or grants a claim if the group needs one, and withdraws the request if it no longer does.
func (m *Machine) requestClaim(e *entry, owner Owner) {
	if e.claim.isHeld() {
		return
	}

	info := m.state.Info(e.id)
	if !m.wantsClaim(e, info) {
		m.unclaim(e)
		return
	}
	if e.claim.phase == granted {
		return
	}

	// A handover has little time, so it ignores the pause after a rejected Join.
	if owner.Phase == Local && !m.dueOrRevisit(e, e.claim.retryAt) {
		return
	}

	priority := priorityOf(info)
	switch {
	case m.skipsClaimQueue(e, owner, priority):
		m.grant(e)
	case e.claim.phase == unclaimed, priority > e.claim.priority:
		m.claims.enqueue(e, priority, m.now)
	}
}

// wantsClaim reports whether a group without a claim should get one. The entry is revisited when time changes that.
func (m *Machine) wantsClaim(e *entry, info group.Info) bool {
	if !info.Exists {
		return false
	}

	// A stopping sidecar makes no new claims, unless it needs one to write to a group that is not empty.
	if m.lifecycle == releasing && !e.claim.hasWaitingConsumers() {
		return false
	}
	return !m.isUnusedImport(e, info) && !m.goesUnclaimed(e)
}

// skipsClaimQueue reports whether a group is granted its claim at once.
func (m *Machine) skipsClaimQueue(e *entry, owner Owner, priority claimPriority) bool {
	// Handovers, transactions and the daily refresh cannot do without a claim, so they may exceed the limit.
	if !owner.isPlainLocal() || e.claim.hasWaitingConsumers() || e.usage.phase == refreshing {
		return true
	}

	// Below the limit, the queue only spreads out slow joins, and a takeover is fast.
	return e.claim.canTakeOver() && e.sync.phase == known && !m.atClaimLimit(priority)
}

// grant lets the placeholder join. Others may have used the group while it waited, so it is read again.
func (m *Machine) grant(e *entry) {
	e.claim.becomeGranted(&m.claims, m.now)
	if !e.isRunning(Read) && m.now.Sub(e.sync.vacantAt) > readFreshFor {
		m.invalidate(e)
	}
}

// grantClaims serves the queues: first groups with members, then the others, most recent first.
func (m *Machine) grantClaims() {
	budget := &m.claims
	for len(budget.withMembers) > 0 && !m.atClaimLimit(withMembers) && budget.inPhase[granted] < maxJoining {
		m.grantQueued(popFirst(&budget.withMembers))
	}
	for len(budget.withoutMembers) > 0 && !m.atClaimLimit(withoutMembers) && budget.inPhase[granted] < maxJoining/2 {
		m.grantQueued(popLast(&budget.withoutMembers))
	}
}

// grantQueued grants the claim of an entry that was taken from a queue, unless it has stopped waiting.
func (m *Machine) grantQueued(e *entry) {
	if e.claim.phase == queued {
		m.grant(e)
		m.advance(e)
	}
}
