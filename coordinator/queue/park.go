package queue

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/btree"
	"github.com/offset-sidecar/offset-sidecar/tracing"
)

// parking has the parked sessions. Thousands wait when many groups start at once, so no operation visits them all.
type parking struct {
	byDeadline *btree.BTreeG[*parked]
	byKey      map[string][]*parked
	count      uint64
}

type parked struct {
	waiter
	key   string
	order uint64 // among those with the same deadline
}

func newParking() parking {
	const degree = 16
	isEarlier := func(a, b *parked) bool {
		return cmp.Or(a.deadline.Compare(b.deadline), cmp.Compare(a.order, b.order)) < 0
	}
	return parking{byDeadline: btree.NewG(degree, isEarlier), byKey: map[string][]*parked{}}
}

func (p *parking) add(w waiter, key string) {
	p.count++
	added := &parked{w, key, p.count}
	p.byDeadline.ReplaceOrInsert(added)
	p.byKey[key] = append(p.byKey[key], added)
}

// takeKey removes and returns the sessions that are parked under a key, in the order in which they came.
func (p *parking) takeKey(key string) (sessions []*waitingSession) {
	for _, w := range p.byKey[key] {
		p.byDeadline.Delete(w)
		sessions = append(sessions, w.session)
	}
	delete(p.byKey, key)
	return sessions
}

// takeDue removes and returns the sessions whose deadline has come, the earliest first.
func (p *parking) takeDue(now time.Time) (sessions []*waitingSession) {
	for w, exists := p.byDeadline.Min(); exists && !w.deadline.After(now); w, exists = p.byDeadline.Min() {
		p.byDeadline.DeleteMin()
		p.byKey[w.key] = slices.DeleteFunc(p.byKey[w.key], func(other *parked) bool { return other == w })
		if len(p.byKey[w.key]) == 0 {
			delete(p.byKey, w.key)
		}
		sessions = append(sessions, w.session)
	}
	return sessions
}

// Park makes r wait until Wake is called with key or until has passed, whichever is first. Then r is submitted again.
// The handler is not told which of the two happened, so it must check its own time limit before it parks r again.
func (s *Sessions) Park(r *Request, key string, until time.Time) {
	now := time.Now()
	r.Span.Event(tracing.EventUpstream, now)
	if until.Before(now) {
		until = now // Deadline cannot report the zero time
	}
	s.parked.add(waiter{session: s.open(r), deadline: until}, key)
	r.parkOrder = cmp.Or(r.parkOrder, s.parked.count)
}

// Wake makes the requests that are now parked under key due immediately. They are submitted by the next Expire, not by
// Wake, so it is safe to call anywhere on the event loop, even in the middle of a request or a state change.
func (s *Sessions) Wake(key string) {
	sessions := s.parked.takeKey(key)
	if len(s.woken) == 0 && len(sessions) > 0 {
		s.wokenAt = time.Now()
	}
	s.woken = append(s.woken, sessions...)
}

// unpark submits the parked requests that are woken or due. One that parks again waits at least for the next call.
// They keep the order in which they first parked, so a request that its client has abandoned precedes its repetition.
func (s *Sessions) unpark(now time.Time) {
	due := append(s.woken, s.parked.takeDue(now)...)
	s.woken = nil
	slices.SortStableFunc(due, func(a, b *waitingSession) int { return cmp.Compare(a.first.parkOrder, b.first.parkOrder) })
	for _, session := range due {
		s.resume(session, s.Submit)
	}
}
