package ownership

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group may be imported while a direct producer has offsets for it in an open transaction. Its members join all the
// same. Until the outcome is known, a fetch of those offsets gets Kafka's response: UNSTABLE_OFFSET_COMMIT, or the
// earlier offset if the client accepts that. The outcome then replaces the local copy.
const (
	// PendingWindow is how long after an import such a transaction may end. Kafka's transaction.max.timeout.ms is 15
	// minutes, and some raise it.
	PendingWindow = time.Hour
	// PendingRecheck is the interval between checks, which is as often as clients ask.
	PendingRecheck = 100 * time.Millisecond
	// PendingRetry is the pause after the upstream cluster did not respond to one.
	PendingRetry = time.Minute
)

// pending tracks a local group's offsets in upstream transactions.
type pending struct {
	// offsets are the partitions with a pending offset, and the offset that counts meanwhile.
	offsets map[group.Partition]int64
	since   time.Time       // when they were first seen
	ended   bool            // the last check found none; Kafka shows that a moment before the outcome
	settled map[string]bool // by checked topic: whether it has no pending offsets

	action    *Action // a ReadPending; it runs beside the entry's other actions, which may take seconds
	checkedAt time.Time
	sequence  uint64    // when the last check ended
	retryAt   time.Time // no check is made until then
}

func (p *pending) keepUntil() time.Time {
	if p.offsets != nil {
		return p.since.Add(PendingWindow)
	}
	return later(p.checkedAt.Add(PendingRetry), p.retryAt)
}

// notePending records the pending offsets that a read has found.
func (m *Machine) notePending(e *entry, r *Result) {
	p := &e.pending
	p.checkedAt = m.now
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
	if p.settled == nil {
		p.settled = map[string]bool{}
	}
	maps.DeleteFunc(p.settled, func(_ string, settled bool) bool { return !settled }) // r may not cover them
	for _, topic := range r.Checked {
		p.settled[topic] = !slices.ContainsFunc(r.Pending, func(p group.Partition) bool { return p.Topic == topic })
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

// needsPendingCheck reports whether a fetch might miss the outcome of an upstream transaction.
func (m *Machine) needsPendingCheck(e *entry, id string, req *kmsg.OffsetFetchRequest, record importRecord) bool {
	var p pending
	if e != nil {
		if p = e.pending; m.isDenied(e) || m.now.Before(p.retryAt) {
			return false
		}
	}
	return p.offsets != nil && m.now.Sub(p.checkedAt) >= PendingRecheck || m.fetchesUnchecked(p.settled, id, req, record)
}

// fetchesUnchecked reports whether a fetch asks for an offset that an upstream transaction could replace, in a topic
// that is not a key of checked.
func (m *Machine) fetchesUnchecked(checked map[string]bool, id string, req *kmsg.OffsetFetchRequest,
	record importRecord) bool {
	if !m.isRecentImport(record) || m.modeOf(id) == Off {
		return false
	}
	topics, all := fetchedTopics(req, id)
	if all {
		for o := range m.state.Offsets(id, m.cfg.Topics) {
			if _, ok := checked[o.Topic]; o.Imported && !ok {
				return true
			}
		}
	}
	return slices.ContainsFunc(topics, func(t kmsg.OffsetFetchRequestGroupTopic) bool {
		name := t.Topic
		if name == "" {
			var known bool
			name, known = m.cfg.Topics.TopicName(t.TopicID)
			if !known {
				name = string(t.TopicID[:])
			}
		}
		_, ok := checked[name]
		return !ok && !m.isLocalTopic(name) && slices.ContainsFunc(t.Partitions, func(index int32) bool {
			o, committed := m.state.Offset(id, group.Partition{Topic: name, Index: index}, m.cfg.Topics)
			return !committed || o.Imported
		})
	})
}

// isRecentImport reports whether a transaction from before the import may still end, and nothing was deleted since.
func (m *Machine) isRecentImport(r importRecord) bool {
	return r.isImported() && m.now.Sub(time.UnixMilli(r.at)) <= PendingWindow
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
	if r.Wait.Ticket != 0 && p.sequence > r.Wait.Ticket && !m.fetchesUnchecked(p.settled, e.id, req, record) {
		return Decision{Verdict: Serve}
	}
	silent := !r.Wait.CheckingSince.IsZero() && m.now.Sub(later(r.Wait.CheckingSince, p.checkedAt)) >= silentAfter
	if silent && m.state.Info(r.Group).Exists && m.rechecks < maxUrgent {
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
			Topics:   append(committed, group.TopicsOf(r.Body, m.cfg.Topics)...),
			TopicIDs: group.UnnamedTopics(r.Body, m.cfg.Topics),
		})
		m.rechecks++
	}
	if p.action != nil {
		r.Wait.CheckingSince = earlier(r.Wait.CheckingSince, m.now)
	}
	m.ticket(r)
	return Decision{Verdict: Wait, Until: earlier(until, m.now.Add(UrgentRetry))}
}

// finishReadPending replaces the local copies that a transaction has changed.
func (m *Machine) finishReadPending(e *entry, r *Result) {
	e.pending.action = nil
	m.advanceSoon(e)
	if IsDenied(r.Err) {
		e.pending = pending{}
		m.deny(e, r.Err)
		m.wake(e.id)
	}
	record := m.importOf(e.id)
	importOutcomes := func(ed group.Editor) {
		for _, o := range r.Offsets {
			local, ok := m.state.Offset(e.id, o.Partition, m.cfg.Topics)
			// Without a local offset, the upstream one may be left over from a deletion.
			if o.Offset >= 0 && (!ok && m.isRecentImport(record) || ok && local.Imported && !sameOffset(local, o)) {
				ed.Import(e.id, o)
			}
		}
	}
	if r.Err != nil || m.Owner(e.id).Phase.IsUpstream() || !m.edit(importOutcomes) {
		return // the request tries again
	}
	m.notePending(e, r)
	e.pending.sequence = m.nextSequence()
	m.wake(e.id)
}
