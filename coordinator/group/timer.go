package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/btree"
)

// expirer handles a timer, such as that of a member's session, a rebalance phase or the next sweep.
type expirer interface{ expire(*State) }

// timer is one deadline. Heartbeats postpone their timers constantly, so a postponed timer keeps its place in the queue
// until it comes first.
type timer struct {
	handler expirer
	timerKey
	queued  timerKey      // its place in the queue, never after timerKey
	timeout time.Duration // the duration that it was armed with
	armed   bool
}

type timerKey struct {
	at    time.Time
	order uint64 // timers for the same instant fire in the order they were armed
}

type timers struct {
	queue *btree.BTreeG[*timer]
	order uint64
}

func newTimers() timers {
	return timers{queue: btree.NewG(treeDegree, func(a, b *timer) bool {
		return cmp.Or(a.queued.at.Compare(b.queued.at), cmp.Compare(a.queued.order, b.queued.order)) < 0
	})}
}

func (t *timers) arm(x *timer, now time.Time, d time.Duration) {
	t.order++
	x.timeout = d
	x.order = t.order
	t.move(x, now.Add(max(0, d)))
}

// move sets when a timer fires.
func (t *timers) move(x *timer, at time.Time) {
	x.at = at
	if !x.armed || at.Before(x.queued.at) {
		t.requeue(x)
	}
}

func (t *timers) requeue(x *timer) {
	t.cancel(x)
	x.queued = x.timerKey
	x.armed = true
	t.queue.ReplaceOrInsert(x)
}

func (t *timers) cancel(x *timer) {
	if x.armed {
		t.queue.Delete(x)
		x.armed = false
	}
}

// next returns the timer that fires first, or nil if none is armed.
func (t *timers) next() *timer {
	for t.queue != nil {
		x, ok := t.queue.Min()
		if !ok || x.queued == x.timerKey {
			return x
		}
		t.requeue(x)
	}
	return nil
}

// due removes and returns the next timer if it has expired and its order is at most last. Otherwise it returns nil.
func (t *timers) due(now time.Time, last uint64) *timer {
	x := t.next()
	if x == nil || x.at.After(now) || x.order > last {
		return nil
	}
	t.cancel(x)
	return x
}

// rearm restarts every timer with its full timeout.
func (t *timers) rearm(now time.Time) {
	for _, x := range slices.Collect(t.all) {
		t.move(x, now.Add(x.timeout))
	}
}

// all iterates over the armed timers. During the iteration, timers may only be postponed.
func (t *timers) all(yield func(*timer) bool) { t.queue.Ascend(yield) }
