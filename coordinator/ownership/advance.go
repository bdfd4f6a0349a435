package ownership

import (
	"context"
	"errors"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kerr"
)

// slowExtraWait is the Config.ExtraWait above which every action is urgent.
const slowExtraWait = 400 * time.Millisecond

// advance starts the entry's next action if one is due, and otherwise sets its timer or forgets it. It derives what to
// do from the state alone, so calling it too often does no harm.
func (m *Machine) advance(e *entry) {
	// Each of the following steps sets the timer again if it waits for a time.
	m.clearTimer(e)
	m.checkLapse(e)
	m.checkHandoverTimeout(e)
	if e.action != nil {
		return
	}

	if a := m.next(e); a != nil {
		e.action = m.start(e, a)
		return
	}

	m.freeSlot(e)
	if !e.willAdvance() && e.slot.queuedIn == nil {
		m.forgetOrRevisit(e)
	}
}

// next returns the action that is due for an entry, or nil. It may change the group's records.
func (m *Machine) next(e *entry) *Action {
	owner := m.Owner(e.id)

	// These phases change the upstream group, so they continue only while the Machine is running.
	migratesUpstream := owner.Phase.IsUpstream() && owner.Phase.isMigrating()
	switch {
	case migratesUpstream && m.lifecycle.awaitsStart():
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil
	case migratesUpstream && m.lifecycle == releasing, m.hasGivenUp(e):
		return m.nextFinalLeave(e)
	}

	switch owner.Phase {
	case Vacating:
		return m.nextVacating(e)
	case Upstream:
		return m.nextRelayed(e, owner)
	case Adopting:
		return m.nextDescribe(e, pollInterval)
	case Claiming:
		return m.nextClaiming(e)
	case Local:
		owner = m.handOverIfAwaited(e)
	case Returning, Writing:
		owner = m.advanceHandover(e, owner)
	}

	if m.awaitsStarts(e, e.id, owner.Phase) {
		if a := m.nextFindStarts(e); a != nil {
			return a
		}
	}
	return m.nextLocal(e, owner)
}

// nextLocal is next for a group whose members, if it has any, are in the sidecars.
func (m *Machine) nextLocal(e *entry, owner Owner) *Action {
	// The heartbeat comes first, so that neither a backoff nor a stream of writes lets the claim lapse.
	if e.claim.isHeld() && m.dueOrRevisit(e, e.claim.heartbeatAt) {
		return &Action{Kind: Check, Claim: e.claim.member}
	}

	m.reimportDaily(e)
	record := m.importOf(e.id)

	m.scheduleRecheck(e, record)
	if e.isDenied() && !e.isRechecking() {
		return nil
	}
	if !m.dueOrRevisit(e, m.retryAt(e)) {
		return nil
	}

	if !m.isCurrent(e.id, record) || (m.wantsImport(e) && !m.writeHasTurn(e)) {
		return m.nextImport(e, owner, record)
	}

	// The remaining steps change the upstream group, which a cluster that may be superseded must not do.
	if m.lifecycle.awaitsStart() {
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil
	}

	m.requestClaim(e, owner)
	if a, busy := m.nextSync(e, owner, record); busy {
		return a
	}
	if a := m.nextClaim(e, owner); a != nil {
		return a
	}

	switch {
	case m.lifecycle == releasing:
		return m.nextRelease(e, record)
	case owner.Phase == Writing:
		return m.nextWriting(e)
	case owner.Phase == Local:
		return m.nextIdle(e, record)
	}
	return nil
}

// start adds an action to the output, with what is needed to tell later whether its result is outdated.
func (m *Machine) start(e *entry, a *Action) *Action {
	a.Group = e.id
	a.startedAt = m.now
	a.waitingSince = m.now
	a.sequence = m.nextSequence()
	a.cluster = m.cfg.UpstreamID()

	// Where actions are slow, the next request is likely to arrive during one.
	a.Urgent = m.isAwaited(e) || a.Kind == ReadPending || m.cfg.ExtraWait() > slowExtraWait

	m.out.Actions = append(m.out.Actions, a)
	return a
}

// Finish reports the result of an action.
func (m *Machine) Finish(now time.Time, a *Action, r *Result) {
	m.now = now
	if a.Kind == ReadPending {
		m.pendingChecks.inFlight--
	}

	e := m.entries[a.Group]
	if e != nil && e.pending.action == a {
		m.finishReadPending(e, r)
		return
	}

	// The action was discarded while it was in flight.
	if e == nil || e.action != a {
		return
	}

	e.action = nil
	e.lastKind = a.Kind
	m.finish(e, a, r)
	if m.isAwaited(e) {
		m.wake(e.id)
	}
	m.advance(e)
	m.dispatch()
}

// finish decides whether an action counts as a success, a failure or a lapse.
func (m *Machine) finish(e *entry, a *Action, r *Result) {
	// Unless a first Join has taken a placeholder over, the group was open until then. Even a failed Join may have
	// added one, which would hide that from the next Read.
	isFirstJoin := a.Kind == Join && a.Claim.isZero()
	if isFirstJoin && !r.TookOver && !api.IsCoordinatorMoving(r.Err) {
		m.noteGap(e)
	}
	if a.Kind == Write && r.Err == nil {
		m.confirmWrite(e, a, r)
	}

	switch {
	case a.Kind == Describe && e.usage.phase == checkingExistence:
		m.finishExistenceCheck(e, a, r)
	case r.Group.ReadDenied && m.needsReadACL(e, a):
		m.actionFailed(e, a, &Result{Err: kerr.GroupAuthorizationFailed})
	case m.outlastedSession(a, r):
		m.lapse(e)
	case a.Kind == Check && errors.Is(r.Err, kerr.RebalanceInProgress):
		m.noteRebalance(e, a)
	case r.Err != nil:
		m.actionFailed(e, a, r)
	default:
		m.actionSucceeded(e, a, r)
	}
}

// needsReadACL reports whether an action that itself needs only the Describe ACL leads to a step that needs Read.
func (m *Machine) needsReadACL(e *entry, a *Action) bool {
	switch a.Kind {
	case Describe:
		// An adoption removes the upstream members.
		return m.Owner(e.id).awaitsAdoption()
	case Read:
		// The sidecars claim and write a group that they have, or that a join or commit is about to create.
		return m.cfg.RequireImport && (e.demand.intent > toFetch || m.state.Info(e.id).Exists)
	}
	return false
}

// outlastedSession reports whether a result is so late that the placeholder may have expired while it was on its way.
func (m *Machine) outlastedSession(a *Action, r *Result) bool {
	if a.Kind == Describe || m.elapsed(a.startedAt) < ClaimSession {
		return false
	}

	// A first Join gets such an error if the process was suspended between JoinGroup and SyncGroup.
	expiredDuringJoin := a.Claim.isZero() && IsNotMember(r.Err)
	return r.Err == nil || expiredDuringJoin
}

func (m *Machine) actionSucceeded(e *entry, a *Action, r *Result) {
	switch a.Kind {
	case Describe:
		m.finishDescribe(e, a, r)
	case FindStarts:
		m.finishFindStarts(e, a, r)
	case Read:
		m.finishRead(e, a, r)
	case Check:
		m.finishCheck(e, a)
	case Join:
		m.finishJoin(e, a, r)
	case Write:
		m.finishWrite(e, a, r)
	case Leave:
		m.finishLeave(e)
	case DeleteOffsets, DeleteGroup:
		m.finishDelete(e, a, r)
	case WriteConfig:
		m.finishWriteConfig(e, r.ConfigErr)
	case WritePauses:
		m.finishWritePauses(e, a, r.ConfigErr)
	}
}

// actionFailed handles an error for a whole action.
func (m *Machine) actionFailed(e *entry, a *Action, r *Result) {
	actedAsMember := !a.Claim.isZero() && a.Kind != Read
	if actedAsMember && IsNotMember(r.Err) {
		m.claimRejected(e, r.Err)
		return
	}

	switch a.Kind {
	case Join, Write:
		// The request may still arrive. The next Join fences it.
		m.loseClaim(e)
	case Check, Leave:
		// A late one does no harm, so the claim outlasts a short outage.
		if api.IsRejection(r.Err) {
			m.loseClaim(e)
		} else if a.Kind == Check {
			e.claim.retryHeartbeat(m.now)
		}
	case DeleteGroup, DeleteOffsets:
		// Others may use the group before the next attempt.
		m.invalidate(e)
	}

	// This sidecar has cancelled the action, which says nothing about the upstream cluster.
	if errors.Is(r.Err, context.Canceled) {
		return
	}

	// Such a Join has a backoff of its own, so that writes continue.
	isRejectedJoin := a.Kind == Join && api.IsRejection(r.Err) && !api.IsDenied(r.Err) && !IsNotMember(r.Err)
	if isRejectedJoin && m.Owner(e.id).Phase == Local {
		m.joinRejected(e, r.Err)
		return
	}

	m.fail(e, a, r.Err)
	m.classifyFailure(e, a, r)
}
