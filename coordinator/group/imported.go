package group

import (
	"bytes"
	"encoding/binary"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Before a group is first used here, its offsets are taken over from the upstream, once for each Kafka behind the sidecars.
// The record of that, its mark, outlives the group while the upstream may still have offsets deleted here: those must not come
// back. When the last sidecar ends in order it gives the groups back, and notes it in the mark: they may be used at the
// upstream next, and the offsets there then count.
//
// A mere request for a group is no use of it: such a mark means nothing, as the group may be used at the upstream next.

// longestImported is the longest id of a group that is taken over: Kafka allows 32,767 bytes, but not in all requests that
// this needs.
const longestImported = 1 << 10

// Values in a mark in place of the number of offsets taken over.
const (
	givenBack   int32 = -1
	deletedHere int32 = -2 // something was deleted, which the upstream may not know yet
	partly      int32 = -3 // some topics were hidden there, perhaps for want of a right: they may have offsets
	unguarded   int32 = -4 // no sidecar was active for so long that others may have used the group there
)

// mark notes that a group's offsets were taken over.
type mark struct {
	time  int64 // in milliseconds; it grows with each deletion
	taken int32
	kafka []byte // the upstream's cluster id; none if it was not known
	rests bool   // it was given back while sidecars continue, which keep its offsets from expiring there
}

// restsSuffix follows the cluster id in the mark of a resting group. Versions that do not know it see a group that was given
// back.
const restsSuffix = "\x00"

func decodeMark(value []byte) (m mark, found bool) {
	r := reader{b: value}
	if r.int16() != importedVersion {
		return m, false
	}
	m.time, m.taken = r.int64(), r.int32()
	m.kafka, m.rests = bytes.CutSuffix(r.b, []byte(restsSuffix))
	return m, !r.bad
}

// markOf gives the group's mark, or the one that it has yet to get.
func (s *State) markOf(g *group) (m mark, found bool) {
	if m, found = decodeMark(g.importRecord); found && s.doubts(g, m) {
		m = mark{s.doubt.since, unguarded, m.kafka, false}
	}
	return m, found
}

// isImported says whether the group's offsets have been taken over from that Kafka, and not been given back.
func (s *State) isImported(g *group, kafka string) bool {
	m, found := s.markOf(g)
	same := string(m.kafka) == kafka || len(m.kafka) == 0 || kafka == ""
	return found && same && m.taken != givenBack && m.taken != unguarded && (g.exists() || m.taken == deletedHere)
}

func (g *group) isGivenBack() bool {
	m, found := decodeMark(g.importRecord)
	return found && m.taken == givenBack
}

// isTheirs says that the group was given back and has committed nothing here since, as it may without a right to it there.
func (s *State) isTheirs(g *group) bool {
	if !g.isGivenBack() {
		return false
	}
	m, _ := decodeMark(g.importRecord)
	for t, p := range g.allOffsets() {
		if c, ok := decodeOffset(p.value); ok && !c.imported && c.committedAt > m.time && !s.isLocalTopic(t.name()) {
			return false
		}
	}
	return true
}

func (s *State) putMark(g *group, m mark) {
	value := binary.BigEndian.AppendUint16(make([]byte, 0, 15+len(m.kafka)), uint16(importedVersion))
	value = binary.BigEndian.AppendUint64(value, uint64(m.time))
	value = binary.BigEndian.AppendUint32(value, uint32(m.taken))
	if value = append(value, m.kafka...); m.rests {
		value = append(value, restsSuffix...)
	}
	if s.doubt.since != 0 && m.taken >= 0 {
		s.doubt.settle(g.id)
	}
	s.put(privatePartition, groupKey(keyImported, g.id), value)
}

// noteDeletion notes a deletion in the group, so that the upstream learns of it.
func (s *State) noteDeletion(g *group) {
	m, found := decodeMark(g.importRecord)
	if now := s.now.UnixMilli(); found && m.taken != givenBack && (m.taken != deletedHere || m.time < now) {
		s.putMark(g, mark{max(now, m.time+1), deletedHere, m.kafka, false})
	}
}

// ImportedOffset is an offset that a group has committed at the upstream.
type ImportedOffset struct {
	Topic       string
	Partition   int32
	Offset      int64
	LeaderEpoch int32 // -1: none
	Metadata    string
	TopicID     [16]byte // zero: not known
	Taken       bool     // it was taken over from the upstream
	Pending     bool     // it counts there until an open transaction ends, which is to commit another
}

// Unimported gives the groups that the request uses and whose offsets have yet to be taken over from that Kafka, perhaps some
// of them twice.
func (s *State) Unimported(req kmsg.Request, kafka string, topics Topics) (groups []string) {
	api.EachGroupNeedingOffsets(req, func(id string) {
		if id == "" || len(id) > longestImported {
			return
		}
		if g := s.groups[id]; g != nil && s.isImported(g, kafka) {
			m, _ := decodeMark(g.importRecord)
			unseen := func(topic string) bool { return g.topic(topic) == nil }
			if m.taken != partly || !api.TraitsOf(req).Fetches || !slices.ContainsFunc(TopicsOf(req, topics), unseen) {
				return
			}
		}
		groups = append(groups, id)
	})
	if groups != nil && s.UsesOnlyLocalTopic(req, topics) {
		return nil
	}
	return groups
}

// TopicsOf gives the topics of a request that may be a group's first use, if their names or ids are known.
func TopicsOf(req kmsg.Request, topics Topics) (names []string) {
	if join, ok := req.(*kmsg.JoinGroupRequest); ok {
		return joinTopics(join)
	}
	joins, _ := api.Joins(req)
	if !api.TraitsOf(req).Fetches && !joins {
		return nil
	}
	api.EachTopic(req, func(t api.Topic) {
		if t.Name == "" {
			t.Name, _ = topics.TopicName(t.ID)
		}
		if t.Name != "" {
			names = append(names, t.Name)
		}
	})
	return names
}

// UnnamedTopics gives the topics of an offset fetch for which only the id is known.
func UnnamedTopics(req *kmsg.OffsetFetchRequest, topics Topics) (ids [][16]byte) {
	api.EachTopic(req, func(t api.Topic) {
		if _, known := topics.TopicName(t.ID); t.Name == "" && t.ID != [16]byte{} && !known {
			ids = append(ids, t.ID)
		}
	})
	return ids
}

// Import takes over the group's offsets from the upstream, the Kafka with that id. Offsets here stay as they are. whole: the
// upstream has shown all topics that matter to the caller.
func (s *State) Import(now time.Time, id, kafka string, whole bool, offsets []ImportedOffset) Effects {
	s.begin(now)
	s.reserveRecords(len(offsets) + 1)
	s.takeOffsets(s.addGroup(id), kafka, whole, offsets)
	return s.finish()
}

// takeOffsets yields the mark, and the offsets that the group lacks, or all that differ if it was given back. If others may
// have used it, the higher offsets count. An offset in a topic's predecessor, or in another Kafka's topic, counts as none.
func (s *State) takeOffsets(g *group, kafka string, whole bool, offsets []ImportedOffset) {
	taken, newer, further := int32(0), g.isGivenBack(), s.Unguarded(g.id)
	before, _ := s.markOf(g)
	s.stampCluster(g, string(before.kafka), kafka)
	for _, o := range offsets {
		key := appendOffsetKey(nil, g.id, o.Topic, o.Partition)
		if !o.fits() {
			continue
		}
		if own := s.Record(key); own != nil {
			c, ok := decodeOffset(own)
			since := newer && ok && c.committedAt > before.time
			theirs := further && c.committedAt < before.time
			otherID := c.topicID != o.TopicID && c.topicID != [16]byte{} && o.TopicID != [16]byte{}
			old := ok && (otherID || s.incarnation(o.Topic, o.TopicID).replaces(&c, o.Partition)) || theirs && o.Offset > c.offset
			kept := string(c.metadata) == o.Metadata || o.Metadata == "" // it may have been too long there
			same := ok && c.offset == o.Offset && kept
			awaits := same && o.Pending && (newer || theirs) // others have used it, and their outcome counts
			if !old && !awaits && (!newer || same || since) {
				continue
			}
		}
		s.put(g.partition, key, s.committedThere(&o).encode())
		taken++
	}
	if !whole || before.taken == partly && string(before.kafka) == kafka { // those topics are not known
		taken = partly
	}
	s.putMark(g, mark{s.now.UnixMilli(), taken, []byte(kafka), false})
}

// fits says whether the offset can be kept.
func (o *ImportedOffset) fits() bool {
	return o.Offset >= 0 && o.Partition >= 0 && len(o.Topic) <= maxTopicNameLength
}

// committedThere gives the offset in the form that is kept here.
func (s *State) committedThere(o *ImportedOffset) *committedOffset {
	c := &committedOffset{
		offset: o.Offset, leaderEpoch: o.LeaderEpoch, metadata: []byte(o.Metadata), committedAt: s.now.UnixMilli(), expiresAt: -1, imported: true,
	}
	s.incarnation(o.Topic, o.TopicID).stamp(c, o.Partition)
	if o.TopicID != [16]byte{} {
		c.idConfirmedAt = c.committedAt
	}
	return c
}

// GiveBack notes that the upstream has the groups' offsets and may get newer ones.
func (s *State) GiveBack(now time.Time, ids []string) Effects {
	s.begin(now)
	s.reserveRecords(len(ids))
	for _, id := range ids {
		g := s.groups[id]
		if g == nil || !g.exists() {
			continue
		}
		if m, found := decodeMark(g.importRecord); found && m.taken != givenBack {
			s.putMark(g, mark{s.now.UnixMilli(), givenBack, m.kafka, false})
		}
	}
	return s.finish()
}

// UnguardOne notes that others may have used a group at the upstream, where it was found without a placeholder. Its commits here
// since then stand.
func (s *State) UnguardOne(now time.Time, id string, since time.Time) Effects {
	s.begin(now)
	if g := s.groups[id]; g != nil {
		s.unguard(g, since)
	}
	return s.finish()
}

func (s *State) unguard(g *group, since time.Time) {
	if m, found := decodeMark(g.importRecord); found && m.taken >= 0 && g.exists() {
		s.putMark(g, mark{since.UnixMilli(), unguarded, m.kafka, false})
	}
}

// Unguarded says whether others may have used the group at the upstream.
func (s *State) Unguarded(id string) bool {
	g := s.groups[id]
	if g == nil {
		return false
	}
	m, found := s.markOf(g)
	return found && m.taken == unguarded
}

// Surpassed says whether any of those offsets is higher than the group's own, or the group has none there.
func (s *State) Surpassed(id string, offsets []ImportedOffset) bool {
	return slices.ContainsFunc(offsets, func(o ImportedOffset) bool {
		own := s.Record(appendOffsetKey(nil, id, o.Topic, o.Partition))
		if own == nil {
			return true
		}
		c, ok := decodeOffset(own)
		return !ok || o.Offset > c.offset
	})
}

// Exists says whether there is such a group, and whether it has been given back and not used since.
func (s *State) Exists(id string) (exists, givenBack bool) {
	g := s.groups[id]
	return g != nil && g.exists(), g != nil && s.isTheirs(g)
}

// IsImported says whether the group's offsets have been taken over from that Kafka, and not been given back.
func (s *State) IsImported(id, kafka string) bool {
	g := s.groups[id]
	return g != nil && s.isImported(g, kafka)
}

// Deleted gives the time of a deletion in the group that the upstream may not know yet; 0: there is none.
func (s *State) Deleted(id string) int64 {
	if g := s.groups[id]; g != nil {
		if m, found := decodeMark(g.importRecord); found && m.taken == deletedHere {
			return m.time
		}
	}
	return 0
}

// Holds says whether there is an offset here, even for a topic's predecessor.
func (s *State) Holds(id, topic string, partition int32) bool {
	return s.Record(appendOffsetKey(nil, id, topic, partition)) != nil
}

// IsTaken says whether an offset is the one that was taken over from the upstream: nothing was committed here since.
func (s *State) IsTaken(id, topic string, partition int32) bool {
	c, ok := decodeOffset(s.Record(appendOffsetKey(nil, id, topic, partition)))
	return ok && c.imported
}

// Forget notes that the upstream knows of all the group's deletions until then. Nothing is left of a deleted group: nothing
// can come back from there.
func (s *State) Forget(now time.Time, id string, until int64) Effects {
	s.begin(now)
	g := s.groups[id]
	if g == nil {
		return s.finish()
	}
	switch m, found := decodeMark(g.importRecord); {
	case !found || m.time > until && m.taken == deletedHere:
	case !g.exists():
		s.put(privatePartition, groupKey(keyImported, id), nil)
	case m.taken == deletedHere: // and no transaction's outcome may bring offsets back (unsettledFor)
		s.putMark(g, mark{m.time - unsettledFor.Milliseconds(), 0, m.kafka, false})
	}
	return s.finish()
}

// Concern is the kind of change in a group that a record shows.
type Concern uint8

// The concerns.
const (
	Nothing    Concern = iota
	Offset             // a committed offset, or its deletion
	Membership         // the group's members have changed
	Deletion           // something was deleted here that the upstream may still have
	Departure          // the group begins to move to the upstream
)

// Concerns gives a record's kind of change, and its group.
func Concerns(r Record) (group []byte, of Concern) {
	k, ok := parseKey(r.Key)
	switch {
	case !ok:
	case k.keyType == keyOffset:
		return k.group, Offset
	case k.recordType != nil && k.recordType.changesMembership && r.Value != nil:
		return k.group, Membership
	case k.keyType == keyHome:
		if home, _ := decodeHome(r.Value); home == Returning {
			return k.group, Departure
		}
	case k.keyType == keyImported:
		if m, found := decodeMark(r.Value); found && m.taken == deletedHere {
			return k.group, Deletion
		}
	}
	return nil, Nothing
}

// ParseOffset reads the record of a committed offset, as it is written to the upstream; ok is false for any other
// record. A tombstone has the offset -1, Kafka's answer where there is none.
func ParseOffset(r Record) (group string, o ImportedOffset, ok bool) {
	k, ok := parseKey(r.Key)
	if !ok || k.keyType != keyOffset {
		return "", o, false
	}
	o = ImportedOffset{Topic: string(k.topic), Partition: k.partition, Offset: -1, LeaderEpoch: -1}
	if r.Value != nil {
		c, readable := decodeOffset(r.Value)
		if !readable {
			return "", o, false
		}
		o.Offset, o.LeaderEpoch, o.Metadata, o.TopicID, o.Taken = c.offset, c.leaderEpoch, string(c.metadata), c.topicID, c.imported
	}
	return string(k.group), o, true
}
