package ownership

import (
	"errors"
	"time"
)

// ReleaseAll starts releasing every group, because the last sidecar is stopping.
func (m *Machine) ReleaseAll(now time.Time) {
	m.now = now
	m.lifecycle = releasing
	m.releaseStart = m.nextSequence()

	// Every group gets one more attempt at once, whatever it was waiting for.
	for _, e := range m.entries {
		e.retry.reset()
		if e.obstacle.kind == denied {
			e.obstacle.denial = probation
		}
		if e.sync.transactions.uncopied {
			e.sync.transactions.uncopied = false
			m.invalidate(e)
		}
	}
	clear(m.failing)

	// These groups may have unwritten commits, and the others may have left by now.
	for id := range m.scan.untracked {
		if e := m.track(id); e != nil {
			e.usage.phase = usedByOthers
		}
	}

	m.advanceAll()
	if m.cfg.Enabled() {
		m.scan.dueAt = now
	}
}

// nextRelease is next for a group that has nothing left to write while the last sidecar stops.
func (m *Machine) nextRelease(e *entry, record importRecord) *Action {
	if m.keepsClaim(e) || m.mustRemovePlaceholder(e) {
		return m.nextFinalLeave(e)
	}
	if !e.sync.isUpToDate() || !m.isCurrent(e.id, record) {
		return nil
	}

	// A released group cannot be served during an outage, so none is released during one. If there was no placeholder
	// to remove, a Read shows that the upstream cluster responds.
	if m.needsNoClaim(e.id) && e.demand.readStart < m.releaseStart {
		return m.nextRead(e, record)
	}
	if !m.isMirrored(e.id) || !m.mayRelease(e, record) {
		return nil
	}

	// The delay lets the request that has caused an import be served first.
	if m.dueOrRevisit(e, e.demand.imported.since.Add(changeDelay)) {
		m.release(e, record, released)
	}
	return nil
}

// nextFinalLeave ends a group's claim while the last sidecar stops, without releasing its offsets.
func (m *Machine) nextFinalLeave(e *entry) *Action {
	if m.keepsClaim(e) {
		m.unclaim(e)
		return nil
	}
	if m.mustRemovePlaceholder(e) && m.dueOrRevisit(e, m.retryAt(e)) {
		return leaveAction(e)
	}
	return nil
}

// mustRemovePlaceholder reports whether a stop sends a Leave. After a failure, a leftover one is left to expire.
func (m *Machine) mustRemovePlaceholder(e *entry) bool {
	if e.claim.isHeld() {
		return true
	}
	return e.claim.leftover && e.retry.failures == 0 && !e.isDenied()
}

// keepsClaim reports whether the last sidecar leaves the placeholder to expire, because a member is in the middle of a
// transaction. After a restart, only the placeholder can show that the outcome is not another consumer's commit.
func (m *Machine) keepsClaim(e *entry) bool {
	return m.lifecycle == releasing && e.sync.transactions.uncopied && m.state.Info(e.id).Members > 0
}

// hasGivenUp reports whether the last sidecar has tried to release a group, and further attempts would fail too.
func (m *Machine) hasGivenUp(e *entry) bool {
	switch {
	case m.lifecycle != releasing, m.wantsImport(e):
		return false
	case e.isDenied():
		return true
	case e.retry.failures == 0:
		// ReleaseAll has reset the count, so the last attempt has not failed yet.
		return false
	case e.isBlocked():
		return true
	}

	// An outage may still end in time, but a refusal will not.
	isRefused := e.sync.rejected != nil || errors.Is(e.retry.err, errOthers) ||
		e.retry.isRejectedFor(RejectionTimeout, m.now)
	return isRefused && e.obstacle.trouble != ""
}

// hasUnwrittenOffsets reports whether some of a group's commits may not be upstream. Those of a denied group are not
// tracked, so it goes by their time.
func (m *Machine) hasUnwrittenOffsets(e *entry) bool {
	if e.isDenied() {
		return m.committedSince(e.id, e.obstacle.since.Add(-m.cfg.MirrorEvery).UnixMilli())
	}
	return e.sync.isBehind() || e.sync.rejected != nil
}

// ReleaseProgress is the state of ReleaseAll.
type ReleaseProgress struct {
	Groups      int  // that are still being released
	Unwritten   int  // those of them whose offsets may not be upstream
	Unreachable bool // every group being worked on has failed to reach its upstream coordinator
}

// Releasing returns the state of ReleaseAll. Before that is called, it describes what it would have to do.
func (m *Machine) Releasing() ReleaseProgress {
	// The groups that the scan has not reached count as one.
	untracked := len(m.scan.backlog)
	if !m.scan.complete && m.cfg.Enabled() && m.state.Size().Groups > 0 {
		untracked++
	}

	var tracked, failing, unwritten int
	for _, e := range m.entries {
		if !m.delaysStop(e) {
			continue
		}

		tracked++
		if m.failing[e] {
			failing++
		}
		needsComparison := e.sync.phase != known && e.usage.phase != usedByOthers
		if m.isMirrored(e.id) && (e.sync.isBehind() || needsComparison) {
			unwritten++
		}
	}

	return ReleaseProgress{
		Groups:      untracked + tracked,
		Unwritten:   untracked + unwritten,
		Unreachable: failing > 0 && failing == tracked,
	}
}

// delaysStop reports whether the last sidecar has work left for a group.
func (m *Machine) delaysStop(e *entry) bool {
	isWorking := e.action != nil && !e.isRunning(Describe)
	switch {
	case isWorking, e.claim.phase != unclaimed:
		return true
	case !m.isUsed(e.id), e.isDenied(), m.Owner(e.id).Phase.IsUpstream():
		return false
	case e.sync.isBehind():
		return true
	}
	return !m.importOf(e.id).isReleased() && !m.keepsClaim(e)
}
