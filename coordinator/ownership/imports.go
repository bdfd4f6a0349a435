package ownership

import (
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// ImportValidFor is how long a read is reused: for a group's first join or commit, a new member
	// of a transactional group, or a topic that was unknown or had pending offsets.
	ImportValidFor = 5 * time.Second

	silentAfter     = time.Second       // a request may then be served from local offsets; see mayGoAhead
	maxImportedID   = 1 << 10           // Kafka allows longer group ids, but not in all requests that an import needs
	unusedImportFor = 100 * time.Second // until the import record of a group that was never created is deleted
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

func (m *Machine) putImport(ed group.Editor, id string, r importRecord) {
	if m.scan.lapse.holds && r.isImported() {
		m.scan.reimported[id] = true
	}
	ed.Put(group.ImportRecord, id, r.encode())
}

// isCurrent reports whether a group's local offsets include all that the upstream cluster has. An import has no effect
// until the group exists, because direct consumers may use the group first.
func (m *Machine) isCurrent(id string, r importRecord) bool {
	return (r.state == deleting || r.isImported() && m.state.Info(id).Exists) && r.isFrom(m.cfg.UpstreamID())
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

// committedSince reports whether a client has committed for the group after the given Unix milliseconds.
func (m *Machine) committedSince(id string, at int64) bool { return m.lastCommit(id) > at }

func (m *Machine) lastCommit(id string) (at int64) {
	for o := range m.state.Offsets(id, m.cfg.Topics) {
		if !o.Imported {
			at = max(at, o.CommittedAt)
		}
	}
	return at
}

// needsImport reports whether a request cannot be served locally until its group has been read upstream.
func (m *Machine) needsImport(e *entry, id string, req kmsg.Request, record importRecord) bool {
	wanted := intentOf(req)
	if wanted == noIntent { // a member's heartbeat must not succeed if others have its partitions
		traits := api.TraitsOf(req)
		outdated := record.state == stale || record.isReleased() && m.lifecycle != releasing
		return outdated && (traits.Heartbeat || traits.Waits) && m.state.Info(id).Members > 0 &&
			!m.isDenied(e) && m.modeOf(id) != Off
	}
	awaitsRead := m.addsTransactionalMember(id, req) && (e == nil || m.now.Sub(e.sync.readAt) >= ImportValidFor)
	if m.isCurrent(id, record) && !e.isBlocked() && !awaitsRead {
		return false
	}
	fetchesNewGroup := wanted == toFetch && !m.state.Info(id).Exists // others may have committed since the import
	if m.isDenied(e) || m.wasJustImported(e) && !fetchesNewGroup {
		return false
	}
	return m.mayImport(id) && !m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

func (m *Machine) mayImport(id string) bool {
	return id != "" && len(id) <= maxImportedID && m.modeOf(id) != Off
}

// routeImport decides on a request for which needsImport is true. Without the upstream offsets, a client would skip
// or repeat records, so the request waits and then gets an error that clients retry.
func (m *Machine) routeImport(r *Request, record importRecord) Decision {
	wanted, newest := intentOf(r.Body), m.hasNewestOffsets(r.Group, record)
	if wanted == toFetch && record.state == idle {
		if m.startsConsuming(r.Body) {
			m.edit(func(ed group.Editor) { ed.Touch(r.Group, "") })
		}
		return Decision{Verdict: RelayOnce}
	}
	e := m.entryOf(r.Group)
	e.obstacle.noteAsked(m.now)
	if r.Wait.Ticket != 0 && e.demand.readEnd > r.Wait.Ticket && !m.isActiveTransactional(e.id) {
		if d, decided := m.routeAfterRead(e, wanted, newest); decided {
			if e.isBlocked() && e.demand.intent == wanted { // other requests that still need a Read ask for it again
				e.demand.intent = noIntent
			}
			return d
		}
	}
	until := m.waitUntil(r)
	if wanted == toJoinConsumer && e.obstacle.hasClassicReaders() {
		until = earlier(until, r.Wait.Since.Add(quirks.MaxHeartbeatWait))
	}
	if newest && m.mayGoAhead(e, r) {
		since, silent := m.silentSince(e)
		if silent && m.now.Sub(since) >= silentAfter {
			if !m.state.Info(e.id).InUse { // groups with members are retried often anyway
				e.retry.shorten()
			}
			m.advanceSoon(e)
			return Decision{Verdict: Serve}
		}
		until = earlier(until, since.Add(silentAfter))
	}
	if !m.now.Before(until) {
		if wanted == toFetch {
			e.demand.noteTimedOutFetch(r, m.now)
		}
		m.advanceSoon(e)
		return m.importTimedOut(e, r, wanted)
	}
	return m.awaitImport(e, r, until)
}

// mayGoAhead reports whether a request may be served from the local offsets if the upstream cluster is silent.
func (m *Machine) mayGoAhead(e *entry, r *Request) bool {
	if m.mustBeCompared(r) {
		return false
	}
	return !e.isBlocked() && !m.addsTransactionalMember(e.id, r.Body) && !m.startsWithoutOffset(r)
}

// awaitImport is like await, and has the group read.
func (m *Machine) awaitImport(e *entry, r *Request, until time.Time) Decision {
	d := &e.demand
	if !m.isAwaited(e) {
		d.intent = noIntent
	}
	wanted := intentOf(r.Body)
	if wanted.joins() || api.MemberOf(r.Body) != "" {
		e.claim.wantedUntil = m.now.Add(membersExpectedFor)
	}
	if wanted >= d.intent {
		d.intent = max(wanted, toFetch)
		d.topics, d.topicIDs = group.TopicsOf(r.Body, m.cfg.Topics), group.UnnamedTopics(r.Body, m.cfg.Topics)
	}
	return m.await(e, r, until)
}

// startsWithoutOffset reports whether a request starts a group without live members on a partition that has no local
// offset. Others may have committed one upstream while the group was not claimed.
func (m *Machine) startsWithoutOffset(r *Request) bool {
	for p := range m.partitionsOf(r) {
		if o, ok := m.state.Offset(r.Group, p, m.cfg.Topics); (!ok || o.Offset < 0) && !m.isLocalTopic(p.Topic) {
			return !m.hasHeardFromMember(r.Group)
		}
	}
	return false
}

// partitionsOf iterates over the partitions that a fetch names or a join subscribes to. An unknown topic has one.
func (m *Machine) partitionsOf(r *Request) iter.Seq[group.Partition] {
	return func(yield func(group.Partition) bool) {
		if fetch, ok := r.Body.(*kmsg.OffsetFetchRequest); ok {
			topics, _ := fetchedTopics(fetch, r.Group)
			for _, t := range topics {
				for _, i := range t.Partitions {
					if !yield(group.Partition{Topic: m.topicName(t.Topic, t.TopicID), Index: i}) {
						return
					}
				}
			}
			return
		}
		for _, topic := range group.TopicsOf(r.Body, m.cfg.Topics) {
			_, partitions, _ := m.cfg.Topics.Topic(topic)
			for i := range max(partitions, 1) {
				if !yield(group.Partition{Topic: topic, Index: i}) {
					return
				}
			}
		}
	}
}

// routeAfterRead decides on a request whose group was read while it waited, and was not imported.
func (m *Machine) routeAfterRead(e *entry, wanted intent, newest bool) (Decision, bool) {
	switch kind := e.obstacle.kind; {
	case wanted == noIntent:
		return Decision{Verdict: Serve}, true
	case kind == otherType && wanted.joins():
		return m.rejectOtherType(e, wanted, e.obstacle.group), true
	case kind == otherType && (wanted == toFetch || m.isMirrored(e.id) || e.obstacle.group.Type != api.ConsumerGroup),
		kind == otherMembers && !wanted.joins() && m.isMirrored(e.id):
		return Decision{Verdict: RelayOnce}, true
	case !e.isBlocked() && !newest && m.servesUpstream(e.id, wanted, e.demand.upstreamType):
		return Decision{Verdict: RelayOnce}, true
	}
	return Decision{}, false
}

// servesUpstream reports whether a request for a group that the sidecars do not use is left to the upstream cluster.
func (m *Machine) servesUpstream(id string, wanted intent, upstream api.GroupType) bool {
	return wanted == toFetch || wanted == toCommit && upstream == api.ConsumerGroup && m.isMirrored(id)
}

// silentSince returns since when attempts to reach the upstream cluster have been failing or outstanding. If there are
// none, it returns the current time and false.
func (m *Machine) silentSince(e *entry) (time.Time, bool) {
	switch {
	case m.failedRecently(e):
		return e.retry.since, true
	case e.action != nil && e.action.Kind != Join:
		return e.action.waitingSince, true
	case e.slot.queuedIn != nil && m.isStalled(e.slot.queuedIn):
		return e.slot.since, true
	}
	return m.now, false
}

func (m *Machine) importTimedOut(e *entry, r *Request, wanted intent) Decision {
	switch {
	case wanted == noIntent:
		return Decision{Verdict: Serve}
	case e.obstacle.hasClassicReaders():
		return rejectForOthers(e.obstacle.kind, e.obstacle.group, r.Body)
	}
	return timeout(r.Body)
}

// nextImport is next for a local group that is not current, or whose import a request waits for.
func (m *Machine) nextImport(e *entry, owner Owner, record importRecord) *Action {
	if e.claim.phase == queued || e.claim.phase == granted {
		m.unclaim(e)
	}
	switch info := m.state.Info(e.id); {
	case m.wantsImport(e), info.Exists && m.needsOffsets(e, owner, record):
		if m.lifecycle.awaitsStart() && !m.wantsImport(e) && !m.failing[e] { // requests do not wait while retries keep failing
			m.revisitAt(e, m.now.Add(FirstRetry))
		} else if m.acquireSlot(e) {
			return m.readAction(e, record)
		}
	case owner.Phase == Writing && m.lifecycle == running: // it has no offsets
		return m.nextWriting(e)
	case e.claim.isHeld() && (info.Exists || m.lifecycle == releasing || m.dueOrRevisit(e, e.usage.at.Add(unusedImportFor))):
		return leaveAction(e)
	case !info.Exists && record.state != notImported && m.lifecycle != releasing && m.Mode(e.id) != Passthrough:
		if m.dueOrRevisit(e, later(e.usage.at, e.demand.imported.since).Add(unusedImportFor)) {
			m.editOrRetry(e, func(ed group.Editor) { m.forgetImport(ed, e.id) })
		} else if m.wasJustImported(e) {
			m.revisitAt(e, m.now.Add(changeDelay+m.now.Sub(e.demand.imported.since))) // a first join has no record yet
		}
	case e.usage.phase == checkingExistence && m.lifecycle == running:
		return m.nextDescribe(e, 0)
	default:
		m.skipChanges(e)
	}
	return nil
}

// needsOffsets reports whether a group that exists but is not current must be imported without waiting for a request.
func (m *Machine) needsOffsets(e *entry, owner Owner, record importRecord) bool {
	abandoned := e.usage.phase == longUnused || m.now.Sub(e.usage.at) >= forgetAfter
	switch {
	case (owner.Phase != Local || e.usage.phase == refreshing) && m.lifecycle != releasing:
		return true
	case m.isRechecking(e) && m.lifecycle != releasing:
		return true
	case !m.mayImport(e.id):
		return false
	case e.isBlocked() && abandoned && m.lifecycle != releasing: // a stop checks once more
		return false
	case record.state == notImported && e.obstacle.kind != denied: // access was denied earlier, or its mode was off
		return m.lifecycle != releasing && m.isConsuming(e.id)
	case m.lifecycle == releasing:
		return record.state == stale || e.sync.isBehind()
	}
	info := m.state.Info(e.id)
	return record.state == stale || e.sync.isBehind() || info.InUse || info.Controlled || e.obstacle.kind == denied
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
	if StoredOwner(m.state, id).Phase == Local {
		putOwner(ed, id, Owner{})
	}
}

// nextRead returns a Read of a local group, or nil if the entry must wait for a slot.
func (m *Machine) nextRead(e *entry, record importRecord) *Action {
	if !m.acquireSlot(e) {
		return nil
	}
	return m.readAction(e, record)
}

func (m *Machine) readAction(e *entry, record importRecord) *Action {
	committed, subscribed := m.state.GroupTopics(e.id)
	beforeRelease := m.now.Sub(e.usage.at) >= m.cfg.IdleAfter
	a := &Action{
		Kind:             Read,
		Claim:            e.claim.member,
		ProbeProtocol:    m.state.Info(e.id).ConsumerProtocol,
		Topics:           append(committed, subscribed...),
		ProbeOffsetTopic: m.hasFailedFor(e, NoOffsetsTopicTimeout),
		WithLogStarts:    record.isUnreadSince(m.lastRecovery().at) || m.hasUncheckedRewinds(e.id),
		Fenced:           e.claim.fenced,
		OnlyIfUnclaimed:  m.isCurrent(e.id, record) && !e.claim.hadGap && !m.Owner(e.id).Transactional() && !beforeRelease,
	}
	if m.wantsImport(e) {
		a.Topics, a.TopicIDs = append(a.Topics, e.demand.topics...), e.demand.topicIDs
		a.ProbeProtocol, a.OnlyIfUnclaimed = a.ProbeProtocol || e.demand.intent == toJoinConsumer, false
	}
	return a
}

// finishRead imports a group, compares it, or finds that others have it.
func (m *Machine) finishRead(e *entry, a *Action, r *Result) {
	owner := m.Owner(e.id)
	switch {
	case a.sequence < e.claim.readsAfter:
		return
	case owner.Phase.IsUpstream():
		m.finishAdoptionRead(e, a, r)
		return
	}
	m.noteClaim(e, &r.Group)
	e.claim.classicOnly = r.NoConsumerProtocol
	record := m.importOf(e.id)
	if r.Group.ExcludesClassic() || len(r.Group.Members) > 0 {
		m.foundOthers(e, a, r)
		return
	}
	wanted := noIntent
	if m.wantsImport(e) {
		wanted = e.demand.intent
	}
	newest := m.hasNewestOffsets(e.id, record)
	switch {
	case wanted.joins() && r.Group.Type == api.ConsumerGroup && r.Group.Holder == "" && !newest && m.mayRelay(e.id):
		m.relayFromNowOn(e, ConsumerProtocol, &r.Group)
	case !newest && m.servesUpstream(e.id, wanted, r.Group.Type) && !owner.Transactional() &&
		!(m.state.Info(e.id).Exists && m.needsOffsets(e, owner, record)): // the request is relayed without an import
	case !m.importOffsets(e, a, r, record, wanted):
		return
	}
	m.clearObstacle(e)
	if m.failing[e] || e.retry.kind == Read {
		m.succeed(e)
	}
	e.demand.intent, e.demand.upstreamType = noIntent, r.Group.Type
	e.demand.readStart, e.demand.readEnd = a.sequence, m.nextSequence()
}
