package ownership

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/coordinator/group"
)

// An activation starts with no entries. It walks through all groups, a few at a time, to find those that need work.
// After a lapse it first walks through them to replace the one lapse record, which older versions do not know, by an
// import record for each group.
const (
	DefaultMaxBacklog = 1024 // unused groups that are worked on at a time

	scanDelay     = time.Second // clients come first
	scanInterval  = time.Second // of the periodic work
	scanPause     = time.Millisecond
	scanBusyPause = 5 * time.Millisecond
	scanWeight    = 2000 // groups and offsets per Tick
	staleWeight   = 8    // of writing one import record, in the same unit
)

type scan struct {
	dueAt    time.Time
	walk     *group.Walk // nil between walks
	complete bool

	lapse      period          // there is a lapse record
	reimported map[string]bool // groups to which it no longer applies

	backlog               []string             // unused groups that have yet to be compared and released
	released              []string             // groups that may have been deleted upstream while no sidecar ran
	idle                  []idleGroup          // oldest first
	untracked             map[string]bool      // stale groups that others had when their entries were dropped; for ReleaseAll
	renewedAt             map[string]time.Time // when the placeholder joined each memberless group; cleared daily
	periodicAt, rewriteAt time.Time
}

// noteImport exempts a group from the lapse record, which predates its import.
func (s *scan) noteImport(id string) {
	if s.lapse.holds {
		s.reimported[id] = true
	}
}

// noteRenewal records that the placeholder has joined a memberless group.
func (s *scan) noteRenewal(id string, now time.Time) { s.renewedAt[id] = now }

type idleGroup struct {
	id    string
	since int64 // Unix milliseconds
}

func (m *Machine) wasUsedAgain(g idleGroup) bool {
	r := m.importOf(g.id)
	return r.state != idle || r.at != g.since
}

// addIdle queues a group for its daily refresh. A job that runs every few minutes is released each time.
func (m *Machine) addIdle(g idleGroup) {
	s := &m.scan
	if len(s.idle) == cap(s.idle) {
		s.idle = slices.DeleteFunc(s.idle, m.wasUsedAgain)
		s.idle = slices.Grow(s.idle, len(s.idle)/2)
	}
	s.idle = append(s.idle, g)
}

func (m *Machine) startScan(lapsed bool) {
	if lapsed && m.state.Lookup(group.LapseRecord, "") == nil { // an earlier one keeps its time, for isUnreadSince
		value := binary.BigEndian.AppendUint64(newValue(), uint64(m.now.UnixMilli()))
		m.emit(m.state.Edit(m.now, func(ed group.Editor) { ed.Put(group.LapseRecord, "", value) }))
	}
	m.scan = scan{
		dueAt: m.now, rewriteAt: m.now.Add(scanDelay + RefreshEvery),
		untracked: map[string]bool{}, renewedAt: map[string]time.Time{},
	}
	if fields, ok := fieldsOf(m.state.Lookup(group.LapseRecord, ""), 8); ok {
		m.scan.lapse.restart(time.UnixMilli(int64(binary.BigEndian.Uint64(fields))))
		m.scan.reimported = map[string]bool{}
	}
	for id := range m.state.Names(group.OwnerRecord) {
		if phase := m.Owner(id).Phase; phase != Local && phase != Upstream {
			m.entryOf(id)
		}
	}
}

func (m *Machine) tickScan() {
	s := &m.scan
	if !m.now.Before(s.periodicAt) || m.lifecycle == releasing {
		s.periodicAt = m.now.Add(scanInterval)
		m.periodicWork()
	}
	s.dueAt = s.periodicAt
	switch {
	case s.lapse.holds && !m.cfg.DiskFull():
		s.dueAt = m.now.Add(scanBusyPause)
		if !m.cfg.LogBusy() {
			s.dueAt = m.now.Add(scanPause)
			m.edit(m.markSomeStale)
		}
	case s.lapse.holds && m.lifecycle != releasing, s.complete && len(s.backlog) == 0:
	case s.complete:
		if m.lifecycle == releasing {
			s.dueAt = m.now.Add(changeDelay)
		}
	case m.lifecycle == releasing || m.now.Sub(m.startedAt) >= scanDelay && m.cfg.UpstreamID() != "":
		s.dueAt = m.now.Add(scanPause)
		if m.walkSome(m.scanGroup) {
			s.complete = true
			slices.SortStableFunc(s.idle, func(a, b idleGroup) int { return cmp.Compare(a.since, b.since) })
		}
	}
}

// walkSome visits the next groups until their weights add up to scanWeight. It reports whether that ended the walk.
func (m *Machine) walkSome(visit func(id string) (weight int)) bool {
	if m.scan.walk == nil {
		m.scan.walk = m.state.Walk()
	}
	for weight := 0; weight < scanWeight; weight++ {
		id, more := m.scan.walk.Next()
		if !more {
			m.scan.walk = nil
			return true
		}
		weight += visit(id)
	}
	return false
}

func (m *Machine) markSomeStale(ed group.Editor) {
	done := m.walkSome(func(id string) int {
		if r := m.importOf(id); r.state == stale {
			m.putImport(ed, id, r)
			return staleWeight
		}
		return 0
	})
	if done {
		ed.Put(group.LapseRecord, "", nil)
		m.scan.lapse, m.scan.reimported = period{}, nil
	}
}

// scanGroup finds out whether a group needs work.
func (m *Machine) scanGroup(id string) (weight int) {
	record, info := m.importOf(id), m.state.Info(id)
	if record.state == notImported && info.InUse && m.mayImport(id) && m.isConsuming(id) {
		m.entryOf(id) // access was denied, or its mode was off
	}
	if record.state == notImported || m.entries[id] != nil && record.state != idle {
		return 0
	}
	usedAt := time.UnixMilli(max(info.ChangedAt, m.lastCommit(id)))
	switch {
	case info.InUse || info.Controlled && !record.isReleased() || record.state == deleting:
		m.track(id)
	case record.state == idle && !m.committedSince(id, record.at):
		m.scan.idle = append(m.scan.idle, idleGroup{id, record.at})
	case !record.isFrom(m.cfg.UpstreamID()):
	case record.isReleased() && usedAt.UnixMilli() <= record.at:
		if m.Mode(id) == MirrorOffsets {
			m.scan.released = append(m.scan.released, id)
		}
	case m.now.Sub(usedAt) < m.cfg.IdleAfter:
		if e := m.track(id); e != nil {
			e.usage.at = usedAt
		}
	case m.isMirrored(id):
		m.scan.backlog = append(m.scan.backlog, id)
	}
	return m.state.ItemCount(id)
}

// periodicWork does what no single group's timer covers.
func (m *Machine) periodicWork() {
	s := &m.scan
	m.load.nextRound()
	m.checkRecreatedTopics()
	m.claims.prune()
	dormant := m.updateStatus()
	if !m.now.Before(s.rewriteAt) {
		s.rewriteAt = m.now.Add(RefreshEvery)
		clear(s.renewedAt)
		maps.DeleteFunc(m.topicIDs, func(name string, _ [16]byte) bool { return m.isUnknownTopic(name) })
		for _, e := range m.entries {
			m.invalidate(e)
			e.sync.becomeRewrite()
		}
		m.advanceAll()
	}
	room := m.cfg.MaxBacklog - dormant
	for ; room > 0 && len(s.backlog) > 0 && !m.lifecycle.awaitsStart(); s.backlog = s.backlog[1:] {
		if id := s.backlog[0]; m.entries[id] == nil && m.track(id) != nil {
			m.entries[id].usage.phase = longUnused
			room--
		}
	}
	room = min(room, maxJoining/4-m.claims.inPhase[granted])
	for ; room > 0 && len(s.released) > 0 && m.lifecycle == running && len(m.failing) == 0; s.released = s.released[1:] {
		if id := s.released[0]; m.importOf(id).isReleased() && m.track(id) != nil {
			m.entries[id].usage.phase = checkingExistence
			room--
		}
	}
	for ; room > 0 && len(s.idle) > 0 && m.lifecycle == running && s.complete; s.idle = s.idle[1:] {
		g := s.idle[0]
		if m.now.Sub(time.UnixMilli(g.since)) < RefreshEvery {
			return
		}
		if !m.wasUsedAgain(g) && m.track(g.id) != nil {
			m.entries[g.id].usage.phase = refreshing
			room--
		}
	}
}
