package ownership

import (
	"log/slog"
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

// nextIdle releases a group that is up to date upstream and no longer used.
func (m *Machine) nextIdle(e *entry, record importRecord) *Action {
	info := m.state.Info(e.id)
	if info.InUse || hasStateToSave(info) {
		e.usage.touch(m.now)
		return nil
	}

	// The upstream cluster lacks the offsets of an unmirrored group, so that only gives up its claim.
	if !m.isMirrored(e.id) {
		if e.claim.isHeld() && (!info.Exists || m.isUnused(e)) {
			return leaveAction(e)
		}
		return nil
	}

	// A request that may still be waiting is about to use the group.
	if info.Exists && m.isUnused(e) && m.dueOrRevisit(e, e.demand.until) {
		m.releaseIfEqual(e, record)
	}
	return nil
}

// releaseIfEqual releases an unused group once a recent Read shows that both sides have the same offsets.
func (m *Machine) releaseIfEqual(e *entry, record importRecord) {
	mayDiffer := len(e.sync.changes) > 0 || e.sync.transactions.uncopied || e.obstacle.kind == denied
	switch {
	case mayDiffer || !m.mayRelease(e, record):
		m.revisitAt(e, m.now.Add(MaxRetry))
	case m.now.Sub(e.sync.readAt) > readFreshFor:
		m.invalidate(e)
		m.advanceAt(e, m.now)
	case e.usage.phase == usedByOthers:
		// They keep its offsets from expiring, so it needs no daily refresh.
		m.release(e, record, released)
	default:
		m.release(e, record, idle)
	}
}

// mayRelease reports whether the upstream cluster is known to have all of a group's offsets. At its next use, one that
// is missing upstream counts as deleted. An unchecked rewind may still change an offset.
func (m *Machine) mayRelease(e *entry, record importRecord) bool {
	return record.state != deleting && e.sync.rejected == nil && !m.hasUncheckedRewinds(e.id)
}

// release records that the upstream offsets apply at the group's next use. The placeholder leaves afterwards.
func (m *Machine) release(e *entry, record importRecord, state importState) {
	// The release must cover the last commit, which a sidecar whose clock is ahead may have stamped.
	at := max(m.now.UnixMilli(), m.lastCommit(e.id))
	isStopping := m.lifecycle == releasing

	stored := m.editOrRetry(e, func(ed group.Editor) {
		m.putImport(ed, e.id, record.with(state, at))

		// The bases equal the local offsets.
		ed.DeleteBases(e.id)

		// An unused group stops being transactional, unless its mode does not mirror. Then only the owner record makes
		// its next reset or deletion reach the upstream cluster.
		if !isStopping && m.Owner(e.id) == (Owner{Local, Transactions}) && m.Mode(e.id) >= MirrorOffsets {
			putOwner(ed, e.id, Owner{Phase: Local})
		}
	})
	if !stored {
		return
	}

	if state == idle {
		m.addIdle(idleGroup{id: e.id, since: at})
	}
	e.demand.expireImport()
	if !isStopping {
		e.pending.forgetResults()
		e.usage.phase = inUse
	}
	m.advanceAt(e, m.now)
}

// unrelease lets a released group accept commits without an import. Its local offsets become the base.
func (m *Machine) unrelease(e *entry, record importRecord) {
	var bases []group.Offset
	for o := range m.state.Offsets(e.id, m.cfg.Topics) {
		if record.covers(o) {
			bases = append(bases, o)
		}
	}

	m.edit(func(ed group.Editor) {
		ed.DeleteBases(e.id)
		ed.RecordStored(e.id, bases)
	})
	m.markStale(e, record)
}

// finishExistenceCheck deletes a released group that the upstream cluster no longer has. The
// group stays if it has been used since, or has state that only the sidecars keep.
func (m *Machine) finishExistenceCheck(e *entry, a *Action, r *Result) {
	// The check is repeated after an outage, but not after a rejection.
	if r.Err != nil && !api.IsRejection(r.Err) {
		m.fail(e, a, r.Err)
		return
	}
	m.succeed(e)
	e.usage.phase = inUse

	// Any other cluster would lack the group without having deleted it.
	record := m.importOf(e.id)
	isSameCluster := a.cluster != "" && a.cluster == string(record.cluster)
	wasDeleted := r.Err == nil && r.Group.Type == api.NoGroup && isSameCluster

	info := m.state.Info(e.id)
	isUnused := record.isReleased() && !info.InUse && !m.committedSince(e.id, record.at) && !m.isAwaited(e)
	hasLocalState := info.Controlled || m.hasLocalTopicOffset(e.id) || m.Owner(e.id).Phase != Local
	if !wasDeleted || !isUnused || hasLocalState {
		return
	}

	if !m.forgetGroup(e.id) {
		return
	}
	m.log(slog.LevelInfo, "deleted a released group that no longer exists upstream", e.id)
}
