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

// DelayJoins is called if this cluster has just superseded a lost one, whose members it may not know.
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

func (r recoveryRecord) encode() []byte {
	value := binary.BigEndian.AppendUint64(newValue(), uint64(r.at))
	value = binary.BigEndian.AppendUint64(value, uint64(r.laggedAt))
	return append(value, r.cluster...)
}

// lastRecovery returns the record of recoveries, which is zero if there has been none.
func (m *Machine) lastRecovery() recoveryRecord {
	fields, ok := fieldsOf(m.state.Lookup(group.RecoveryRecord, ""), 16)
	if !ok {
		return recoveryRecord{}
	}

	return recoveryRecord{
		at:       int64(binary.BigEndian.Uint64(fields)),
		laggedAt: int64(binary.BigEndian.Uint64(fields[8:])),
		cluster:  string(fields[16:]),
	}
}

// recordRecovery replicates Config.Recovery once, so that a failover does not forget it.
func (m *Machine) recordRecovery() {
	if m.cfg.Recovery == nil {
		return
	}

	recovery := m.cfg.Recovery()
	last := m.lastRecovery()
	if recovery.Cluster == "" || recovery.Cluster == last.cluster {
		return
	}

	// An earlier lag still matters to the groups that have not been read since.
	record := recoveryRecord{at: m.now.UnixMilli(), laggedAt: last.laggedAt, cluster: recovery.Cluster}
	if recovery.MayLag {
		record.laggedAt = record.at
	}

	m.forceEdit(func(ed group.Editor) {
		if recovery.MayLag {
			putDenials(ed, recovery.Denied, record.laggedAt)
		}
		ed.Put(group.RecoveryRecord, "", record.encode())
	})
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

// joinsWaitUntil returns when a request may be served without giving a partition a second consumer, or the zero time.
func (m *Machine) joinsWaitUntil(req kmsg.Request) time.Time {
	if !m.now.Before(m.assignAfter) {
		return time.Time{}
	}

	switch intentOf(req) {
	case toJoinClassic:
		// The group's first rebalance takes the rest of the time.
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

	record := m.importOf(id)
	bases := m.state.Bases(id)
	for o := range m.state.Offsets(id, m.cfg.Topics) {
		// A released group has no bases, but its commits were written before the release.
		wasReleased := m.isMirrored(id) && record.isReleased() && record.covers(o)
		if o.Imported || o.Replaced || wasReleased {
			continue
		}

		base, isRecorded := bases[o.Partition]
		if !isRecorded {
			base = group.BaseAt(none)
		}
		if base != group.BaseAt(o.Offset) {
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

	unmirrored := m.unmirrored(id)
	e := m.track(id)
	if e == nil || e.isDenied() {
		return &group.OffsetCopy{Pending: unmirrored, Problem: errCopyDenied.Error()}
	}

	if len(e.sync.changes) > 0 || e.sync.phase == overflowed {
		e.sync.overdue = true
	}
	return &group.OffsetCopy{Pending: unmirrored}
}

// Inventory describes what would be lost with a replica.
type Inventory struct {
	AnyOffsets bool
	// Unmirrored lists, for each group, the topics with offsets that the upstream cluster is not known to have.
	Unmirrored map[string][]string
}

func (inv *Inventory) add(id, topic string) {
	inv.AnyOffsets = true
	if !slices.Contains(inv.Unmirrored[id], topic) {
		inv.Unmirrored[id] = append(inv.Unmirrored[id], topic)
	}
}

// Inventory walks through all groups. The Machine need not be active.
func (m *Machine) Inventory() Inventory {
	inventory := Inventory{Unmirrored: map[string][]string{}}

	walk := m.state.Walk()
	for id, more := walk.Next(); more; id, more = walk.Next() {
		if committed, _ := m.state.GroupTopics(id); len(committed) > 0 {
			inventory.AnyOffsets = true
		}
		for _, o := range m.unmirrored(id) {
			inventory.add(id, o.Topic)
		}
	}
	return inventory
}

// AddUnapplied adds a record that is in the log, but not in the State, to an inventory.
func (m *Machine) AddUnapplied(inventory *Inventory, r group.Record) {
	if c, ok := group.ChangeOf(r); ok && c.Topic != nil && !m.isLocalTopic(string(c.Topic)) {
		inventory.add(string(c.Group), string(c.Topic))
	}
}
