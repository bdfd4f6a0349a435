package ownership

import (
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kerr"
)

const (
	ClaimSession     = 30 * time.Second // the placeholder's session timeout
	DefaultMaxClaims = 4096             // together they take 400 heartbeats a second

	heartbeatInterval = ClaimSession / 3
	heartbeatRetry    = 2 * time.Second
	maxJoining        = 128         // each Join takes a connection, for 3 s if the group is empty
	readFreshFor      = time.Second // how old a Read may be when the claim is made or released
)

// hasFreshClaim reports whether a group's claim is held and cannot have lapsed unnoticed, as while a machine sleeps.
func (m *Machine) hasFreshClaim(id string) bool {
	e := m.entries[id]
	return e != nil && e.claim.isHeld() && m.elapsed(e.claim.confirmedAt) < ClaimSession
}

// unclaim returns a group's claim to the budget. It does not remove the placeholder.
func (m *Machine) unclaim(e *entry) { e.claim.becomeUnclaimed(&m.claims, m.now) }

// nextClaim returns the Join that makes the claim, updates its offer or ends a rebalance, if one is needed. For a group
// that should have no placeholder, it returns a Leave.
func (m *Machine) nextClaim(e *entry, owner Owner) *Action {
	if e.claim.mayBeInGroup() && m.goesUnclaimed(e) {
		m.noteGap(e)
		return leaveAction(e)
	}

	if e.claim.phase == granted {
		if owner.Phase == Local && m.awaitsSubscription(e) {
			return nil
		}
		if owner.isPlainLocal() && m.awaitsCommit(e) {
			return nil
		}
		return m.joinAction(e)
	}

	// During a handover the placeholder does not rejoin, so that Kafka keeps direct consumers parked.
	mayRejoin := e.claim.isHeld() && m.lifecycle == running && owner.Phase == Local
	if mayRejoin && (e.claim.rebalancing || !e.claim.offer.equal(m.offer(e))) {
		return m.joinAction(e)
	}
	return nil
}

// awaitsSubscription reports whether a granted claim waits a moment for the group's first rebalance to end. A
// placeholder that joined without the members' topics and protocol would have to join again. The entry is revisited
// after that moment.
func (m *Machine) awaitsSubscription(e *entry) bool {
	isJoining := m.state.Info(e.id).InUse && !m.isConsuming(e.id)
	return isJoining && m.lifecycle == running && !m.dueOrRevisit(e, e.claim.since.Add(changeDelay))
}

// awaitsCommit reports whether a granted claim waits a moment for the commit that has caused the group's import. A
// Join takes seconds, and the commit's response may have to wait for its Write. The entry is revisited after that moment.
func (m *Machine) awaitsCommit(e *entry) bool {
	return m.lifecycle == running && !m.dueOrRevisit(e, e.demand.commitWokenAt.Add(changeDelay))
}

func leaveAction(e *entry) *Action { return &Action{Kind: Leave, Claim: e.claim.member} }

func (m *Machine) joinAction(e *entry) *Action {
	return &Action{
		Kind:        Join,
		Claim:       e.claim.member,
		Offer:       m.offer(e),
		Predecessor: e.claim.holderID,
		Protocol:    e.claim.protocol,
		Shared:      e.claim.hasWaitingConsumers(),
	}
}

// subscription returns the topics that the placeholder should subscribe to.
func (m *Machine) subscription(e *entry) []string {
	committed, subscribed := m.state.GroupTopics(e.id)

	// Kafka would refuse to describe a KIP-848 group in which the placeholder has a topic that ACLs hide.
	visible := slices.DeleteFunc(committed, func(topic string) bool { return m.cfg.Topics.IsHidden(topic, [16]byte{}) })
	topics := slices.Concat(visible, subscribed)
	slices.Sort(topics)
	topics = slices.Compact(topics)

	// Kafka does not delete offsets in subscribed topics.
	for _, p := range e.sync.toDelete {
		if i, found := slices.BinarySearch(topics, p.Topic); found {
			topics = slices.Delete(topics, i, i+1)
		}
	}
	return topics
}

// finishJoin handles a successful Join, after which the claim is held.
func (m *Machine) finishJoin(e *entry, a *Action, r *Result) {
	// Others may have committed or joined since the last Read. Only a Read under the claim is final.
	if e.claim.hadGap || r.Shared {
		m.invalidate(e)
	}
	if e.claim.renews && m.needsNoClaim(e.id) {
		m.scan.noteRenewal(e.id, m.now)
	}

	e.claim.becomeHeld(&m.claims, m.now, a.Offer, r)
	m.confirmClaim(e, a)
	m.accessRestored(e)

	if e.sync.rejected == nil && e.sync.isUpToDate() {
		m.mirrorSucceeded(e)
	}
}

// confirmClaim notes that the upstream cluster has accepted a request from the placeholder.
func (m *Machine) confirmClaim(e *entry, a *Action) {
	if e.claim.isHeld() {
		e.claim.confirm(a.startedAt, m.now.Add(m.heartbeatIntervalOf(e)))
	}
}

// finishCheck renews the claim after a successful heartbeat.
func (m *Machine) finishCheck(e *entry, a *Action) {
	// A Check without a member has only refreshed topics, and one for an earlier member says nothing about this one.
	if a.Claim.isZero() || a.Claim != e.claim.member {
		return
	}
	m.confirmClaim(e, a)

	// A heartbeat shows that the coordinator is reachable, but not that it would accept what it has rejected.
	if m.failing[e] {
		m.succeed(e)
	}
}

// finishLeave is called once the placeholder is out of the group, which is the last step of a handover.
func (m *Machine) finishLeave(e *entry) {
	e.claim.noteLeft(&m.claims, m.now)
	if m.Owner(e.id).Phase == Vacating {
		m.finishVacating(e)
	}
}

// noteClaim updates the claim from a description of the upstream group.
func (m *Machine) noteClaim(e *entry, g *UpstreamGroup) {
	if e.claim.isHeld() && !g.HasOwnPlaceholder() {
		m.status.ClaimsLost++
		m.lapse(e)
	}

	// The first Read cannot tell who came last. A direct consumer may have stopped, and a live member succeeded it.
	if e.claim.wasRead {
		m.replaceStaticMembers(e, g)
	} else {
		m.state.ExpireDisconnectedInstances(e.id, slices.Collect(maps.Values(g.WaitingInstances)))
	}
	e.claim.noteDescription(g, m.now)
}

// loseClaim discards the placeholder's member id. The group is read again before anything is written.
func (m *Machine) loseClaim(e *entry) {
	e.claim.becomeLeftover(&m.claims, m.now)
	m.invalidate(e)

	// The comparison finds the changes again. Keeping them through an outage would double their memory.
	m.dropChanges(e)
}

// joinRejected handles an error code that is unlikely to pass soon. Plain commits are mirrored without a claim.
func (m *Machine) joinRejected(e *entry, err error) {
	// The first rejection may only mean that a consumer was faster, which the next Read shows.
	if e.claim.rejection == nil {
		e.claim.noteJoinRejected(err, m.now.Add(FirstRetry))
		return
	}

	m.setTrouble(e, "the upstream cluster rejects the group's claim: "+err.Error())
	e.claim.noteJoinRejected(err, m.now.Add(MaxRetry))
}

// IsNotMember reports whether an error means that the placeholder's member id or generation is no longer valid.
func IsNotMember(err error) bool {
	return slices.ContainsFunc([]*kerr.Error{
		kerr.UnknownMemberID, kerr.FencedInstanceID, kerr.IllegalGeneration, kerr.RebalanceInProgress,
		kerr.GroupIDNotFound, kerr.StaleMemberEpoch,
	}, func(code *kerr.Error) bool { return errors.Is(err, code) })
}

// claimRejected handles an error for which IsNotMember is true.
func (m *Machine) claimRejected(e *entry, err error) {
	e.claim.noteNotMember(err)
	if errors.Is(err, kerr.UnknownMemberID) {
		m.status.ClaimsLost++
	}
	if errors.Is(err, kerr.IllegalGeneration) {
		// The group has rebalanced without the placeholder.
		m.noteGap(e)
	}

	// If a new claim is rejected at once, the next one may be too. Without a backoff, the joins would never pause.
	wasJustMade := m.now.Sub(e.claim.since) < FirstRetry && m.now.Sub(e.claim.confirmedAt) < FirstRetry
	if wasJustMade {
		m.fail(e, &Action{Kind: Join, startedAt: m.now}, err)
	}

	m.lapse(e)
}

// noteGap records that others may have used the group, even if the next Read finds the placeholder in it.
func (m *Machine) noteGap(e *entry) {
	if !e.claim.hadGap && !m.Owner(e.id).Phase.IsUpstream() {
		m.edit(func(ed group.Editor) { putGap(ed, e.id) })
	}
	e.claim.hadGap = true
}

// checkLapse abandons a claim whose session may have expired. It runs before each action and each request.
func (m *Machine) checkLapse(e *entry) {
	if !m.mayHaveLapsed(e) {
		return
	}

	if e.claim.isHeld() {
		m.log(slog.LevelInfo, "claim may have expired, checking for upstream changes", e.id)
		m.status.ClaimsLost++
	}

	// A lapse without a failure means that this process was suspended. The upstream cluster has not had time to
	// respond, so requests must not take it for silent and go ahead.
	if e.action != nil && !m.failedRecently(e) {
		e.action.waitingSince = m.now
	}

	m.lapse(e)
}

// mayHaveLapsed reports whether a group relies on a placeholder that has not been confirmed for a whole session. That
// includes a leftover placeholder, and a granted claim that has not been made in time.
func (m *Machine) mayHaveLapsed(e *entry) bool {
	c := &e.claim

	// A denied group is served without a claim anyway.
	reliesOnLeftover := c.leftover && e.obstacle.kind != denied
	reliesOnPlaceholder := c.phase == granted || c.phase == held || reliesOnLeftover
	if !reliesOnPlaceholder || m.elapsed(c.confirmedAt) < ClaimSession {
		return false
	}

	// A placeholder that has yet to join has no session, so its time counts from the grant.
	if c.phase == granted && !c.leftover {
		return m.elapsed(c.since) >= ClaimSession
	}
	return true
}

// hasInheritedClaim reports whether a group without an entry presumably has the previous active sidecar's placeholder.
func (m *Machine) hasInheritedClaim(id string) bool {
	return !m.scan.complete && m.importOf(id).isImported() && m.isMirrored(id) && !m.Owner(id).Phase.IsUpstream()
}

// checkClaim marks a group stale if its placeholder's session may have expired, and returns the group's entry or nil.
// It also checks a group with members that the startup scan has not reached yet.
func (m *Machine) checkClaim(id string) *entry {
	e := m.entries[id]
	if e == nil && m.hasInheritedClaim(id) {
		// The placeholder's last heartbeat may have been a whole interval before this activation.
		mayHaveExpired := m.elapsed(m.startedAt) >= ClaimSession-heartbeatInterval
		if mayHaveExpired && m.state.Info(id).InUse {
			e = m.entryOf(id)
		}
	}

	if e != nil {
		m.checkLapse(e)
	}
	return e
}

// lapse records that others may have used the group, and has it read again. Its requests wait for that, unless a
// deletion is pending or the disk is full.
func (m *Machine) lapse(e *entry) {
	m.loseClaim(e)
	e.claim.noteLapse(m.now, m.nextSequence())
	e.demand.expireImport()

	if record := m.importOf(e.id); record.isImported() {
		m.markStale(e, record)
	}
	m.advanceSoon(e)
}

// markStale records that a mirrored group must be compared before it is served again. Other groups are never compared.
func (m *Machine) markStale(e *entry, record importRecord) {
	if m.isMirrored(e.id) && !m.Owner(e.id).Phase.IsUpstream() {
		m.edit(func(ed group.Editor) { m.putImport(ed, e.id, record.with(stale, m.now.UnixMilli())) })
	}
}
