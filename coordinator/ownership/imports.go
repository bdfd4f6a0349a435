package ownership

import (
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

const (
	// ImportValidFor is how long a read is reused: for a group's first join or commit, a new member
	// of a transactional group, or a topic that was unknown or had pending offsets.
	ImportValidFor = 5 * time.Second

	// silentAfter is how long the upstream cluster must not respond before a request may go ahead. See mayGoAhead.
	silentAfter = time.Second
	// maxImportedID limits group ids. Kafka allows longer ones, but not in all requests that an import needs.
	maxImportedID = 1 << 10
	// unusedImportFor is how long the import record of a group that was never created is kept.
	unusedImportFor = 100 * time.Second
)

// importOf returns a group's import record, as stale if the lapse record applies to it.
func (m *Machine) importOf(id string) importRecord {
	r := decodeImport(m.state.Lookup(group.ImportRecord, id))
	lapsed := m.scan.lapse.holds && r.isImported() && !m.scan.reimported[id]
	if lapsed && m.state.Info(id).Exists && m.isMirrored(id) {
		return r.with(stale, m.scan.lapse.since.UnixMilli())
	}
	return r
}

// putImport writes a group's import record.
func (m *Machine) putImport(ed group.Editor, id string, r importRecord) {
	if r.isImported() {
		m.scan.noteImport(id)
	}
	ed.Put(group.ImportRecord, id, r.encode())
}

// isCurrent reports whether a group's local offsets include all that the upstream cluster has. An import has no effect
// until the group exists, because direct consumers may use the group first.
func (m *Machine) isCurrent(id string, r importRecord) bool {
	isInEffect := r.isImported() && m.state.Info(id).Exists
	return (isInEffect || r.state == deleting) && r.isFrom(m.cfg.UpstreamID())
}

// hasNewestOffsets reports whether a group's local offsets are, as far as is known, at least as new as those upstream.
// It is not enough that the group exists: a consumer of the local offsets topic creates one without an import.
func (m *Machine) hasNewestOffsets(id string, r importRecord) bool {
	switch {
	case !m.state.Info(id).Exists, r.isReleased():
		return false
	case r.state == notImported && m.cfg.LocalOffsetsTopic:
		committed, _ := m.state.GroupTopics(id)
		return len(committed) > 0
	}
	return true
}

// wasCompared reports whether a group's local offsets have ever been compared with this upstream cluster.
func (m *Machine) wasCompared(r importRecord) bool {
	return r.state != notImported && r.isFrom(m.cfg.UpstreamID())
}

// mayServeUnread reports whether a group may continue from its local offsets while the upstream cluster is silent.
func (m *Machine) mayServeUnread(id string, r importRecord) bool {
	return m.wasCompared(r) && m.hasNewestOffsets(id, r)
}

// committedSince reports whether a client has committed for the group after the given Unix milliseconds.
func (m *Machine) committedSince(id string, at int64) bool { return m.lastCommit(id) > at }

// lastCommit returns the Unix milliseconds of a group's newest commit through the sidecars, or 0.
func (m *Machine) lastCommit(id string) (at int64) {
	for o := range m.state.Offsets(id, m.cfg.Topics) {
		if !o.Imported {
			at = max(at, o.CommittedAt)
		}
	}
	return at
}

// mayImport reports whether the sidecars ever read a group upstream.
func (m *Machine) mayImport(id string) bool {
	return isImportableID(id) && m.modeOf(id) != Off
}

func isImportableID(id string) bool { return id != "" && len(id) <= maxImportedID }

// nextImport is next for a local group that is not current, or whose import a request waits for.
func (m *Machine) nextImport(e *entry, owner Owner, record importRecord) *Action {
	// A group is claimed only after its import.
	if e.claim.phase == queued || e.claim.phase == granted {
		m.unclaim(e)
	}

	if m.wantsImport(e) {
		return m.nextRead(e, record)
	}
	if !m.state.Info(e.id).Exists || !m.needsOffsets(e, owner, record) {
		return m.nextWithoutImport(e, owner, record)
	}

	// Before Start, only requests cause imports. One that has failed is retried all the same, because requests stop
	// waiting for it while it keeps failing.
	if m.lifecycle.awaitsStart() && !m.failing[e] {
		m.revisitAt(e, m.now.Add(FirstRetry))
		return nil
	}
	return m.nextRead(e, record)
}

// nextWithoutImport is next for a local group that is not current and need not be, such as a released one, or one that
// was imported but never created. It cleans up after the group.
func (m *Machine) nextWithoutImport(e *entry, owner Owner, record importRecord) *Action {
	// This handover has no offsets to write.
	if owner.Phase == Writing && m.lifecycle == running {
		return m.nextWriting(e)
	}

	// A group that does not exist keeps its claim and its import for a while, because members may be about to join.
	awaitsCreation := !m.state.Info(e.id).Exists && m.lifecycle != releasing
	if e.claim.isHeld() && (!awaitsCreation || m.dueOrRevisit(e, e.usage.at.Add(unusedImportFor))) {
		return leaveAction(e)
	}

	// In the mode Passthrough, only the import record shows that such a group was adopted.
	if awaitsCreation && record.state != notImported && m.Mode(e.id) != Passthrough {
		m.expireUnusedImport(e)
		return nil
	}

	if e.usage.phase == checkingExistence && m.lifecycle == running {
		return m.nextDescribe(e, immediately)
	}
	m.skipChanges(e)
	return nil
}

// expireUnusedImport deletes the records of a group that has not been created within unusedImportFor.
func (m *Machine) expireUnusedImport(e *entry) {
	importedAt := e.demand.imported.since
	if m.dueOrRevisit(e, later(e.usage.at, importedAt).Add(unusedImportFor)) {
		m.editOrRetry(e, func(ed group.Editor) { m.forgetImport(ed, e.id) })
		return
	}

	// A first join creates the group without a record that Observe would see, so poll for it at doubling intervals.
	if m.wasJustImported(e) {
		m.revisitAt(e, m.now.Add(changeDelay+m.now.Sub(importedAt)))
	}
}

// needsOffsets reports whether a group that exists but is not current must be imported without waiting for a request.
func (m *Machine) needsOffsets(e *entry, owner Owner, record importRecord) bool {
	// Such a group was denied before this activation, or its mode was off.
	wasPrivate := record.state == notImported && e.obstacle.kind != denied
	mayHaveUnwrittenCommits := record.state == stale || e.sync.isBehind()

	// A stopping sidecar reads a group only to write its last commits.
	if m.lifecycle == releasing {
		return m.mayImport(e.id) && !wasPrivate && mayHaveUnwrittenCommits
	}

	isAbandoned := e.usage.phase == longUnused || m.now.Sub(e.usage.at) >= forgetAfter
	switch {
	case owner.Phase != Local, e.usage.phase == refreshing, e.isRechecking():
		return true
	case !m.mayImport(e.id):
		return false
	case e.isBlocked() && isAbandoned:
		// Its consumers have moved elsewhere, so polling until the others leave might never end.
		return false
	case wasPrivate:
		return m.isConsuming(e.id)
	}

	info := m.state.Info(e.id)
	return mayHaveUnwrittenCommits || info.InUse || hasStateToSave(info) || e.obstacle.kind == denied
}

// isConsuming reports whether a group has local members that subscribe to upstream topics.
func (m *Machine) isConsuming(id string) bool {
	_, subscribed := m.state.GroupTopics(id)
	return len(subscribed) > 0
}

// forgetImport deletes the records of a group that no longer exists.
func (m *Machine) forgetImport(ed group.Editor, id string) {
	ed.Put(group.ImportRecord, id, nil)
	ed.Put(group.DenialRecord, id, nil)
	ed.DeleteBases(id)

	// A local group has an owner record only if it is transactional. That of a migration must stay.
	if StoredOwner(m.state, id).Phase == Local {
		putOwner(ed, id, Owner{Phase: Local})
	}
}

// nextRead returns a Read of a local group, or nil if the entry must wait for its members or for a slot.
func (m *Machine) nextRead(e *entry, record importRecord) *Action {
	if e.sync.awaitsMembers && m.membersMayReturn(e) {
		return nil
	}
	if !m.acquireSlot(e) {
		return nil
	}
	return m.readAction(e, record)
}

// readAction returns a Read that covers a local group's topics, and those of a request that waits for it.
func (m *Machine) readAction(e *entry, record importRecord) *Action {
	committed, subscribed := m.state.GroupTopics(e.id)
	mayRewind := record.isUnreadSince(m.lastRecovery().at) || m.hasUncheckedRewinds(e.id)
	a := &Action{
		Kind:             Read,
		Claim:            e.claim.member,
		Topics:           append(committed, subscribed...),
		ProbeProtocol:    m.state.Info(e.id).ConsumerProtocol,
		ProbeOffsetTopic: record.state == notImported && m.hasFailedFor(e, probeAfter),
		WithLogStarts:    mayRewind || e.sync.needsLogStarts,
		WithPauses:       m.readsPauses(e, record),
		NeedsPauses:      m.mayLackPauses(e.id, record),
		Fenced:           e.claim.fenced,
	}

	if m.wantsImport(e) {
		a.Topics = append(a.Topics, e.demand.topics...)
		a.TopicIDs = e.demand.topicIDs
		if e.demand.intent == toJoinConsumer {
			a.ProbeProtocol = true
		}
		m.shortenRead(e, a, record)
		return a
	}

	// While the placeholder has stayed in the group, no one else can have deleted an offset or opened a transaction.
	wasProtected := m.isCurrent(e.id, record) && !e.claim.hadGap

	// The last comparison before a release is always a full one.
	precedesRelease := m.now.Sub(e.usage.at) >= m.cfg.IdleAfter
	a.OnlyIfUnclaimed = wasProtected && !m.Owner(e.id).Transactional() && !precedesRelease
	return a
}

// shortenRead saves round trips in a Read that a request waits for.
func (m *Machine) shortenRead(e *entry, a *Action, record importRecord) {
	exists := m.state.Info(e.id).Exists
	a.MayBeOtherType = !exists && e.demand.upstreamType != api.ClassicGroup

	// Such a fetch is relayed. An older broker needs the names of its topics, which only a whole Read looks up.
	isRelayed := e.demand.intent == toFetch && !exists && record.state == notImported
	a.MembersOnly = isRelayed && len(a.TopicIDs) == 0
	if a.MembersOnly {
		a.WithPauses = false
	}

	// A member that joins must see the last commit of one that has just left, so its offsets are read afterwards.
	a.AtOnce = !e.demand.intent.joins() && !e.isBlocked()
}

// finishRead imports a group, compares it, or finds that others have it.
func (m *Machine) finishRead(e *entry, a *Action, r *Result) {
	// The result predates a lapse or the deletion of the group.
	if a.sequence < e.claim.readsAfter {
		return
	}

	owner := m.Owner(e.id)
	if owner.Phase.IsUpstream() {
		m.finishAdoptionRead(e, a, r)
		return
	}

	m.noteClaim(e, &r.Group)
	e.claim.noteProtocolProbe(r)
	if r.Group.IsTaken() {
		m.foundOthers(e, a, r)
		return
	}

	if !m.foundVacant(e, owner, a, r) {
		return
	}
	m.clearObstacle(e)

	// A Read does not end the backoff of another action that the upstream cluster has rejected.
	if m.failing[e] || e.retry.kind == Read {
		m.succeed(e)
	}
	e.demand.satisfyByRead(a.sequence, m.nextSequence(), r.Group.Type, m.now)
}

// foundVacant handles a Read that has found no others in a local group. It merges the offsets, unless the waiting
// request is left to the upstream cluster. It reports false if the group must be read again.
func (m *Machine) foundVacant(e *entry, owner Owner, a *Action, r *Result) bool {
	record := m.importOf(e.id)
	wanted := noIntent
	if m.wantsImport(e) {
		wanted = e.demand.intent
	}

	// A request that has arrived during such a Read may need the offsets.
	if a.MembersOnly {
		return wanted <= toFetch && !m.state.Info(e.id).Exists
	}

	if m.hasNewestOffsets(e.id, record) {
		return m.importOffsets(e, a, r, record, wanted)
	}

	// A KIP-848 group stays upstream until it is adopted, even while it is empty.
	isConsumerGroup := r.Group.Type == api.ConsumerGroup && !r.Group.HasOwnPlaceholder()
	if wanted.joins() && isConsumerGroup && m.mayRelay(e.id) {
		m.relayFromNowOn(e, ConsumerProtocol, &r.Group)
		return true
	}

	if wanted.joins() && m.relayIfExcessive(e, r) {
		return true
	}

	// A request that will be relayed is no reason for an import, and for the claim that follows it.
	if m.servesUpstream(e.id, wanted, r.Group.Type) && !owner.Transactional() {
		isNeededAnyway := m.state.Info(e.id).Exists && m.needsOffsets(e, owner, record)
		if !isNeededAnyway {
			return true
		}
	}
	return m.importOffsets(e, a, r, record, wanted)
}
