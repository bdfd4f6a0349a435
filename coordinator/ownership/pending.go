package ownership

import (
	"log/slog"
	"maps"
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

// pending tracks a local group's offsets in upstream transactions.
type pending struct {
	// offsets are the partitions with a pending offset, and the offset that counts meanwhile.
	offsets map[group.Partition]int64
	since   time.Time // when they were first seen
	ended   bool      // the last check found none; Kafka shows that a moment before the outcome
	// checked maps each topic that was checked to whether the result is final. It is not if the topic was unknown or
	// had pending offsets.
	checked map[string]bool
	hidden  []string // the topics that the last check could not see, for lack of an ACL

	action    *Action // a ReadPending; it runs beside the entry's other actions, which may take seconds
	checkedAt time.Time
	sequence  uint64    // when the last check ended
	retryAt   time.Time // no check is made until then
}

func (p *pending) forgetOffsets() { p.offsets = nil }

// discardCheck has the result of a ReadPending in flight ignored.
func (p *pending) discardCheck() { p.action = nil }

func (p *pending) keepUntil() time.Time {
	if p.offsets != nil {
		return p.since.Add(PendingWindow)
	}
	return later(p.checkedAt.Add(PendingRetry), p.retryAt)
}

// notePending records the pending offsets that a read has found.
func (m *Machine) notePending(e *entry, r *Result) {
	p := &e.pending
	for _, topic := range r.Hidden {
		if !slices.Contains(p.hidden, topic) {
			m.log(slog.LevelWarn, "missing upstream ACLs for a topic of the group", e.id, "topic", topic,
				"hint", "grant READ on the topic; until then its offsets cannot be imported or committed")
		}
	}
	p.checkedAt, p.hidden = m.now, r.Hidden
	if p.offsets != nil && len(r.Pending) == 0 && !p.ended {
		p.ended = true
		return
	}
	if p.offsets == nil {
		p.since = m.now
	}
	p.offsets, p.ended = nil, false
	if len(r.Pending) > 0 {
		p.offsets = map[group.Partition]int64{}
	}
	for _, partition := range r.Pending {
		p.offsets[partition] = -1
	}
	for _, o := range r.Offsets {
		if _, isPending := p.offsets[o.Partition]; isPending {
			p.offsets[o.Partition] = o.Offset
		}
	}
	if p.checked == nil {
		p.checked = map[string]bool{}
	}
	maps.DeleteFunc(p.checked, func(_ string, final bool) bool { return !final }) // they must be checked again
	for _, topic := range r.Checked {
		isPending := slices.ContainsFunc(r.Pending, func(p group.Partition) bool { return p.Topic == topic })
		p.checked[topic] = !isPending && !m.isUnknownTopic(topic) && !slices.Contains(r.Hidden, topic)
	}
}

// PendingOffsets returns a local group's partitions whose newest offset is in an open upstream transaction, with the
// offset that counts meanwhile. The caller must not modify the result.
func (m *Machine) PendingOffsets(now time.Time, id string) map[group.Partition]int64 {
	e := m.entries[id]
	if e == nil || now.Sub(e.pending.since) >= PendingWindow {
		return nil // an upstream cluster may never show how the transaction ends
	}
	if owner := m.Owner(id); owner.Transactional() || owner.Phase.IsUpstream() {
		return nil
	}
	return e.pending.offsets
}

// HiddenTopics returns the topics in which a local group may have upstream offsets that the sidecars may not read. The
// caller must not modify the result.
func (m *Machine) HiddenTopics(now time.Time, id string) []string {
	if e := m.entries[id]; e != nil && now.Sub(e.pending.checkedAt) < 2*ImportValidFor { // with a margin for the time since Route
		return e.pending.hidden
	}
	return nil
}

// needsPendingCheck reports whether a fetch might miss an upstream offset: a transaction's outcome, or one in a topic
// that the import could not see.
func (m *Machine) needsPendingCheck(e *entry, id string, req *kmsg.OffsetFetchRequest, record importRecord) bool {
	var p pending
	if e != nil {
		if p = e.pending; m.isDenied(e) || m.now.Before(p.retryAt) && !m.fetchesHidden(&p, id, req) {
			return false
		}
	}
	return p.offsets != nil && m.now.Sub(p.checkedAt) >= PendingRecheck || m.fetchesUnchecked(&p, id, req, record)
}

// fetchesUnchecked reports whether a fetch names a topic that has to be checked upstream, and has not been.
func (m *Machine) fetchesUnchecked(p *pending, id string, req *kmsg.OffsetFetchRequest, record importRecord) bool {
	recent := m.now.Sub(time.UnixMilli(record.at)) <= PendingWindow // a transaction from before the import may still end
	// A check makes an unused group count as used, so a lag monitor must not cause one.
	current := record.isImported() || record.state == deleting && !m.isMirrored(id)
	if !current || m.modeOf(id) == Off || !recent && !m.hasFreshClaim(id) && !m.state.Info(id).InUse {
		return false
	}
	isChecked := func(topic string) bool {
		final, asked := p.checked[topic]
		return final || asked && m.now.Sub(p.checkedAt) < ImportValidFor || m.isLocalTopic(topic)
	}
	topics, all := fetchedTopics(req, id)
	if all && recent {
		for o := range m.state.Offsets(id, m.cfg.Topics) {
			if o.Imported && !isChecked(o.Topic) {
				return true
			}
		}
	}
	return slices.ContainsFunc(topics, func(t kmsg.OffsetFetchRequestGroupTopic) bool {
		name := m.topicName(t.Topic, t.TopicID)
		if name == "" && t.TopicID != [16]byte{} {
			name = string(t.TopicID[:])
		}
		if name == "" || isChecked(name) {
			return false
		}
		mayChange := false
		for _, index := range t.Partitions {
			o, committed := m.state.Offset(id, group.Partition{Topic: name, Index: index}, m.cfg.Topics)
			if committed && !recent {
				return false
			}
			mayChange = mayChange || !committed || o.Imported
		}
		return mayChange
	})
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
	if req.Version < 8 {
		for _, t := range req.Topics {
			topics = append(topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
		return topics, req.Topics == nil
	}
	for i := range req.Groups {
		if g := &req.Groups[i]; g.Group == id {
			topics, all = append(topics, g.Topics...), all || g.Topics == nil
		}
	}
	return topics, all
}

// routePendingCheck decides on a fetch for which needsPendingCheck is true.
func (m *Machine) routePendingCheck(r *Request, req *kmsg.OffsetFetchRequest, record importRecord) Decision {
	e := m.entryOf(r.Group)
	p, until := &e.pending, m.waitUntil(r)
	m.advanceSoon(e)
	if r.Wait.Ticket != 0 && p.sequence > r.Wait.Ticket && !m.fetchesUnchecked(p, e.id, req, record) {
		return Decision{Verdict: Serve}
	}
	respondedAt := p.checkedAt
	if p.action == nil && m.rechecks >= maxUrgent { // it waits for other groups' checks
		respondedAt = m.recheckedAt
	}
	r.Wait.SilentSince = later(earlier(r.Wait.SilentSince, m.now), respondedAt)
	if m.now.Sub(r.Wait.SilentSince) >= silentAfter && m.state.Info(r.Group).Exists && !m.fetchesHidden(p, e.id, req) {
		p.retryAt = m.now.Add(PendingRetry)
		return Decision{Verdict: Serve}
	}
	if !m.now.Before(until) {
		return timeout(r.Body)
	}
	if p.action == nil && m.rechecks < maxUrgent {
		committed, _ := m.state.GroupTopics(e.id)
		p.action = m.start(e, &Action{
			Kind:     ReadPending,
			Topics:   slices.Concat(committed, p.hidden[:min(len(p.hidden), maxHiddenTopics)], group.TopicsOf(r.Body, m.cfg.Topics)),
			TopicIDs: group.UnnamedTopics(r.Body, m.cfg.Topics),
		})
		m.rechecks++
	}
	m.ticket(r)
	return Decision{Verdict: Wait, Until: earlier(until, m.now.Add(UrgentRetry))}
}

// finishReadPending replaces the local copies that a transaction has changed.
func (m *Machine) finishReadPending(e *entry, r *Result) {
	e.pending.action = nil
	m.advanceSoon(e)
	if api.IsDenied(r.Err) {
		e.pending = pending{}
		m.deny(e, r.Err)
		m.wake(e.id)
	}
	record, bases := m.importOf(e.id), m.state.Bases(e.id)
	// In import mode a deletion stays pending, and only the base shows which offsets it covers.
	wasDeleted := func(p group.Partition) bool {
		_, known := bases[p]
		return !record.isImported() && (known || len(bases) == 0 || m.isMirrored(e.id))
	}
	importOutcomes := func(ed group.Editor) {
		var outcomes []group.Offset
		for _, o := range r.Offsets {
			local, ok := m.state.Offset(e.id, o.Partition, m.cfg.Topics)
			if o.Offset >= 0 && (!ok && !wasDeleted(o.Partition) || ok && local.Imported && !sameOffset(local, o)) {
				ed.Import(e.id, o)
				outcomes = append(outcomes, o)
			}
		}
		ed.RecordStored(e.id, outcomes)
	}
	if r.Err != nil || m.Owner(e.id).Phase.IsUpstream() || !m.edit(importOutcomes) {
		return // the request tries again
	}
	m.notePending(e, r)
	e.pending.sequence, m.recheckedAt = m.nextSequence(), m.now
	m.wake(e.id)
}
