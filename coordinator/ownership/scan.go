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
// After a lapse it first walks through them to replace the one lapse record by an import record for each group. While
// the lapse record exists, every failover makes all groups stale again.
const (
	DefaultMaxBacklog = 1024 // unused groups that are worked on at a time

	scanDelay     = time.Second // clients come first
	scanInterval  = time.Second // of the periodic work
	scanPause     = time.Millisecond
	scanBusyPause = 5 * time.Millisecond
	scanWeight    = 2000 // groups and offsets per Tick
	staleWeight   = 8    // of writing one import record, in the same unit
)

// scan is the state of those walks, and of the periodic work on groups that have no entry.
type scan struct {
	dueAt      time.Time // of the next tickScan
	periodicAt time.Time // of the next periodicWork
	rewriteAt  time.Time // of the next dailyWork

	walk     *group.Walk // nil between walks
	complete bool        // scanGroup has seen every group

	lapse      period          // there is a lapse record
	reimported map[string]bool // groups to which it no longer applies

	backlog   []string             // unused groups that have yet to be compared and released
	released  []string             // groups that may have been deleted upstream while no sidecar ran
	idle      []idleGroup          // oldest first
	untracked map[string]bool      // stale groups that others had when their entries were dropped; for ReleaseAll
	renewedAt map[string]time.Time // when the placeholder joined each memberless group; cleared daily
}

func (s *scan) noteUntracked(id string) { s.untracked[id] = true }

func (s *scan) noteTracked(id string) { delete(s.untracked, id) }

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

// wasUsedAgain reports whether a place in the queue of idle groups is obsolete. A later release adds another.
func (m *Machine) wasUsedAgain(g idleGroup) bool {
	record := m.importOf(g.id)
	return record.state != idle || record.at != g.since
}

// addIdle queues a group for its daily refresh.
func (m *Machine) addIdle(g idleGroup) {
	s := &m.scan

	// A job that runs every few minutes is released each time, so obsolete places are dropped before the queue grows.
	// The spare capacity keeps that from happening at every call.
	if len(s.idle) == cap(s.idle) {
		s.idle = slices.DeleteFunc(s.idle, m.wasUsedAgain)
		s.idle = slices.Grow(s.idle, len(s.idle)/2)
	}
	s.idle = append(s.idle, g)
}

// recordLapse makes all mirrored groups stale with one record. An earlier one keeps its time, for isUnreadSince.
func (m *Machine) recordLapse() {
	if m.state.Lookup(group.LapseRecord, "") == nil {
		value := binary.BigEndian.AppendUint64(newValue(), uint64(m.now.UnixMilli()))
		m.forceEdit(func(ed group.Editor) { ed.Put(group.LapseRecord, "", value) })
	}
}

func (m *Machine) startScan() {
	m.scan = scan{
		dueAt:     m.now,
		rewriteAt: m.now.Add(scanDelay + RefreshEvery),
		untracked: map[string]bool{},
		renewedAt: map[string]time.Time{},
	}

	if fields, ok := fieldsOf(m.state.Lookup(group.LapseRecord, ""), 8); ok {
		lapsedAt := time.UnixMilli(int64(binary.BigEndian.Uint64(fields)))
		m.scan.lapse.restart(lapsedAt)
		m.scan.reimported = map[string]bool{}
	}

	// The members of a migrating group are stopped, so it does not wait for the walk.
	for id := range m.state.Names(group.OwnerRecord) {
		if m.Owner(id).Phase.isMigrating() {
			m.entryOf(id)
		}
	}

	// Nor does a claimed group with static members: only after its first Read is a direct consumer known to be new.
	for _, id := range m.state.GroupsWithStaticMembers() {
		if m.hasInheritedClaim(id) {
			m.entryOf(id)
		}
	}
}

// tickScan does the periodic work if it is due, takes the next step of a walk, and sets the time of its next call.
func (m *Machine) tickScan() {
	s := &m.scan
	isStopping := m.lifecycle == releasing

	if isStopping || !m.now.Before(s.periodicAt) {
		s.periodicAt = m.now.Add(scanInterval)
		m.periodicWork()
	}
	s.dueAt = s.periodicAt

	switch {
	case s.lapse.holds && !m.cfg.DiskFull():
		m.continueLapseWalk()
	case s.lapse.holds && !isStopping:
		// The disk is full. Only a stop cannot wait for free space.
	case s.complete:
		if isStopping && len(s.backlog) > 0 {
			s.dueAt = m.now.Add(changeDelay)
		}
	case isStopping, m.now.Sub(m.startedAt) >= scanDelay && m.cfg.UpstreamID() != "":
		m.continueScanWalk()
	}
}

// continueLapseWalk marks the next groups stale, unless that would delay other records.
func (m *Machine) continueLapseWalk() {
	if m.cfg.LogBusy() {
		m.scan.dueAt = m.now.Add(scanBusyPause)
		return
	}

	m.scan.dueAt = m.now.Add(scanPause)
	m.edit(m.markSomeStale)
}

// continueScanWalk looks for work in the next groups.
func (m *Machine) continueScanWalk() {
	s := &m.scan
	s.dueAt = m.now.Add(scanPause)

	s.complete = m.walkSome(m.scanGroup)
	if s.complete {
		slices.SortStableFunc(s.idle, func(a, b idleGroup) int { return cmp.Compare(a.since, b.since) })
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

// markSomeStale stores, for the next groups, the state that importOf derives from the lapse record. After the last
// group, it deletes that record.
func (m *Machine) markSomeStale(ed group.Editor) {
	done := m.walkSome(func(id string) int {
		if record := m.importOf(id); record.state == stale {
			m.putImport(ed, id, record)
			return staleWeight
		}
		return 0
	})

	if done {
		ed.Put(group.LapseRecord, "", nil)
		m.scan.lapse.end()
		m.scan.reimported = nil
	}
}

// scanGroup tracks a group that needs work now, or queues one that needs it later. It returns the cost of finding out.
func (m *Machine) scanGroup(id string) (weight int) {
	record := m.importOf(id)
	info := m.state.Info(id)

	if record.state == notImported {
		// A group runs without an import if access was denied, or its mode was off. That may have changed.
		if info.InUse && m.mayImport(id) && m.isConsuming(id) {
			m.entryOf(id)
		}
		return 0
	}

	// An entry takes care of its group, except for the daily refresh.
	if m.entries[id] != nil && record.state != idle {
		return 0
	}

	usedAt := time.UnixMilli(max(info.ChangedAt, m.lastCommit(id)))
	switch {
	case info.InUse, hasStateToSave(info) && !record.isReleased(), record.state == deleting:
		m.track(id)
	case record.state == idle && !m.committedSince(id, record.at):
		m.scan.idle = append(m.scan.idle, idleGroup{id: id, since: record.at})
	case !record.isFrom(m.cfg.UpstreamID()):
		// The offsets belong to another upstream cluster, so they are left alone until a client uses the group.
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
	m.load.nextRound()
	m.checkRecreatedTopics()
	m.claims.prune()
	dormant := m.updateStatus()

	if !m.now.Before(m.scan.rewriteAt) {
		m.dailyWork()
	}

	// Only so many unused groups are worked on at a time, which bounds the memory of their entries.
	capacity := m.cfg.MaxBacklog - dormant
	if !m.lifecycle.awaitsStart() {
		capacity -= m.startBacklog(capacity)
	}
	if m.lifecycle != running {
		return
	}

	// The rest is not urgent, and leaves most joins to the groups that are in use.
	capacity = min(capacity, maxJoining/4-m.claims.inPhase[granted])
	if len(m.failing) == 0 {
		capacity -= m.startExistenceChecks(capacity)
	}
	if m.scan.complete {
		m.startRefreshes(capacity)
	}
}

// dailyWork has the offsets of all tracked groups written again, so that they do not expire upstream. It also trims the
// maps that would otherwise only grow.
func (m *Machine) dailyWork() {
	m.scan.rewriteAt = m.now.Add(RefreshEvery)
	clear(m.scan.renewedAt)
	maps.DeleteFunc(m.topicIDs, func(name string, _ [16]byte) bool { return m.isUnknownTopic(name) })

	for _, e := range m.entries {
		m.invalidate(e)
		e.sync.phase = rewrite
	}
	m.advanceAll()
}

// startBacklog has up to limit unused groups compared and released. It skips those that a client has used meanwhile.
func (m *Machine) startBacklog(limit int) (started int) {
	s := &m.scan
	for started < limit && len(s.backlog) > 0 {
		id := s.backlog[0]
		s.backlog = s.backlog[1:]
		if m.entries[id] != nil {
			continue
		}

		if e := m.track(id); e != nil {
			e.usage.phase = longUnused
			started++
		}
	}
	return started
}

// startExistenceChecks has up to limit released groups described, in case they have been deleted upstream.
func (m *Machine) startExistenceChecks(limit int) (started int) {
	s := &m.scan
	for started < limit && len(s.released) > 0 {
		id := s.released[0]
		s.released = s.released[1:]
		if !m.importOf(id).isReleased() {
			continue
		}

		if e := m.track(id); e != nil {
			e.usage.phase = checkingExistence
			started++
		}
	}
	return started
}

// startRefreshes starts the refresh of up to limit groups that have been idle for RefreshEvery.
func (m *Machine) startRefreshes(limit int) {
	s := &m.scan
	started := 0
	for started < limit && len(s.idle) > 0 {
		oldest := s.idle[0]
		if m.now.Sub(time.UnixMilli(oldest.since)) < RefreshEvery {
			return
		}

		s.idle = s.idle[1:]
		if m.wasUsedAgain(oldest) {
			continue
		}

		if e := m.track(oldest.id); e != nil {
			e.usage.phase = refreshing
			started++
		}
	}
}
