package ownership

import (
	"log/slog"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group may be imported while a direct producer has offsets for it in an open transaction. Its members join all the
// same. Until the outcome is known, a fetch of those offsets gets Kafka's response: UNSTABLE_OFFSET_COMMIT, or the
// earlier offset if the client accepts that. The outcome then replaces the local copy.
//
// The same check finds the offsets in a topic that the import could not see, for lack of an ACL. So while a group is
// in use, it is also made when a fetch first names a topic and none of the requested partitions has a local offset.
// While the ACL is missing, those partitions get an error instead of no offset (router.WithholdUnknown).
const (
	// PendingWindow is how long after an import such a transaction may end. Kafka's transaction.max.timeout.ms is 15
	// minutes, and some raise it.
	PendingWindow = time.Hour
	// PendingRecheck is the interval between checks, which is as often as clients ask.
	PendingRecheck = 100 * time.Millisecond
	// PendingRetry is the pause after the upstream cluster did not respond to one.
	PendingRetry = time.Minute

	maxHiddenTopics = 100 // that one check passes on to the next
)

// notePending records the pending offsets that a read has found, and logs the topics that have become hidden.
func (m *Machine) notePending(e *entry, r *Result) {
	for _, topic := range r.Hidden {
		if !slices.Contains(e.pending.hidden, topic) {
			m.log(slog.LevelWarn, "missing upstream ACLs for a topic of the group", e.id, "topic", topic,
				"hint", "grant READ on the topic; until then its offsets cannot be imported or committed")
		}
	}
	e.pending.noteResult(r, m.cfg.Topics, m.now)
}

// PendingOffsets returns a local group's partitions whose newest offset is in an open upstream transaction, with the
// offset that counts meanwhile. The caller must not modify the result.
func (m *Machine) PendingOffsets(now time.Time, id string) map[group.Partition]int64 {
	// The wait has a limit, because an upstream cluster may never show how the transaction ends.
	e := m.entries[id]
	if e == nil || now.Sub(e.pending.since) >= PendingWindow {
		return nil
	}

	// The fetches of these groups are relayed, so the upstream cluster withholds pending offsets itself.
	if owner := m.Owner(id); owner.Transactional() || owner.Phase.IsUpstream() {
		return nil
	}
	return e.pending.offsets
}

// HiddenTopics returns the topics in which a local group may have upstream offsets that the sidecars may not read. The
// caller must not modify the result.
func (m *Machine) HiddenTopics(now time.Time, id string) []string {
	// Route accepts a check for ImportValidFor. The rest is a margin for the time until the response is built.
	if e := m.entries[id]; e != nil && now.Sub(e.pending.checkedAt) < 2*ImportValidFor {
		return e.pending.hidden
	}
	return nil
}

// needsPendingCheck reports whether a fetch might miss an upstream offset: a transaction's outcome, or one in a topic
// that the import could not see.
func (m *Machine) needsPendingCheck(e *entry, id string, req *kmsg.OffsetFetchRequest, record importRecord) bool {
	if e == nil {
		return m.fetchesUnchecked(&pending{}, id, req, record)
	}

	p := &e.pending
	switch {
	case e.isDenied():
		return false
	case m.now.Before(p.retryAt) && !m.fetchesHidden(p, id, req):
		// The last check got no response, and an outage must not delay every fetch.
		return m.fetchesMissingOffset(id, req) && m.fetchesUnchecked(p, id, req, record)
	case p.offsets != nil && m.now.Sub(p.checkedAt) >= PendingRecheck:
		return true
	}
	return m.fetchesUnchecked(p, id, req, record)
}

// fetchesUnchecked reports whether a fetch names a topic that has to be checked upstream, and has not been.
func (m *Machine) fetchesUnchecked(p *pending, id string, req *kmsg.OffsetFetchRequest, record importRecord) bool {
	if !m.mayMissOffsets(id, record) {
		return false
	}
	needsCheck := func(topic string) bool { return !p.isChecked(topic, m.now) && !m.isLocalTopic(topic) }

	topics, all := fetchedTopics(req, id)
	if all && m.isInPendingWindow(record) {
		for o := range m.state.Offsets(id, m.cfg.Topics) {
			if o.Imported && needsCheck(o.Topic) {
				return true
			}
		}
	}

	for _, t := range topics {
		// Result.Checked lists an unknown topic by its id.
		name := m.topicName(t.Topic, t.TopicID)
		if name == "" && t.TopicID != [16]byte{} {
			name = string(t.TopicID[:])
		}

		if name != "" && needsCheck(name) && m.checkMayChange(id, name, t.Partitions, record) {
			return true
		}
	}
	return false
}

// isInPendingWindow reports whether a transaction from before a group's import may still end.
func (m *Machine) isInPendingWindow(record importRecord) bool {
	return m.now.Sub(time.UnixMilli(record.at)) <= PendingWindow
}

// mayMissOffsets reports whether a group's fetches are checked for offsets that its import has missed.
func (m *Machine) mayMissOffsets(id string, record importRecord) bool {
	// An unmirrored group stays in the state deleting, because its deletions are never sent.
	deletesPrivately := record.state == deleting && !m.isMirrored(id)
	reliesOnImport := record.isImported() || deletesPrivately
	if !reliesOnImport || m.modeOf(id) == Off {
		return false
	}

	// A check makes an unused group count as used, so a lag monitor must not cause one.
	return m.isInPendingWindow(record) || m.hasFreshClaim(id) || m.state.Info(id).InUse
}

// checkMayChange reports whether a check could change the offset of any of a topic's given partitions. It never
// changes a local commit.
func (m *Machine) checkMayChange(id, topic string, partitions []int32, record importRecord) bool {
	mayBePending := m.isInPendingWindow(record)

	mayChange := false
	for _, index := range partitions {
		o, exists := m.state.Offset(id, group.Partition{Topic: topic, Index: index}, m.cfg.Topics)

		// After the window, a check only looks for a topic that was hidden. One with a local offset is taken as seen.
		if exists && !mayBePending {
			return false
		}
		if !exists || o.Imported {
			mayChange = true
		}
	}
	return mayChange
}

// fetchesHidden reports whether a fetch names a topic that was hidden at the last check. Such a fetch is never served
// without a check, because the ACL may have been granted since.
func (m *Machine) fetchesHidden(p *pending, id string, req *kmsg.OffsetFetchRequest) bool {
	topics, _ := fetchedTopics(req, id)
	return slices.ContainsFunc(topics, func(t kmsg.OffsetFetchRequestGroupTopic) bool {
		return slices.Contains(p.hidden, m.topicName(t.Topic, t.TopicID))
	})
}

// fetchedTopics returns the topics that a fetch names for a group, or reports that it asks for all.
func fetchedTopics(req *kmsg.OffsetFetchRequest, id string) (topics []kmsg.OffsetFetchRequestGroupTopic, all bool) {
	// Before version 8, a request names only one group.
	if req.Version < 8 {
		for _, t := range req.Topics {
			topics = append(topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		return topics, req.Topics == nil
	}

	for i := range req.Groups {
		if g := &req.Groups[i]; g.Group == id {
			topics = append(topics, g.Topics...)
			all = all || g.Topics == nil
		}
	}
	return topics, all
}

// routePendingCheck decides on a fetch for which needsPendingCheck is true.
func (m *Machine) routePendingCheck(r *Request, req *kmsg.OffsetFetchRequest, record importRecord) Decision {
	e := m.entryOf(r.Group)
	p := &e.pending
	until := m.beginWait(r)
	m.advanceSoon(e)

	// A check has ended while the fetch waited. It is enough, unless it was made for other topics.
	if r.Wait.precedes(p.sequence) && !m.fetchesUnchecked(p, e.id, req, record) {
		return Decision{Verdict: Serve}
	}

	// While the fetch waits for its turn, the checks of other groups show whether the upstream cluster responds.
	respondedAt := p.checkedAt
	if p.action == nil && m.pendingChecks.atLimit() {
		respondedAt = m.pendingChecks.succeededAt
	}
	waitingSince := earlier(r.Wait.SilentSince, m.now)
	r.Wait.SilentSince = later(waitingSince, respondedAt)

	// During an outage, an existing group continues from its local offsets.
	isSilent := m.now.Sub(r.Wait.SilentSince) >= silentAfter
	if isSilent && m.state.Info(r.Group).Exists && !m.fetchesHidden(p, e.id, req) {
		switch {
		case r.ClientID == api.CommandClientID, !m.fetchesMissingOffset(e.id, req):
			p.pauseChecks(m.now)
			return Decision{Verdict: Serve}
		case m.hasHeardFromMember(e.id):
			m.startUnconfirmed(e)
			return Decision{Verdict: Serve}
		}
	}
	if !m.now.Before(until) {
		return timeout(r.Body)
	}

	if p.action == nil && !m.pendingChecks.atLimit() {
		m.startPendingCheck(e, req)
	}
	m.takeTicket(r)
	return Decision{Verdict: Wait, Until: earlier(until, m.now.Add(UrgentRetry))}
}

// fetchesMissingOffset reports whether a fetch names a partition in which a mirrored group has no local offset.
func (m *Machine) fetchesMissingOffset(id string, req *kmsg.OffsetFetchRequest) bool {
	return m.isMirrored(id) && m.lacksOffset(id, req)
}

// startUnconfirmed is called when a member is told that it has no offset, although the upstream cluster may have one.
// Waiting would stop its other partitions too. Instead the group is compared before anything more is written, as after
// a lapse. If an offset is found then, the members rejoin, and go back to it (wasNeverCompared).
func (m *Machine) startUnconfirmed(e *entry) {
	// The result of a check would be imported without a comparison.
	e.pending.action = nil

	m.noteGap(e)
	m.lapse(e)
}

// startPendingCheck starts a ReadPending. Its result replaces the last one, so it covers more than the fetched topics.
func (m *Machine) startPendingCheck(e *entry, req *kmsg.OffsetFetchRequest) {
	committed, _ := m.state.GroupTopics(e.id)
	hidden := e.pending.hidden[:min(len(e.pending.hidden), maxHiddenTopics)]

	a := m.start(e, &Action{
		Kind:     ReadPending,
		Topics:   slices.Concat(committed, hidden, group.TopicsOf(req, m.cfg.Topics)),
		TopicIDs: group.UnnamedTopics(req, m.cfg.Topics),
	})
	e.pending.action = a
	m.pendingChecks.inFlight++
}

// finishReadPending applies the result of a check. If it cannot, the waiting fetch starts another.
func (m *Machine) finishReadPending(e *entry, r *Result) {
	e.pending.action = nil
	m.advanceSoon(e)

	if api.IsDenied(r.Err) {
		e.pending.reset()
		m.deny(e, r.Err)
		m.wake(e.id)
		return
	}
	if r.Err != nil || m.Owner(e.id).Phase.IsUpstream() {
		return
	}

	if !m.edit(func(ed group.Editor) { m.importOutcomes(ed, e.id, r.Offsets) }) {
		return
	}
	m.notePending(e, r)
	e.pending.sequence = m.nextSequence()
	m.pendingChecks.succeededAt = m.now
	m.wake(e.id)
}

// importOutcomes imports the offsets that the group lacks, and replaces the copies that a transaction has changed. It
// undoes neither a local commit nor a local deletion.
func (m *Machine) importOutcomes(ed group.Editor, id string, offsets []group.Offset) {
	record := m.importOf(id)
	bases := m.state.Bases(id)

	// In import mode a deletion stays pending, and only the base shows which offsets it covers.
	mayBeDeleted := func(p group.Partition) bool {
		_, hasBase := bases[p]
		return !record.isImported() && (hasBase || len(bases) == 0 || m.isMirrored(id))
	}

	var outcomes []group.Offset
	for _, o := range offsets {
		local, exists := m.state.Offset(id, o.Partition, m.cfg.Topics)
		isMissing := !exists && !mayBeDeleted(o.Partition)
		isOutdatedCopy := exists && local.Imported && !sameOffset(local, o)
		if o.Offset != none && (isMissing || isOutdatedCopy) {
			ed.Import(id, o)
			outcomes = append(outcomes, o)
		}
	}
	ed.RecordStored(id, outcomes)
}
