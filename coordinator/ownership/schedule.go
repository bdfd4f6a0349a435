package ownership

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/btree"
)

// Thousands of groups become due together after a failover. Pools limit how many are worked on at a time, which bounds
// memory and the load on the upstream cluster. An entry keeps its slot until it has no further action due.
const (
	maxUrgent      = 64          // groups that a client waits for; each takes about 100 KB
	maxBackground  = 128         // others, not counting slow ones; each takes about 20 KB
	maxWorking     = 1024        // including slow ones, because some upstream coordinators may not respond
	maxSlotOffsets = 1 << 16     // offsets of all groups in the background pool; each takes a few hundred bytes
	slowAfter      = time.Second // in a slot
)

// The upstream cluster spends about as much CPU on a commit as the sidecar, and often shares a machine with it. So
// while commits wait for the log, background work is paced, and offsets reach the upstream cluster late.
const (
	pacedFor      = 10 * time.Second       // after a commit last waited
	pacePerOffset = 200 * time.Microsecond // 5,000 offsets per second
	pacePerGroup  = 5 * time.Millisecond
	paceBurst     = time.Second // unused time that can be spent later
)

// With Config.MirrorPromptly, the interval between a group's writes is in proportion to the last second's commits:
// the shortest up to 50 groups or 2,500 offsets, and 5 s at twenty times that.
const (
	minWriteInterval  = 250 * time.Millisecond
	intervalPerGroup  = 5 * time.Millisecond
	intervalPerOffset = 100 * time.Microsecond
)

// load measures the commits between two rounds of the periodic work.
type load struct {
	round             uint64
	current, previous time.Duration // the interval that this round's commits call for, and the last round's
}

func (l *load) nextRound() { *l = load{round: l.round + 1, previous: l.current} }

// addCommit counts one committed offset, and its group if that is its first in this round.
func (l *load) addCommit(s *syncState) {
	l.current += intervalPerOffset
	if s.loadRound != l.round {
		s.enterLoadRound(l.round)
		l.current += intervalPerGroup
	}
}

// writeInterval returns the time from one write of a group's offsets to the next.
func (m *Machine) writeInterval() time.Duration {
	if !m.cfg.MirrorPromptly {
		return m.cfg.MirrorEvery
	}
	return min(max(minWriteInterval, m.load.current, m.load.previous), m.cfg.MirrorEvery)
}

type pool struct {
	holders map[*entry]bool
	offsets int      // the sum of their slots' offsets
	queue   []*entry // may include entries that no longer wait
}

// slot is an entry's place in a pool, or in its queue.
type slot struct {
	heldIn, queuedIn *pool
	since            time.Time
	offsets          int
}

type pacing struct {
	until  time.Time // background work is paced until then
	nextAt time.Time // the earliest start of the next group
	dueAt  time.Time // when dispatch must run again; zero if only an event can free a slot
}

func (p *pacing) dispatchAt(at time.Time) { p.dueAt = at }

// CommitsWait reports that a commit had to wait for the log.
func (m *Machine) CommitsWait(now time.Time) { m.pacing.until = now.Add(pacedFor) }

// isUrgent reports whether something waits for the entry's next action.
func (m *Machine) isUrgent(e *entry) bool { return m.isAwaited(e) || m.holdsUpMigrationOrStop(e) }

// holdsUpMigrationOrStop reports whether a migration, or this sidecar's stop, waits for the entry's next action.
func (m *Machine) holdsUpMigrationOrStop(e *entry) bool {
	phase := m.Owner(e.id).Phase
	isMigrating := phase != Local && phase != Upstream
	return isMigrating || m.lifecycle == releasing || m.isFlushing(e)
}

// acquireSlot reports whether the entry may start an action. If not, it is advanced again when its turn comes.
func (m *Machine) acquireSlot(e *entry) bool {
	if e.slot.heldIn != nil || e.claim.phase == granted { // the number of joins has its own limit
		return true
	}
	p := &m.background
	if m.isAwaited(e) {
		p = &m.urgent
	}
	if len(p.queue) == 0 && m.admit(p, e) {
		return true
	}
	if e.slot.queuedIn == nil {
		e.slot.since = m.now
	}
	if e.slot.queuedIn != p {
		e.slot.queuedIn, p.queue = p, append(p.queue, e)
	}
	return false
}

// admit assigns the entry a slot in the pool, and reports false if the pool is full.
func (m *Machine) admit(p *pool, e *entry) bool {
	offsets := 0
	if p == &m.urgent {
		if len(p.holders) >= maxUrgent {
			return false
		}
	} else {
		stored, requested := len(e.sync.changes), 0
		if e.sync.phase != known {
			stored, requested = m.state.ItemCount(e.id), m.partitionCount(e.id)
		}
		offsets = max(stored, requested) // for the memory limit; pacing counts only stored offsets
		if p.offsets > 0 && p.offsets+offsets > maxSlotOffsets || !m.hasBackgroundRoom(stored) {
			return false
		}
	}
	if p.holders == nil {
		p.holders = map[*entry]bool{}
	}
	p.holders[e], p.offsets = true, p.offsets+offsets
	e.slot = slot{heldIn: p, since: m.now, offsets: offsets}
	return true
}

// partitionCount returns the number of partitions in a group's topics. A Read asks for each, however few have an offset.
func (m *Machine) partitionCount(id string) (n int) {
	committed, _ := m.state.GroupTopics(id)
	for _, topic := range committed {
		_, partitions, _ := m.cfg.Topics.Topic(topic)
		n += int(partitions)
	}
	return n
}

func (m *Machine) hasBackgroundRoom(offsets int) bool {
	p := &m.background
	if len(p.holders) >= maxWorking {
		return false
	}
	if m.lifecycle == releasing || m.now.Sub(m.flushedAt) < FlushTimeout {
		return true
	}
	if len(p.holders) >= maxBackground {
		recent := 0
		for e := range p.holders {
			if m.now.Sub(e.slot.since) < slowAfter {
				recent++
			}
		}
		if recent >= maxBackground {
			return false // the next scan tick tries again
		}
	}
	if m.now.Before(m.pacing.until) {
		start := later(m.pacing.nextAt, m.now.Add(-paceBurst))
		if start.After(m.now) {
			m.pacing.dueAt = start
			return false
		}
		m.pacing.nextAt = start.Add(pacePerGroup + time.Duration(offsets)*pacePerOffset)
	}
	return true
}

// isStalled reports whether a pool's queue waits because the upstream cluster does not respond.
func (m *Machine) isStalled(p *pool) bool {
	for e := range p.holders {
		if m.failing[e] || e.action != nil && m.now.Sub(e.action.waitingSince) >= silentAfter {
			return true
		}
	}
	return false
}

func (m *Machine) freeSlot(e *entry) {
	if p := e.slot.heldIn; p != nil {
		delete(p.holders, e)
		p.offsets -= e.slot.offsets
		e.slot = slot{}
	}
}

// dispatch assigns free slots and claims to the entries that wait for them.
func (m *Machine) dispatch() {
	m.pacing.dueAt = time.Time{}
	m.grantClaims()
	for _, p := range [...]*pool{&m.urgent, &m.background} {
		for len(p.queue) > 0 {
			e := p.queue[0]
			waits := e.slot.queuedIn == p
			if waits && !m.admit(p, e) {
				break
			}
			p.queue[0], p.queue = nil, p.queue[1:]
			if waits {
				m.advance(e)
			}
		}
	}
}

// popFirst removes the first entry of a queue. It clears its place, so that the entry can be garbage collected.
func popFirst(queue *[]*entry) *entry {
	first := (*queue)[0]
	(*queue)[0] = nil
	*queue = (*queue)[1:]
	return first
}

// popLast is like popFirst for the last entry.
func popLast(queue *[]*entry) *entry {
	i := len(*queue) - 1
	last := (*queue)[i]
	*queue = slices.Delete(*queue, i, i+1)
	return last
}

// dueOrRevisit reports whether a time has come. If not, it calls revisitAt.
func (m *Machine) dueOrRevisit(e *entry, at time.Time) bool {
	m.revisitAt(e, at)
	return !at.After(m.now)
}

// revisitAt is like advanceAt, but ignores a time that has already come.
func (m *Machine) revisitAt(e *entry, at time.Time) {
	if at.After(m.now) {
		m.advanceAt(e, at)
	}
}

// advanceAt makes sure that the entry is advanced by the given time.
func (m *Machine) advanceAt(e *entry, at time.Time) {
	if e.dueAt.IsZero() || at.Before(e.dueAt) {
		m.setTimer(e, at)
	}
}

func (m *Machine) advanceSoon(e *entry) { m.advanceAt(e, m.now.Add(changeDelay)) }

func (m *Machine) advanceAll() {
	for _, e := range m.entries {
		m.advanceAt(e, m.now)
	}
}

// earlier returns the earlier of two times, where the zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// period is a condition, and since when it has held.
type period struct {
	holds bool
	since time.Time
}

func (p *period) restart(now time.Time) { *p = period{true, now} }

func (p *period) end() { *p = period{} }

// begin is like restart, unless the condition already holds.
func (p *period) begin(now time.Time) {
	if !p.holds {
		p.restart(now)
	}
}

// length returns for how long the condition has held, or 0.
func (p *period) length(now time.Time) time.Duration {
	if !p.holds {
		return 0
	}
	return now.Sub(p.since)
}

func newTimers() *btree.BTreeG[*entry] {
	return btree.NewG(16, func(a, b *entry) bool {
		return cmp.Or(a.dueAt.Compare(b.dueAt), cmp.Compare(a.dueOrder, b.dueOrder)) < 0
	})
}

// setTimer sets when the entry is advanced. The zero time means never.
func (m *Machine) setTimer(e *entry, at time.Time) {
	m.timers.Delete(e)
	if e.dueAt = at; !at.IsZero() {
		m.timerCount++
		// A time from a record has no monotonic reading. It gets one, or a change of the clock would break the order.
		e.dueAt, e.dueOrder = m.now.Add(at.Sub(m.now)), m.timerCount
		m.timers.ReplaceOrInsert(e)
	}
}
