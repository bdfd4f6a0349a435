package ownership

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// When a sidecar cluster is lost, its successor may have no more than the upstream cluster has.

// lostMembersWait is how long the members of a lost cluster may keep fetching before a heartbeat tells them to rejoin.
// The default intervals are 3 s and, with KIP-848, 5 s.
const lostMembersWait = 6 * time.Second

// DelayJoins is called if this cluster has just replaced a lost one, whose members it may not know.
func (m *Machine) DelayJoins(now time.Time) { m.assignAfter = now.Add(lostMembersWait) }

// Recovery describes how this sidecar's replica became its cluster. It is zero if the cluster started in another way.
type Recovery struct {
	Cluster string // the new cluster's id
	MayLag  bool   // the replica was not known to be in sync
	Denied  Denials
}

// Denials lists, for each group, the topics in which ACLs keep the sidecars from committing upstream.
type Denials map[string][]string

// recoveryRecord is the replicated record of recoveries. The times are Unix milliseconds, or 0.
type recoveryRecord struct {
	at       int64 // of the last one
	laggedAt int64 // of the last one with MayLag
	cluster  string
}

func (m *Machine) lastRecovery() recoveryRecord {
	f, ok := fieldsOf(m.state.Lookup(group.RecoveryRecord, ""), 16)
	if !ok {
		return recoveryRecord{}
	}
	return recoveryRecord{int64(binary.BigEndian.Uint64(f)), int64(binary.BigEndian.Uint64(f[8:])), string(f[16:])}
}

// recordRecovery replicates Config.Recovery once, so that a failover does not forget it.
func (m *Machine) recordRecovery() {
	if m.cfg.Recovery == nil {
		return
	}
	r, last := m.cfg.Recovery(), m.lastRecovery()
	if r.Cluster == "" || r.Cluster == last.cluster {
		return
	}
	if r.MayLag {
		last.laggedAt = m.now.UnixMilli()
	}
	value := binary.BigEndian.AppendUint64(newValue(), uint64(m.now.UnixMilli()))
	value = append(binary.BigEndian.AppendUint64(value, uint64(last.laggedAt)), r.Cluster...)
	m.emit(m.state.Edit(m.now, func(ed group.Editor) {
		if r.MayLag {
			putDenials(ed, r.Denied, last.laggedAt)
		}
		ed.Put(group.RecoveryRecord, "", value)
	}))
}

// putDenials records the denials of the recovery at the given time. That time keeps them from applying to a later
// recovery, which may be made by a version that does not know these records.
func putDenials(ed group.Editor, denied Denials, at int64) {
	for id, topics := range denied {
		value := binary.BigEndian.AppendUint64(newValue(), uint64(at))
		value = append(value, strings.Join(topics, ",")...)
		ed.Put(group.DenialRecord, id, value)
	}
}

// wasDenied reports whether the recovery at the given time found that a group's topic could not be mirrored.
func (m *Machine) wasDenied(id, topic string, at int64) bool {
	fields, ok := fieldsOf(m.state.Lookup(group.DenialRecord, id), 8)
	if !ok || int64(binary.BigEndian.Uint64(fields)) != at {
		return false
	}
	return slices.Contains(strings.Split(string(fields[8:]), ","), topic)
}

// isUnreadSince reports whether a group has not been read upstream since a recovery at the given time.
func (r importRecord) isUnreadSince(at int64) bool {
	return at != 0 && (r.state == stale || r.isReleased()) && r.at <= at
}

// joinsWaitUntil returns when a request may be served without giving a partition a second consumer.
func (m *Machine) joinsWaitUntil(req kmsg.Request) time.Time {
	if !m.now.Before(m.assignAfter) {
		return time.Time{}
	}
	switch intentOf(req) {
	case toJoinClassic:
		return m.assignAfter.Add(-m.cfg.InitialRebalanceDelay)
	case toJoinConsumer:
		return m.assignAfter
	}
	return time.Time{}
}

// unmirrored returns the offsets of a group that the upstream cluster is not known to have.
func (m *Machine) unmirrored(id string) (all []group.UnmirroredOffset) {
	if StoredOwner(m.state, id).Phase.IsUpstream() {
		return nil
	}
	record, bases := m.importOf(id), m.state.Bases(id)
	for o := range m.state.Offsets(id, m.cfg.Topics) {
		base, known := bases[o.Partition]
		if !known {
			base = group.BaseAt(none)
		}
		wasWritten := m.isMirrored(id) && record.isReleased() && record.covers(o)
		if !o.Imported && !o.Replaced && !wasWritten && base != group.BaseAt(o.Offset) {
			all = append(all, group.UnmirroredOffset{
				Topic: o.Topic, Partition: o.Index, Local: o.Offset, Stored: base.Stored, Sent: base.Sent,
			})
		}
	}
	return all
}

// CopyOffsets has a mirrored group's offsets written without delay, and returns the state of their copy.
func (m *Machine) CopyOffsets(now time.Time, id string) *group.OffsetCopy {
	m.now = now
	if !m.isMirrored(id) {
		return &group.OffsetCopy{}
	}
	c := &group.OffsetCopy{Pending: m.unmirrored(id)}
	if e := m.track(id); e == nil || m.isDenied(e) {
		c.Problem = errCopyDenied.Error()
	} else if len(e.sync.changes) > 0 || e.sync.phase == overflowed {
		e.sync.expedite()
	}
	return c
}

// Inventory describes what would be lost with a replica.
type Inventory struct {
	AnyOffsets bool
	// Unmirrored lists, for each group, the topics with offsets that the upstream cluster is not known to have.
	Unmirrored map[string][]string
}

func (h *Inventory) add(id, topic string) {
	h.AnyOffsets = true
	if !slices.Contains(h.Unmirrored[id], topic) {
		h.Unmirrored[id] = append(h.Unmirrored[id], topic)
	}
}

// Inventory walks through all groups. The Machine need not be active.
func (m *Machine) Inventory() Inventory {
	h, walk := Inventory{Unmirrored: map[string][]string{}}, m.state.Walk()
	for id, more := walk.Next(); more; id, more = walk.Next() {
		committed, _ := m.state.GroupTopics(id)
		h.AnyOffsets = h.AnyOffsets || len(committed) > 0
		for _, o := range m.unmirrored(id) {
			h.add(id, o.Topic)
		}
	}
	return h
}

// AddUnapplied adds a record to h that is in the log, but not in the State.
func (m *Machine) AddUnapplied(h *Inventory, r group.Record) {
	if c, ok := group.ChangeOf(r); ok && c.Topic != nil && !m.isLocalTopic(string(c.Topic)) {
		h.add(string(c.Group), string(c.Topic))
	}
}
