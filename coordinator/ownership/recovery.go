package ownership

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// When a sidecar cluster is lost, its successor may have no more than the upstream cluster has.

// lostMembersWait is how long the members of a lost cluster may keep fetching before a heartbeat tells them to rejoin.
// The default intervals are 3 s and, with KIP-848, 5 s.
const lostMembersWait = 6 * time.Second

// succession describes the activation in which a cluster has replaced another. Otherwise it is zero.
type succession struct {
	at          time.Time
	assignAfter time.Time
	mayLag      bool
}

// TakeOver is called before Start if this cluster has just replaced another. lost means that the other did not stop in
// order, so it may have had members that this one does not know. mayLag means that the State may lack its last changes.
func (m *Machine) TakeOver(now time.Time, lost, mayLag bool) {
	if m.succession = (succession{at: now, mayLag: mayLag}); lost {
		m.succession.assignAfter = now.Add(lostMembersWait)
	}
}

// isFromLostCluster reports whether a group has not been read since this cluster replaced another.
func (m *Machine) isFromLostCluster(r importRecord) bool {
	return (r.state == stale || r.isReleased()) && r.at <= m.succession.at.UnixMilli()
}

// mayHaveMissedRewind reports whether the lost cluster may have rewound a partition after this replica's last commit.
// That includes a rewind to the base itself, which leaves no trace.
func (mg *merge) mayHaveMissedRewind(base group.Base, local, upstream int64) bool {
	return mg.m.isFromLostCluster(mg.record) && upstream != none && upstream < local &&
		(mg.m.succession.mayLag || changedUpstream(base, upstream))
}

// joinsWaitUntil returns when a request may be served without giving a partition a second consumer.
func (m *Machine) joinsWaitUntil(req kmsg.Request) time.Time {
	if !m.now.Before(m.succession.assignAfter) {
		return time.Time{}
	}
	switch intentOf(req) {
	case toJoinClassic:
		return m.succession.assignAfter.Add(-m.cfg.InitialRebalanceDelay)
	case toJoinConsumer:
		return m.succession.assignAfter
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
	if m.now = now; !m.isMirrored(id) {
		return &group.OffsetCopy{}
	}
	c := &group.OffsetCopy{Pending: m.unmirrored(id)}
	if e := m.track(id); e == nil || m.isDenied(e) {
		c.Problem = errCopyDenied.Error()
	} else if len(e.sync.changes) > 0 || e.sync.phase == overflowed {
		e.sync.overdue = true
	}
	return c
}

// Holdings describes what would be lost with a replica.
type Holdings struct {
	AnyOffsets bool
	// Unmirrored lists, for each group, the topics with offsets that the upstream cluster is not known to have.
	Unmirrored map[string][]string
}

func (h *Holdings) add(id, topic string) {
	if h.AnyOffsets = true; !slices.Contains(h.Unmirrored[id], topic) {
		h.Unmirrored[id] = append(h.Unmirrored[id], topic)
	}
}

// Holdings returns those of the State. The Machine need not be active.
func (m *Machine) Holdings() Holdings {
	h, walk := Holdings{Unmirrored: map[string][]string{}}, m.state.Walk()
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
func (m *Machine) AddUnapplied(h *Holdings, r group.Record) {
	if c, ok := group.ChangeOf(r); ok && c.Topic != nil && !m.isLocalTopic(string(c.Topic)) {
		h.add(string(c.Group), string(c.Topic))
	}
}
