package group

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
)

// A sweep yields to requests after emitting maxSweepRecords records, or checking maxSweepChecks groups and offsets.
const (
	maxSweepRecords = 1024
	maxSweepChecks  = 2048
)

// lastUsedWritesPerRetention is the maximum number of times that a group's last-used time is stored per retention
// period.
const lastUsedWritesPerRetention = 8

// sweep is the progress of an incremental scan for expired offsets.
type sweep struct {
	groups   *Walk    // the remaining groups; nil if no sweep is running
	batch    []string // the next groups, sorted so that the result hardly depends on map order
	expiring bool     // expireOffsets is executing, so any deletion is an expiry
	// Where to resume within the first group of the batch.
	started   bool
	topic     string
	partition int32
}

func (w *sweep) expire(s *State) {
	w.expiring = true
	s.expireOffsets()
	w.expiring = false
}

// next returns the group to check next, without consuming it.
func (w *sweep) next() (id string, ok bool) {
	if len(w.batch) == 0 && w.groups != nil {
		for id, more := w.groups.Next(); more; id, more = w.groups.Next() {
			w.batch = append(w.batch, id)
			if len(w.batch) == maxSweepChecks {
				break
			}
		}
		slices.Sort(w.batch)
	}

	if len(w.batch) == 0 {
		w.groups = nil
		return "", false
	}
	return w.batch[0], true
}

// done advances past the group that next returned.
func (w *sweep) done() {
	w.batch = w.batch[1:]
	w.started = false
	w.topic = ""
	w.partition = 0
}

// expireOffsets runs one part of a sweep. It removes expired offsets, and Empty groups that have no offsets left
// (KIP-211; GroupCoordinatorShard.cleanupGroupMetadata).
func (s *State) expireOffsets() {
	id, ok := s.sweep.next()
	if !ok {
		s.sweep.groups = s.Walk()
		id, ok = s.sweep.next()
	}

	checks := 0
	for ok && checks < maxSweepChecks && len(s.effects.Records) < maxSweepRecords {
		g := s.groups[id]
		checks++
		if g != nil && g.exists() {
			checked, finished := s.expireGroup(g, maxSweepChecks-checks)
			checks += checked
			if !finished {
				break
			}
		} else if g != nil {
			// These records are left over from a deleted group.
			s.deleteGroupRecords(g)
		}
		s.sweep.done()
		id, ok = s.sweep.next()
	}

	if _, more := s.sweep.next(); more {
		s.timers.arm(&s.sweepTimer, s.now, 0)
		return
	}

	s.expireOrphanedEvents()
	s.expireReleases()
	s.sweep = sweep{}
	s.timers.arm(&s.sweepTimer, s.now, s.cfg.OffsetsRetentionCheck)
}

// expireGroup checks a limited number of the group's offsets. It returns how many it checked, and whether it finished
// the group.
func (s *State) expireGroup(g *group, checks int) (checked int, finished bool) {
	if !s.sweep.started {
		s.sweep.started = true
		s.sweep.partition = math.MinInt32
		s.storeLastUsed(g)
	}

	// A paused Kafka Streams group has no members, but still needs its offsets. A limit would expire with its group.
	if s.controls[g.id].isPending() || s.Limit(g.id) != nil {
		return 0, true
	}

	checked, finished = s.expireGroupOffsets(g, checks)
	if !finished || !g.offsets.empty() {
		return checked, finished
	}
	if g.machine().info().idle {
		s.deleteEmptyGroup(g)
	}
	return checked, true
}

// expireGroupOffsets deletes the group's expired offsets, within the sweep's limits.
func (s *State) expireGroupOffsets(g *group, checks int) (checked int, finished bool) {
	m := g.machine()
	base, expire := m.retention()
	if !expire {
		return 0, true
	}

	now := s.now.UnixMilli()
	retention := s.cfg.OffsetsRetention.Milliseconds()
	lastUsed := s.lastUsed(g)
	budget := maxSweepRecords - len(s.effects.Records)
	var keys [][]byte
	finished = true

	for t, p := range g.offsetsFrom(s.sweep.topic, s.sweep.partition) {
		if checked >= checks || len(keys) >= budget {
			s.sweep.topic = t.name()
			s.sweep.partition = p.partition
			finished = false
			break
		}
		checked++
		if m.subscribesTo(t.name()) {
			continue
		}
		o, ok := decodeOffset(p.value)

		// Unlike Kafka: any use of the group counts, so offsets that are read but rarely committed do not expire.
		// A commit or import after the group became empty also restarts the retention period.
		// After a clean stop has released the group, fetches do not count until its next join or commit.
		if ok && o.isExpired(now, max(base, lastUsed), retention) {
			keys = append(keys, appendOffsetKey(nil, g.id, t.name(), p.partition))
		}
	}

	for _, key := range keys {
		s.deleteOffset(g, key)
	}
	return checked, finished
}

// isExpired reports whether an offset has passed its own expiry time or, if it has none, its retention period. That
// starts with the commit, but not before earliestStart. All values are in milliseconds.
func (c *committedOffset) isExpired(now, earliestStart, retention int64) bool {
	if c.expiresAt != -1 {
		return now >= c.expiresAt
	}
	return now-max(c.committedAt, earliestStart) >= retention
}

// lastUsed returns the time of the group's last known use, in Unix milliseconds. The stored time is coarse, so after a
// failover it is rounded up in the group's favor.
func (s *State) lastUsed(g *group) int64 {
	return max(g.lastUsed, g.storedLastUsed()+s.lastUsedResolution().Milliseconds())
}

func (s *State) lastUsedResolution() time.Duration {
	return s.cfg.OffsetsRetention / lastUsedWritesPerRetention
}

func (g *group) storedLastUsed() int64 {
	r := kbin.Reader{Src: g.lastUsedValue}
	if r.Int16() != lastUsedVersion {
		return 0
	}
	return r.Int64()
}

// storeLastUsed stores the group's last-used time if it has advanced by lastUsedResolution, and some offset depends on
// it because it has not been committed recently.
func (s *State) storeLastUsed(g *group) {
	resolution := s.lastUsedResolution().Milliseconds()
	if g.lastUsed-g.storedLastUsed() < resolution {
		return
	}

	for _, p := range g.allOffsets() {
		if o, ok := decodeOffset(p.value); ok && g.lastUsed-o.committedAt >= resolution {
			value := kbin.AppendInt16(nil, lastUsedVersion)
			value = kbin.AppendInt64(value, g.lastUsed)
			s.put(privatePartition, groupKey(keyLastUsed, g.id), value)
			return
		}
	}
}
