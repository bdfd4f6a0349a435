package ownership

import (
	"iter"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/offset-sidecar/offset-sidecar/internal/quirks"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// needsImport reports whether a request cannot be served locally until its group has been read upstream. The entry may
// be nil.
func (m *Machine) needsImport(e *entry, id string, req kmsg.Request, record importRecord) bool {
	// A denied group cannot be read. Unless it is refused, it is served from its local offsets.
	if e.isDenied() {
		return false
	}

	wanted := intentOf(req)
	if wanted == noIntent {
		return m.confirmsOutdatedMember(id, req, record)
	}

	awaitsRead := m.addsTransactionalMember(id, req) && (e == nil || m.now.Sub(e.sync.readAt) >= ImportValidFor)
	mayBePaused := wanted.joins() && m.awaitsPauseCopy(e, id)
	if m.isCurrent(id, record) && !e.isBlocked() && !awaitsRead && !mayBePaused {
		return false
	}

	// A group that does not exist is not claimed, so others may have committed even since a recent import.
	fetchesNewGroup := wanted == toFetch && !m.state.Info(id).Exists
	if m.wasJustImported(e) && !fetchesNewGroup {
		return false
	}
	return m.mayImport(id) && !m.state.UsesOnlyLocalTopic(req, m.cfg.Topics)
}

// confirmsOutdatedMember reports whether a request, such as a heartbeat, would let a member keep partitions that others
// may have taken while the group was not claimed.
func (m *Machine) confirmsOutdatedMember(id string, req kmsg.Request, record importRecord) bool {
	// A stopping sidecar releases groups that still have members, whose heartbeats must not undo that.
	wasReleasedEarlier := record.isReleased() && m.lifecycle != releasing
	if record.state != stale && !wasReleasedEarlier {
		return false
	}

	traits := api.TraitsOf(req)
	return (traits.Heartbeat || traits.Waits) && m.state.Info(id).Members > 0 && m.modeOf(id) != Off
}

// routeImport decides on a request for which needsImport is true. Without the upstream offsets, a client would skip
// or repeat records, so the request waits and then gets an error that clients retry.
func (m *Machine) routeImport(r *Request, record importRecord) Decision {
	wanted := intentOf(r.Body)

	// The upstream cluster has the newest offsets of an idle group.
	if wanted == toFetch && record.state == idle {
		if m.startsConsuming(r.Body) {
			m.edit(func(ed group.Editor) { ed.Touch(r.Group, "") })
		}
		return Decision{Verdict: RelayOnce}
	}

	e := m.entryOf(r.Group)
	e.obstacle.askedAt = m.now
	m.noteConsumer(e, r)

	if r.Wait.precedes(e.demand.readEnd) && !m.isActiveTransactional(e.id) {
		decision, decided := m.routeAfterRead(e, wanted, record)
		if decided {
			// A blocked group would otherwise be polled for a request that no longer waits.
			if e.isBlocked() && e.demand.intent == wanted {
				e.demand.intent = noIntent
			}
			return decision
		}
	}

	// A KIP-848 join is a heartbeat, so its error must arrive before librdkafka gives up on it.
	until := m.beginWait(r)
	if wanted == toJoinConsumer && e.obstacle.hasClassicReaders() {
		until = earlier(until, r.Wait.Since.Add(quirks.MaxHeartbeatWait))
	}

	// A running group continues during an outage.
	if m.mayServeUnread(r.Group, record) && m.mayGoAhead(e, r) {
		since, silent := m.silentSince(e)
		if silent && m.now.Sub(since) >= silentAfter {
			return m.goAhead(e)
		}
		until = earlier(until, since.Add(silentAfter))
	}

	if !m.now.Before(until) {
		return m.importTimedOut(e, r, wanted)
	}
	return m.awaitImport(e, r, until)
}

// mayGoAhead reports whether a request may be served from the local offsets if the upstream cluster is silent. It may
// not if a consumer could start from a wrong offset, or share its partitions with others.
func (m *Machine) mayGoAhead(e *entry, r *Request) bool {
	if m.mustBeCompared(r) {
		return false
	}
	return !e.isBlocked() && !m.addsTransactionalMember(e.id, r.Body) && !m.startsWithoutOffset(r)
}

// goAhead serves a request from the local offsets, and has the Read retried soon.
func (m *Machine) goAhead(e *entry) Decision {
	// Groups with members are retried often anyway.
	if !m.state.Info(e.id).InUse {
		e.retry.shorten()
	}
	m.advanceSoon(e)
	return Decision{Verdict: Serve}
}

// awaitImport is like await, and has the group read.
func (m *Machine) awaitImport(e *entry, r *Request, until time.Time) Decision {
	// The intent of requests that have timed out must not take precedence over this one's.
	if !m.isAwaited(e) {
		e.demand.intent = noIntent
	}
	e.demand.askForTopics(r.Body, m.cfg.Topics)

	if intentOf(r.Body).joins() || api.MemberOf(r.Body) != "" {
		e.claim.expectMembers(m.now)
	}
	return m.await(e, r, until)
}

// startsWithoutOffset reports whether a request starts a group without live members on a partition that has no local
// offset. Others may have committed one upstream while the group was not claimed. A live member need not wait, because
// it can be made to go back to that offset (wasNeverCompared).
func (m *Machine) startsWithoutOffset(r *Request) bool {
	return m.lacksOffset(r.Group, r.Body) && !m.hasHeardFromMember(r.Group)
}

// lacksOffset reports whether any of a request's upstream partitions has no local offset.
func (m *Machine) lacksOffset(id string, req kmsg.Request) bool {
	for p := range m.partitionsOf(id, req) {
		o, exists := m.state.Offset(id, p, m.cfg.Topics)
		hasOffset := exists && o.Offset != none
		if !hasOffset && !m.isLocalTopic(p.Topic) {
			return true
		}
	}
	return false
}

// partitionsOf iterates over the partitions that a fetch names or a join subscribes to. An unknown topic has one.
func (m *Machine) partitionsOf(id string, req kmsg.Request) iter.Seq[group.Partition] {
	return func(yield func(group.Partition) bool) {
		if fetch, ok := req.(*kmsg.OffsetFetchRequest); ok {
			topics, _ := fetchedTopics(fetch, id)
			for _, t := range topics {
				for _, i := range t.Partitions {
					if !yield(group.Partition{Topic: m.topicName(t.Topic, t.TopicID), Index: i}) {
						return
					}
				}
			}
			return
		}
		for _, topic := range group.TopicsOf(req, m.cfg.Topics) {
			_, partitions, _ := m.cfg.Topics.Topic(topic)
			for i := range max(partitions, 1) {
				if !yield(group.Partition{Topic: topic, Index: i}) {
					return
				}
			}
		}
	}
}

// routeAfterRead decides on a request whose group was read while it waited, and was not imported. It returns false if
// the request must keep waiting.
func (m *Machine) routeAfterRead(e *entry, wanted intent, record importRecord) (Decision, bool) {
	switch {
	case wanted == noIntent:
		// If others have this member's partitions, the Read has removed it, and package group tells it so.
		return Decision{Verdict: Serve}, true
	case wanted.joins() && e.obstacle.kind == otherType:
		return m.rejectOtherType(e, wanted, e.obstacle.group), true
	case !wanted.joins() && m.relaysAfterRead(e, wanted, record):
		return Decision{Verdict: RelayOnce}, true
	}
	return Decision{}, false
}

// relaysAfterRead reports whether the upstream cluster serves a fetch or commit for a group that was not imported.
func (m *Machine) relaysAfterRead(e *entry, wanted intent, record importRecord) bool {
	switch e.obstacle.kind {
	case otherSidecars:
		// They have newer offsets than the upstream cluster.
		return false
	case otherMembers:
		return m.isMirrored(e.id)
	case otherType:
		// A private commit must not change the offsets of an upstream consumer group.
		isPrivateCommit := wanted == toCommit && !m.isMirrored(e.id)
		return !isPrivateCommit || e.obstacle.group.Type != api.ConsumerGroup
	}
	return !m.hasNewestOffsets(e.id, record) && m.servesUpstream(e.id, wanted, e.demand.upstreamType)
}

// servesUpstream reports whether a request for a group that the sidecars do not use is left to the upstream cluster.
func (m *Machine) servesUpstream(id string, wanted intent, upstream api.GroupType) bool {
	if wanted == toCommit {
		// A KIP-848 group stays upstream until it is adopted, but a private commit must not change it.
		return upstream == api.ConsumerGroup && m.isMirrored(id)
	}
	return wanted == toFetch
}

// silentSince returns since when attempts to reach the upstream cluster have been failing or outstanding. If there are
// none, it returns the current time and false.
func (m *Machine) silentSince(e *entry) (time.Time, bool) {
	switch {
	case m.failedRecently(e) && !e.retry.isPartial:
		return e.retry.since, true
	case e.action != nil && e.action.Kind != Join:
		// A Join does not count, because it takes seconds even on a healthy cluster.
		return e.action.waitingSince, true
	case e.slot.queuedIn != nil && m.isStalled(e.slot.queuedIn):
		return e.slot.since, true
	}
	return m.now, false
}

// importTimedOut decides on a request that has waited for a Read in vain. Only one that uses no offsets is served.
func (m *Machine) importTimedOut(e *entry, r *Request, wanted intent) Decision {
	if wanted == toFetch {
		e.demand.noteTimedOutFetch(r, m.now)
	}
	m.advanceSoon(e)

	switch {
	case wanted == noIntent:
		return Decision{Verdict: Serve}
	case e.obstacle.hasClassicReaders():
		return rejectForOthers(e.obstacle.kind, e.obstacle.group, r.Body)
	}
	return timeout(r.Body)
}
