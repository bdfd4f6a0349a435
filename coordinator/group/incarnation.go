package group

import (
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/api"
)

// Unlike Kafka: the coordinator is not notified when a topic is deleted, so the topic's offsets remain. Instead, each
// offset is stamped with the identity of its log: the cluster, and either the topic id or the partition's first record.
// An offset is hidden if its stamp contradicts what the upstream cluster currently reports. Errors and missing
// responses never count as a contradiction.

// Snapshots provides the latest topic data reported by the upstream cluster. No method blocks.
type Snapshots interface {
	// Snapshot returns nil for a topic that is missing or was not requested.
	Snapshot(name string) *api.TopicSnapshot
	// ClusterHash returns the [api.HashClusterID] of the upstream, or 0 while it is unknown.
	ClusterHash() uint32
}

// UseSnapshots lets the State recognize recreated topics by more than their ids.
func (s *State) UseSnapshots(snapshots Snapshots) { s.snapshots = snapshots }

// incarnation identifies the topic that currently has some name. Unknown parts are zero.
type incarnation struct {
	id          [16]byte
	clusterHash uint32
	snapshot    *api.TopicSnapshot
}

func (s *State) incarnation(name string, id [16]byte) incarnation {
	t := incarnation{id: id}
	if s.snapshots != nil && !s.isLocalTopic(name) {
		t.clusterHash = s.snapshots.ClusterHash()
		t.snapshot = s.snapshots.Snapshot(name)
	}
	return t
}

func (s *State) lookUpIncarnation(name string, topics Topics) incarnation {
	id, _, _ := topics.Topic(name)
	return s.incarnation(name, id)
}

// isCurrent reports whether the snapshot, and so the id, is not left over from another cluster.
func (t incarnation) isCurrent() bool {
	return t.snapshot == nil || t.snapshot.Cluster == t.clusterHash || t.snapshot.Cluster == 0 || t.clusterHash == 0
}

// stamp marks an offset as one of this incarnation.
func (t incarnation) stamp(c *committedOffset, partition int32) {
	c.topicID = t.id
	c.clusterHash = t.clusterHash
	c.hasFirstRecord = false
	if !t.isCurrent() {
		c.clusterHash = t.snapshot.Cluster
	}

	if log := t.snapshot.Log(partition); log != nil && t.id == [16]byte{} {
		c.firstRecord = log.First
		c.hasFirstRecord = true
	}
}

// replaces reports whether the offset belongs to an earlier incarnation.
func (t incarnation) replaces(c *committedOffset, partition int32) bool {
	otherCluster := c.clusterHash != 0 && t.clusterHash != 0 && c.clusterHash != t.clusterHash
	log := t.snapshot.Log(partition)
	switch {
	case !t.isCurrent():
		return otherCluster
	case c.topicID != [16]byte{} && t.id != [16]byte{}:
		return c.topicID != t.id && (c.idConfirmedAt >= c.committedAt || otherCluster)
	case !c.hasFirstRecord || log == nil || t.id != [16]byte{}:
		return otherCluster
	case log.First.Offset == c.firstRecord.Offset && log.First.Timestamp >= 0 && c.firstRecord.Timestamp >= 0:
		// The same record also means the same log under a new cluster id, which Redpanda lets an operator set.
		return log.First.Timestamp != c.firstRecord.Timestamp
	case log.End < c.offset && endsBefore(log, c.firstRecord):
		return true
	case log.First.Offset < c.firstRecord.Offset && log.First.Timestamp > max(c.firstRecord.Timestamp, c.committedAt):
		// A new leader may still have records that the old one had deleted, but they are older than the commit.
		return true
	}
	return otherCluster
}

// endsBefore reports whether a log ends before what was once its first record.
func endsBefore(log *api.LogBounds, first api.FirstRecord) bool {
	// Without a timestamp there may have been no record at that offset, so the same log can still end there.
	if first.Timestamp < 0 {
		return log.End < first.Offset
	}
	return log.End <= first.Offset
}

// StaleTopics returns those of the topics whose snapshot was requested before the given time.
func (s *State) StaleTopics(names []string, before time.Time) (stale []string) {
	for _, name := range names {
		t := s.incarnation(name, [16]byte{})
		if t.snapshot != nil && (t.snapshot.Time < before.UnixMilli() || !t.isCurrent()) {
			stale = append(stale, name)
		}
	}
	return stale
}

// rewriteOffsets stores the group's offsets in the topics for which change returns true.
func (s *State) rewriteOffsets(g *group, topics []string, change func(c *committedOffset, partition int32) bool) {
	for _, name := range topics {
		offsets := g.topic(name)
		if offsets == nil || s.isLocalTopic(name) {
			continue
		}
		for _, p := range offsets.clone() {
			if c, ok := decodeOffset(p.value); ok && change(&c, p.partition) {
				s.put(g.partition, appendOffsetKey(nil, g.id, name, p.partition), c.encode())
			}
		}
	}
}

// A commit does not wait for the upstream cluster, so it is stamped from a snapshot that may predate a recreation of
// the topic. It is unverified until a later snapshot confirms or corrects the stamp.
// If the active sidecar fails first, the stamp is never corrected: an offset committed just after a recreation stays
// hidden, and one committed during an upstream outage is checked only by cluster id.

// minRecreateTime is too short to delete and recreate a topic. Whatever the upstream cluster reports this soon after a
// commit was already true at the commit.
const minRecreateTime = 10 * time.Millisecond

// logBoundsTimeout is how long commits stay unverified while the first record of some partition is unknown.
const logBoundsTimeout = time.Minute

// unverifiedCommits tracks the unverified commits in one topic.
type unverifiedCommits struct {
	baseSnapshot      *api.TopicSnapshot // confirms the commits up to its time; may be nil
	since             int64              // Unix milliseconds; no earlier commit is unverified
	lastCommitByGroup map[string]int64   // the time of each group's last commit
	lastUnchecked     int64              // the time of the last commit accepted while upstream was unavailable
}

func (s *State) noteUnverified(id, name string, t incarnation) {
	if s.snapshots == nil || s.isLocalTopic(name) {
		return
	}

	u := s.unverified[name]
	now := s.now.UnixMilli()
	if u == nil {
		if s.unverified == nil {
			s.unverified = map[string]*unverifiedCommits{}
		}
		u = &unverifiedCommits{baseSnapshot: t.snapshot, since: now, lastCommitByGroup: map[string]int64{}}
		s.unverified[name] = u
	}

	u.lastCommitByGroup[id] = now

	contradictsSnapshot := t.snapshot != nil && t.snapshot.ID != t.id
	if s.in.AcceptUnknownTopics || contradictsSnapshot {
		u.lastUnchecked = now
	}
}

// UnverifiedTopics returns the topics with unverified commits. The caller refreshes them and then calls
// [Editor.Verify].
func (s *State) UnverifiedTopics() []string { return slices.Sorted(maps.Keys(s.unverified)) }

// Verify compares unverified commits with the current snapshots and corrects their stamps. refreshed lists the topics
// that were just fetched from upstream; those without a snapshot have been deleted.
func (e Editor) Verify(refreshed []string) {
	s := e.s
	for _, name := range refreshed {
		if s.unverified[name] != nil && s.snapshots.Snapshot(name) == nil {
			delete(s.unverified, name)
		}
	}

	for name, u := range s.unverified {
		snapshot := s.snapshots.Snapshot(name)
		if snapshot == nil || snapshot == u.baseSnapshot {
			continue
		}
		if u.lastUnchecked >= u.since || !sameStamps(u.baseSnapshot, snapshot) {
			t := incarnation{snapshot.ID, snapshot.Cluster, snapshot}
			for _, id := range slices.Sorted(maps.Keys(u.lastCommitByGroup)) {
				if g := s.groups[id]; g != nil {
					s.rewriteOffsets(g, []string{name}, func(c *committedOffset, partition int32) bool {
						return c.committedAt >= u.since && !c.imported && t.restamp(c, partition)
					})
				}
			}
		}
		u.baseSnapshot = snapshot
		incomplete := snapshot.ID == [16]byte{} && slices.Contains(snapshot.Logs, nil)
		if incomplete && snapshot.Time-u.since < logBoundsTimeout.Milliseconds() {
			continue
		}
		u.since = max(u.since, snapshot.Time+1)
		maps.DeleteFunc(u.lastCommitByGroup, func(_ string, committed int64) bool { return committed < u.since })
		if len(u.lastCommitByGroup) == 0 {
			delete(s.unverified, name)
		}
	}
}

// sameStamps reports whether two snapshots of a topic stamp offsets alike.
func sameStamps(a, b *api.TopicSnapshot) bool {
	sameFirst := func(x, y *api.LogBounds) bool {
		if x == nil || y == nil {
			return x == y
		}
		return x.First == y.First
	}
	return a != nil && a.ID == b.ID && a.Cluster == b.Cluster && slices.EqualFunc(a.Logs, b.Logs, sameFirst)
}

// restamp updates the stamp of an unverified offset, and reports whether it did.
func (t incarnation) restamp(c *committedOffset, partition int32) bool {
	log := t.snapshot.Log(partition)
	unconfirmed := c.topicID != [16]byte{} && c.idConfirmedAt < c.committedAt
	hasOtherUnconfirmedID := unconfirmed && c.topicID != t.id
	wasRecreated := t.replaces(c, partition) || hasOtherUnconfirmedID

	switch {
	case wasRecreated && !t.existedAt(c, log) && c.offset > 0:
		// The topic was recreated at about the time of the commit. If the order is unclear, assume that the commit came
		// first: records may then be consumed twice, but none are skipped.
		c.idConfirmedAt = c.committedAt
		return unconfirmed && log != nil

	case wasRecreated, unconfirmed, t.completesStamp(c, log):
		t.stamp(c, partition)
		c.idConfirmedAt = c.committedAt
		return true
	}
	return false
}

// completesStamp reports whether the incarnation has a topic id or a first record that an offset's stamp lacks. log may
// be nil.
func (t incarnation) completesStamp(c *committedOffset, log *api.LogBounds) bool {
	switch {
	case t.id != [16]byte{}:
		return t.id != c.topicID
	case log == nil:
		return false
	case !c.hasFirstRecord:
		return true
	}

	wasNeverWritten := c.firstRecord == api.FirstRecord{Timestamp: -1}
	return wasNeverWritten && log.First.Timestamp >= 0
}

// existedAt reports whether this incarnation already existed at the time of the commit. log may be nil.
func (t incarnation) existedAt(c *committedOffset, log *api.LogBounds) bool {
	delay := time.Duration(t.snapshot.Time-c.committedAt) * time.Millisecond
	if delay >= 0 && log != nil && log.First.Timestamp >= 0 {
		return log.First.Timestamp <= c.committedAt && (c.offset <= log.End || delay <= minRecreateTime)
	}
	return delay <= minRecreateTime
}
