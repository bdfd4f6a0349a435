package ownership

import (
	"cmp"
	"time"

	"github.com/google/btree"
	"github.com/offset-sidecar/offset-sidecar/internal/suspension"
)

// Each entry has one timer. Machine.advance clears it, and every step that finds it too early to act sets it again, so
// the entry is next advanced at the earliest of those times.

func newTimers() *btree.BTreeG[*entry] {
	return btree.NewG(16, func(a, b *entry) bool {
		return cmp.Or(a.dueAt.Compare(b.dueAt), cmp.Compare(a.dueOrder, b.dueOrder)) < 0
	})
}

// dueOrRevisit reports whether a time has come. If not, it has the entry advanced then.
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

func (m *Machine) clearTimer(e *entry) {
	m.timers.Delete(e)
	e.dueAt = time.Time{}
}

// setTimer sets when the entry is advanced. The zero time means never.
func (m *Machine) setTimer(e *entry, at time.Time) {
	m.clearTimer(e)
	if at.IsZero() {
		return
	}

	// A time from a record has no monotonic reading. It gets one, or a change of the clock would break the order.
	e.dueAt = m.now.Add(at.Sub(m.now))

	m.timerCount++
	e.dueOrder = m.timerCount
	m.timers.ReplaceOrInsert(e)
}

// elapsed returns the time since then, including any in which the machine slept.
func (m *Machine) elapsed(then time.Time) time.Duration { return suspension.Elapsed(then, m.now) }

// earlier returns the earlier of two times, where the zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() {
		return b
	}
	if !b.IsZero() && b.Before(a) {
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

func (p *period) restart(now time.Time) { *p = period{holds: true, since: now} }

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
