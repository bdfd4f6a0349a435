package ownership

import (
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// An unused group is released once its offsets are upstream, so that Kafka shows it as Empty and its tools can reset
// it. The Machine then keeps only its id. Its upstream offsets expire some time after the last member has left, so the
// placeholder joins it once a day.
const (
	DefaultIdleAfter = time.Minute    // a consumer that restarts within this time does not need Kafka
	RefreshEvery     = 24 * time.Hour // also the interval at which the offsets of claimed groups are rewritten

	unclaimedIdleAfter = 10 * time.Second // replaces IdleAfter for a group that has no claim because of the limit
)

// isUnused reports whether a group without members is due to be released.
func (m *Machine) isUnused(e *entry) bool {
	switch {
	case e.usage.phase != inUse:
		return true
	case e.claim.phase == queued && m.atClaimLimit(withoutMembers):
		return m.dueOrRevisit(e, e.usage.at.Add(unclaimedIdleAfter))
	case e.claim.phase == queued:
		m.revisitAt(e, m.now.Add(unclaimedIdleAfter/2))
	}
	return m.dueOrRevisit(e, e.usage.at.Add(m.cfg.IdleAfter))
}

// isUnusedImport reports whether a group whose offsets are not mirrored can do without its claim.
func (m *Machine) isUnusedImport(e *entry, info group.Info) bool {
	return !m.isMirrored(e.id) && !info.InUse && !info.Controlled && m.Owner(e.id).Phase == Local && m.isUnused(e)
}

// nextIdle releases a group that is up to date upstream and no longer used.
func (m *Machine) nextIdle(e *entry, record importRecord) *Action {
	info, s := m.state.Info(e.id), &e.sync
	switch {
	case info.InUse, info.Controlled:
		e.usage.touch(m.now)
	case !m.isMirrored(e.id):
		if e.claim.isHeld() && (!info.Exists || m.isUnused(e)) {
			return leaveAction(e)
		}
	case !info.Exists, !m.isUnused(e), !m.dueOrRevisit(e, e.demand.until):
	case !m.mayRelease(e, record) || len(s.changes) > 0 || s.transactions.uncopied || e.obstacle.kind == denied:
		m.revisitAt(e, m.now.Add(MaxRetry))
	case m.now.Sub(s.readAt) > readFreshFor:
		m.invalidate(e)
		m.advanceAt(e, m.now)
	case e.usage.phase == usedByOthers:
		m.release(e, record, released)
	default:
		m.release(e, record, idle)
	}
	return nil
}

// mayRelease reports whether the upstream cluster is known to have all of a group's offsets. At its next use, one that
// is missing upstream counts as deleted. An unchecked rewind may still change an offset.
func (m *Machine) mayRelease(e *entry, record importRecord) bool {
	return record.state != deleting && e.sync.rejected == nil && !m.hasUncheckedRewinds(e.id)
}

// release records that the upstream offsets apply at the group's next use. The placeholder leaves afterwards.
func (m *Machine) release(e *entry, record importRecord, state importState) {
	at := max(m.now.UnixMilli(), m.lastCommit(e.id)) // a sidecar whose clock is ahead may have stamped that commit
	if !m.editOrRetry(e, func(ed group.Editor) {
		m.putImport(ed, e.id, record.with(state, at))
		ed.DeleteBases(e.id) // they equal the local offsets
		// In other modes, only that record makes its next reset or deletion reach the upstream cluster.
		if m.lifecycle != releasing && m.Owner(e.id) == (Owner{Local, Transactions}) && m.Mode(e.id) >= MirrorOffsets {
			putOwner(ed, e.id, Owner{Phase: Local})
		}
	}) {
		return
	}
	if state == idle {
		m.addIdle(idleGroup{e.id, at})
	}
	e.demand.expireImport()
	if m.lifecycle != releasing {
		e.pending, e.usage.phase = pending{action: e.pending.action}, inUse
	}
	m.advanceAt(e, m.now)
}

// unrelease lets a released group accept commits without an import. Its local offsets become the base.
func (m *Machine) unrelease(e *entry, record importRecord) {
	offsets := slices.DeleteFunc(slices.Collect(m.state.Offsets(e.id, m.cfg.Topics)),
		func(o group.Offset) bool { return !record.covers(o) })
	m.edit(func(ed group.Editor) {
		ed.DeleteBases(e.id)
		ed.RecordStored(e.id, offsets)
	})
	m.markStale(e, record)
}

// finishExistenceCheck deletes a released group that the upstream cluster no longer has. The
// group stays if it has been used since, or has state that only the sidecars keep.
func (m *Machine) finishExistenceCheck(e *entry, a *Action, r *Result) {
	if r.Err != nil && !api.IsRejection(r.Err) {
		m.fail(e, a, r.Err)
		return
	}
	m.succeed(e)
	e.usage.phase = inUse
	record, info := m.importOf(e.id), m.state.Info(e.id)
	deleted := r.Err == nil && r.Group.Type == api.NoGroup && a.cluster != "" && a.cluster == string(record.cluster)
	unused := record.isReleased() && !info.InUse && !m.committedSince(e.id, record.at) && !m.isAwaited(e)
	hasLocalState := info.Controlled || m.hasLocalTopicOffset(e.id) || m.Owner(e.id).Phase != Local
	if deleted && unused && !hasLocalState && m.forgetGroup(e.id) {
		m.log(slog.LevelInfo, "deleted a released group that no longer exists upstream", e.id)
	}
}

// ReleaseAll starts releasing every group, because the last sidecar is stopping.
func (m *Machine) ReleaseAll(now time.Time) {
	m.now, m.lifecycle, m.releaseStart = now, releasing, m.nextSequence()
	for _, e := range m.entries {
		if e.obstacle.kind == denied {
			e.obstacle.denial = probation // once more
		}
		e.retry.reset()
		if e.sync.transactions.uncopied {
			e.sync.transactions.uncopied = false
			m.invalidate(e)
		}
	}
	clear(m.failing)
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

// nextRelease is next for a group that is up to date upstream, or cannot be, while the last sidecar stops.
func (m *Machine) nextRelease(e *entry, record importRecord) *Action {
	if m.keepsClaim(e) {
		m.unclaim(e)
		return nil
	}
	if e.claim.isHeld() || e.claim.leftover && e.retry.failures == 0 && !m.isDenied(e) {
		if !m.dueOrRevisit(e, m.retryAt(e)) {
			return nil
		}
		return leaveAction(e)
	}
	upToDate := e.sync.phase == known && !e.sync.isBehind() && m.isCurrent(e.id, record)
	// A released group cannot be served during an outage. Without a placeholder to remove, a Read shows that there is none.
	if upToDate && m.needsNoClaim(e.id) && e.demand.readStart < m.releaseStart {
		if !m.acquireSlot(e) {
			return nil
		}
		return m.readAction(e, record)
	}
	// The delay lets the request that has caused an import be served first.
	if upToDate && m.isMirrored(e.id) && m.mayRelease(e, record) && m.dueOrRevisit(e, e.demand.imported.since.Add(changeDelay)) {
		m.release(e, record, released)
	}
	return nil
}

// keepsClaim reports whether the last sidecar leaves the placeholder to expire, because a member is in the middle of a
// transaction. After a restart, only the placeholder can show that the outcome is not another consumer's commit.
func (m *Machine) keepsClaim(e *entry) bool {
	return m.lifecycle == releasing && e.sync.transactions.uncopied && m.state.Info(e.id).Members > 0
}

// hasGivenUp reports whether the last sidecar has tried to release a group, and further attempts would fail too.
func (m *Machine) hasGivenUp(e *entry) bool {
	if m.lifecycle != releasing || m.wantsImport(e) {
		return false
	}
	rejected := e.sync.rejected != nil || errors.Is(e.retry.err, errOthers) ||
		api.IsRejection(e.retry.err) && m.now.Sub(e.retry.since) >= RejectionTimeout
	return m.isDenied(e) || e.retry.failures > 0 && (e.obstacle.trouble != "" && rejected || e.isBlocked())
}

// hasUnwrittenOffsets reports whether some of a group's commits may not be upstream. Those of a denied group are not
// tracked, so it goes by their time.
func (m *Machine) hasUnwrittenOffsets(e *entry) bool {
	if m.isDenied(e) {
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
	p := ReleaseProgress{Unwritten: len(m.scan.backlog)}
	if !m.scan.complete && m.cfg.Enabled() && m.state.Size().Groups > 0 {
		p.Unwritten++
	}
	p.Groups = p.Unwritten
	tracked, failing := 0, 0
	for _, e := range m.entries {
		nothingToRelease := !m.isUsed(e.id) || m.isDenied(e) || m.Owner(e.id).Phase.IsUpstream() ||
			(m.importOf(e.id).isReleased() || m.keepsClaim(e)) && !e.sync.isBehind()
		if nothingToRelease && (e.action == nil || e.isRunning(Describe)) && e.claim.phase == unclaimed {
			continue
		}
		tracked++
		if m.failing[e] {
			failing++
		}
		if m.isMirrored(e.id) && (e.sync.isBehind() || e.sync.phase != known && e.usage.phase != usedByOthers) {
			p.Unwritten++
		}
	}
	p.Groups += tracked
	p.Unreachable = failing > 0 && failing == tracked
	return p
}
