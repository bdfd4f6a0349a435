package ownership

import (
	"slices"
	"time"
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
		s.loadRound = l.round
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

// pool is a set of entries that may have an action in flight, and the queue for it.
type pool struct {
	holders map[*entry]bool
	offsets int      // the sum of their slots' offsets
	queue   []*entry // may include entries that no longer wait
}

func (p *pool) add(e *entry, offsets int, now time.Time) {
	if p.holders == nil {
		p.holders = map[*entry]bool{}
	}
	p.holders[e] = true
	p.offsets += offsets
	e.slot = slot{heldIn: p, since: now, offsets: offsets}
}

// enqueue makes an entry wait for this pool. If it was waiting for the other one, that time still counts.
func (p *pool) enqueue(e *entry, now time.Time) {
	if e.slot.queuedIn == nil {
		e.slot.since = now
	}
	if e.slot.queuedIn != p {
		e.slot.queuedIn = p
		p.queue = append(p.queue, e)
	}
}

// recentHolders counts the entries that have had their slot for less than slowAfter.
func (p *pool) recentHolders(now time.Time) (n int) {
	for e := range p.holders {
		if now.Sub(e.slot.since) < slowAfter {
			n++
		}
	}
	return n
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

// reserve charges the work on one group to the pace. If it is too early, it reports false and schedules a dispatch.
func (p *pacing) reserve(offsets int, now time.Time) bool {
	if !now.Before(p.until) {
		return true
	}

	start := later(p.nextAt, now.Add(-paceBurst))
	if start.After(now) {
		p.dueAt = start
		return false
	}
	p.nextAt = start.Add(pacePerGroup + time.Duration(offsets)*pacePerOffset)
	return true
}

// CommitsWait reports that a commit had to wait for the log.
func (m *Machine) CommitsWait(now time.Time) { m.pacing.until = now.Add(pacedFor) }

// isUrgent reports whether something waits for the entry's next action.
func (m *Machine) isUrgent(e *entry) bool { return m.isAwaited(e) || m.holdsUpMigrationOrStop(e) }

// holdsUpMigrationOrStop reports whether a migration, or this sidecar's stop, waits for the entry's next action.
func (m *Machine) holdsUpMigrationOrStop(e *entry) bool {
	return m.Owner(e.id).Phase.isMigrating() || m.lifecycle == releasing || m.isFlushing(e)
}

// acquireSlot gets the entry a slot for its next action. If it reports false, the entry is queued, and is advanced
// again when its turn comes.
func (m *Machine) acquireSlot(e *entry) bool {
	// The number of granted claims has its own limit.
	if e.slot.heldIn != nil || e.claim.phase == granted {
		return true
	}

	p := &m.background
	if m.isAwaited(e) {
		p = &m.urgent
	}
	if len(p.queue) == 0 && m.admit(p, e) {
		return true
	}

	p.enqueue(e, m.now)
	return false
}

// admit assigns the entry a slot in the pool, and reports false if the pool is full.
func (m *Machine) admit(p *pool, e *entry) bool {
	if p == &m.background {
		return m.admitToBackground(e)
	}

	// The urgent pool limits only the number of groups, and counts no offsets.
	if len(p.holders) >= maxUrgent {
		return false
	}
	p.add(e, 0, m.now)
	return true
}

// admitToBackground is admit for work that no request waits for.
func (m *Machine) admitToBackground(e *entry) bool {
	p := &m.background

	// A Write carries the changes. A Read returns all stored offsets, and takes memory for every partition.
	stored := len(e.sync.changes)
	inMemory := stored
	if e.sync.phase != known {
		stored = m.state.ItemCount(e.id)
		inMemory = max(stored, m.partitionCount(e.id))
	}

	// A group that exceeds the limit by itself is admitted alone.
	exceedsMemory := p.offsets > 0 && p.offsets+inMemory > maxSlotOffsets
	if exceedsMemory || len(p.holders) >= maxWorking {
		return false
	}

	// A stop or a flush has little time, so only the limits on memory apply.
	isHurried := m.lifecycle == releasing || m.now.Sub(m.flushedAt) < FlushTimeout
	if !isHurried {
		// No event marks a holder as slow, but the next tick of the scan tries again.
		if len(p.holders) >= maxBackground && p.recentHolders(m.now) >= maxBackground {
			return false
		}
		if !m.pacing.reserve(stored, m.now) {
			return false
		}
	}

	p.add(e, inMemory, m.now)
	return true
}

// partitionCount returns the number of partitions in a group's topics. A Read asks for each, however few have an
// offset.
func (m *Machine) partitionCount(id string) (n int) {
	committed, _ := m.state.GroupTopics(id)
	for _, topic := range committed {
		_, partitions, _ := m.cfg.Topics.Topic(topic)
		n += int(partitions)
	}
	return n
}

// isStalled reports whether a pool's queue waits because the upstream cluster does not respond.
func (m *Machine) isStalled(p *pool) bool {
	for e := range p.holders {
		isSilent := e.action != nil && m.now.Sub(e.action.waitingSince) >= silentAfter
		if isSilent || m.failing[e] {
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
	m.serveQueue(&m.urgent)
	m.serveQueue(&m.background)
}

// serveQueue admits and advances the entries that wait for a pool, in order, until it is full.
func (m *Machine) serveQueue(p *pool) {
	for len(p.queue) > 0 {
		e := p.queue[0]

		// The entry has a slot by now, or has moved to the other queue.
		if e.slot.queuedIn != p {
			popFirst(&p.queue)
			continue
		}

		if !m.admit(p, e) {
			return
		}
		popFirst(&p.queue)
		m.advance(e)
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
