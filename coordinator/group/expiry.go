package group

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

// A sweep pauses for requests after so many records, or after looking at so many groups and offsets.
const (
	sweepRecords = 1024
	sweepLooks   = 2048
)

// seenGrains is how many times in a retention time a sighting of a group is stored.
const seenGrains = 8

// sweep is a current sweep.
type sweep struct {
	groups *Walk    // still to come; nil: the sweep is over, or has not begun
	piece  []string // the next ones, sorted, so that the result hardly depends on the order of a map
	// Where to continue in the first group of piece.
	begun     bool
	topic     string
	partition int32
}

func (*sweep) expire(s *State) { s.expireOffsets() }

// next gives the group to continue with.
func (w *sweep) next() (id string, ok bool) {
	if len(w.piece) == 0 && w.groups != nil {
		for id, more := w.groups.Next(); more; id, more = w.groups.Next() {
			if w.piece = append(w.piece, id); len(w.piece) == sweepLooks {
				break
			}
		}
		slices.Sort(w.piece)
	}
	if len(w.piece) == 0 {
		w.groups = nil
		return "", false
	}
	return w.piece[0], true
}

// done finishes the group that next gave.
func (w *sweep) done() {
	w.piece = w.piece[1:]
	w.begun, w.topic, w.partition = false, "", 0
}

// expireOffsets is GroupCoordinatorShard.cleanupGroupMetadata: it removes every group's expired offsets, and Empty
// groups without any left (KIP-211).
func (s *State) expireOffsets() {
	id, ok := s.sweep.next()
	if !ok {
		s.sweep.groups = s.Walk()
		id, ok = s.sweep.next()
	}
	for looks := 0; ok && looks < sweepLooks && len(s.eff.Records) < sweepRecords; id, ok = s.sweep.next() {
		g := s.groups[id]
		looks++
		if g != nil && g.exists() {
			looked, all := s.expireGroup(g, sweepLooks-looks)
			if looks += looked; !all {
				break
			}
		} else if g != nil {
			s.deleteGroupItself(g) // only a sighting of a deleted group
		}
		s.sweep.done()
	}
	if _, more := s.sweep.next(); more {
		s.timers.arm(&s.sweeper, s.now, 0)
		return
	}
	s.sweep = sweep{}
	s.timers.arm(&s.sweeper, s.now, s.cfg.OffsetsRetentionCheck)
}

// expireGroup checks up to looks offsets of the group, and gives the number checked and whether these were all.
func (s *State) expireGroup(g *group, looks int) (looked int, all bool) {
	if !s.sweep.begun {
		s.sweep.begun, s.sweep.partition = true, math.MinInt32
		s.noteSeen(g)
	}
	if looked, all = s.expireGroupOffsets(g, looks); !all || !g.offsets.empty() {
		return looked, all
	}
	if g.machine().facts().idle {
		s.endGroup(g)
	}
	return looked, true
}

// expireGroupOffsets yields the tombstones of the group's expired offsets, as far as the sweep may go now.
func (s *State) expireGroupOffsets(g *group, looks int) (looked int, all bool) {
	m := g.machine()
	base, expire := m.retention()
	if !expire {
		return 0, true
	}
	now, retention := s.now.UnixMilli(), s.cfg.OffsetsRetention.Milliseconds()
	seen := s.lastSeen(g)
	room := sweepRecords - len(s.eff.Records)
	var keys [][]byte
	all = true
	for t, p := range g.offsetsFrom(s.sweep.topic, s.sweep.partition) {
		if looked >= looks || len(keys) >= room {
			s.sweep.topic, s.sweep.partition = t.name(), p.partition
			all = false
			break
		}
		looked++
		if m.subscribesTo(t.name()) {
			continue
		}
		o, ok := decodeOffset(p.value)
		from := o.committed
		if base != -1 {
			from = base
		}
		// Unlike Kafka: offsets that are read but seldom committed are in use too.
		if expired := o.expires != -1 && now >= o.expires ||
			o.expires == -1 && now-max(from, seen) >= retention; ok && expired {
			keys = append(keys, appendOffsetKey(nil, g.id, t.name(), p.partition))
		}
	}
	for _, key := range keys {
		s.deleteOffset(g, key)
	}
	return looked, all
}

// lastSeen is the time of the last known request for the group, in milliseconds. Sightings are only stored now and
// then, so after a failover up to a grain of time counts in the group's favour.
func (s *State) lastSeen(g *group) int64 {
	return max(g.seen, g.seenRecord()+s.seenGrain().Milliseconds())
}

func (s *State) seenGrain() time.Duration { return s.cfg.OffsetsRetention / seenGrains }

func (g *group) seenRecord() int64 {
	r := reader{b: g.seenValue}
	if r.int16() != seenVersion {
		return 0
	}
	return r.int64()
}

// noteSeen stores a sighting that is a grain newer than the last stored one, if some offset needs it: one that was
// not committed anew meanwhile.
func (s *State) noteSeen(g *group) {
	grain := s.seenGrain().Milliseconds()
	if g.seen-g.seenRecord() < grain {
		return
	}
	needed := false
	for _, p := range g.allOffsets() {
		if o, ok := decodeOffset(p.value); ok && g.seen-o.committed >= grain {
			needed = true
			break
		}
	}
	if !needed {
		return
	}
	value := binary.BigEndian.AppendUint16(nil, uint16(seenVersion))
	value = binary.BigEndian.AppendUint64(value, uint64(g.seen))
	s.put(privatePartition, groupKey(keySeen, g.id), value)
}
