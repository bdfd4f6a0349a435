package group

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group that is taken over while it commits in a transaction at the upstream gets the outcome later: that transaction's
// records must not be read again. Where nothing was committed here since, the upstream's offset then counts.

// unsettledFor is how long after a group was taken over an earlier transaction may still commit: Kafka's
// transaction.max.timeout.ms is 15 minutes, and some raise it.
const unsettledFor = time.Hour

// Unsettled gives the groups of an offset fetch in which such an outcome may be missing, except in topics for which settled
// is true.
func (s *State) Unsettled(now time.Time, req *kmsg.OffsetFetchRequest, topics Topics, settled func(id, topic string) bool) (ids []string) {
	all := req.Groups
	if req.Version < 8 {
		all = []kmsg.OffsetFetchRequestGroup{{Group: req.Group}}
		for _, t := range req.Topics {
			all[0].Topics = append(all[0].Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
		}
	}
	for i := range all {
		if g := s.groups[all[i].Group]; g != nil && s.isUnsettled(now, g, all[i].Topics, topics, settled) {
			ids = append(ids, g.id)
		}
	}
	return ids
}

func (s *State) isUnsettled(now time.Time, g *group, named []kmsg.OffsetFetchRequestGroupTopic, topics Topics, settled func(id, topic string) bool) bool {
	if !s.isNew(now, g) {
		return false
	}
	if named == nil {
		for t, p := range g.allOffsets() {
			if !s.isLocalTopic(t.name()) && !settled(g.id, t.name()) && isUntouched(p.value) {
				return true
			}
		}
		return false
	}
	for _, t := range named {
		name, known := t.Topic, true
		if name == "" {
			if name, known = topics.TopicName(t.TopicID); !known {
				name = string(t.TopicID[:]) // its name is not known yet
			}
		}
		if s.isLocalTopic(name) || settled(g.id, name) {
			continue
		}
		offsets := g.topic(name)
		for _, p := range t.Partitions {
			if !known || offsets == nil || isUntouched(offsets.value(p)) {
				return true
			}
		}
	}
	return false
}

// isNew says whether the group was taken over so recently that an earlier transaction may still commit, and nothing was deleted
// since.
func (s *State) isNew(now time.Time, g *group) bool {
	m, found := s.markOf(g)
	return found && (m.taken >= 0 || m.taken == partly) && now.Sub(time.UnixMilli(m.time)) <= unsettledFor
}

// isUntouched says that an offset was taken over and not changed, or that there is none.
func isUntouched(value []byte) bool {
	c, ok := decodeOffset(value)
	return !ok || c.imported
}

// Settle takes over a group's newer offsets from the upstream where nothing was committed here.
func (s *State) Settle(now time.Time, id string, offsets []ImportedOffset) Effects {
	s.begin(now)
	g := s.groups[id]
	if g == nil {
		return s.finish()
	}
	s.reserveRecords(len(offsets))
	for i := range offsets {
		o := &offsets[i]
		key := appendOffsetKey(nil, id, o.Topic, o.Partition)
		own := s.Record(key)
		if own == nil && !s.isNew(now, g) { // it may be a deleted offset, which the upstream still has
			continue
		}
		c, ok := decodeOffset(own)
		if o.fits() && isUntouched(own) && !(ok && c.offset == o.Offset && string(c.metadata) == o.Metadata) {
			s.put(g.partition, key, s.committedThere(o).encode())
		}
	}
	return s.finish()
}

// Offsets gives the records of the group's commits here.
func (s *State) Offsets(id string) (all []Record) {
	if g := s.groups[id]; g != nil {
		for t, p := range g.allOffsets() {
			all = append(all, Record{Key: appendOffsetKey(nil, id, t.name(), p.partition), Value: p.value})
		}
	}
	return all
}

// Entrust notes that the upstream has those offsets, except where there are newer commits here. Its offsets count from now on,
// even if the group stays: they may be the outcome of a transaction.
func (s *State) Entrust(now time.Time, id string, written []Record) Effects {
	s.begin(now)
	s.reserveRecords(len(written) + 1)
	for _, r := range written {
		if c, ok := decodeOffset(r.Value); ok && !c.imported && bytes.Equal(s.Record(r.Key), r.Value) {
			c.imported = true
			s.put(s.groups[id].partition, r.Key, c.encode())
		}
	}
	if g := s.groups[id]; g != nil {
		if m, found := s.markOf(g); found && (m.taken >= 0 || m.taken == partly) {
			s.putMark(g, mark{s.now.UnixMilli(), m.taken, m.kafka, false})
		}
	}
	return s.finish()
}

// IsEntrusted says whether a transaction may commit those offsets at the upstream while the group is still here: the upstream
// knows of earlier commits and deletions here, and will be asked for the outcome.
func (s *State) IsEntrusted(now time.Time, req *kmsg.TxnOffsetCommitRequest) bool {
	if !s.isFollowed(now, req.Group) {
		return false
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if s.Holds(req.Group, t.Topic, p.Partition) && !s.IsTaken(req.Group, t.Topic, p.Partition) {
				return false
			}
		}
	}
	return true
}

// IsEntrustedWhole is IsEntrusted for all of the group's offsets: then the upstream knows them best.
func (s *State) IsEntrustedWhole(now time.Time, id string) bool {
	if !s.isFollowed(now, id) {
		return false
	}
	if g := s.groups[id]; g != nil {
		for t, p := range g.allOffsets() {
			if !isUntouched(p.value) && !s.isLocalTopic(t.name()) {
				return false
			}
		}
	}
	return true
}

// isFollowed says that the group's offsets at the upstream count. A group that does not share its offsets has no mark.
func (s *State) isFollowed(now time.Time, id string) bool {
	g := s.groups[id]
	return g == nil || g.importRecord == nil || s.isNew(now, g)
}
