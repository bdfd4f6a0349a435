package queue

import (
	"slices"
	"sort"
	"time"
)

// Queue holds sessions that wait, each up to a timeout, for a limited resource.
type Queue struct {
	sessions *Sessions
	timeout  time.Duration
	warning  string
	waiting  []waiter // sorted by deadline
}

type waiter struct {
	session  *waitingSession
	deadline time.Time
}

// countDue returns how many of the waiters, which are sorted by deadline, are due at the given time.
func countDue(waiters []waiter, at time.Time) int {
	return sort.Search(len(waiters), func(i int) bool { return waiters[i].deadline.After(at) })
}

// insert adds w to a sorted list, after any waiters with the same deadline.
func insert(waiters []waiter, w waiter) []waiter {
	return slices.Insert(waiters, countDue(waiters, w.deadline), w)
}

// NewQueue adds a queue. The warning is passed to Expire's callback when a request exceeds the timeout.
func (s *Sessions) NewQueue(timeout time.Duration, warning string) *Queue {
	q := &Queue{sessions: s, timeout: timeout, warning: warning}
	s.queues = append(s.queues, q)
	return q
}

// Len returns the number of sessions in the queue.
func (q *Queue) Len() int { return len(q.waiting) }

// Wait adds a request to the queue. Time that it has already spent waiting, including behind other requests of its
// session, counts toward its position and its timeout.
func (q *Queue) Wait(r *Request) {
	if r.queuedAt.IsZero() {
		r.queuedAt = time.Now()
	}
	q.waiting = insert(q.waiting, waiter{session: q.sessions.open(r), deadline: r.queuedAt.Add(q.timeout)})
}

// Pop submits the request that has waited longest again, and continues with its session. The queue must not be empty.
func (q *Queue) Pop() { q.pop(q.sessions.Submit) }

func (q *Queue) pop(then func(*Request)) {
	first := q.waiting[0]
	q.waiting = q.waiting[1:]
	if len(q.waiting) == 0 {
		q.waiting = nil
	}
	q.sessions.resume(first.session, then)
}

// Deadline returns when Expire must next be called, or the zero time if no request is parked or in a queue.
func (s *Sessions) Deadline() (next time.Time) {
	if len(s.woken) > 0 {
		return s.wokenAt
	}
	if first, exists := s.parked.byDeadline.Min(); exists {
		next = first.deadline
	}
	for _, q := range s.queues {
		if len(q.waiting) > 0 && (next.IsZero() || q.waiting[0].deadline.Before(next)) {
			next = q.waiting[0].deadline
		}
	}
	return next
}

// Expire submits the parked requests that are woken or due, and calls reject for each request that has timed out in a
// queue. Their sessions then continue.
func (s *Sessions) Expire(now time.Time, reject func(r *Request, warning string)) {
	s.unpark(now)
	for _, q := range s.queues {
		for len(q.waiting) > 0 && !now.Before(q.waiting[0].deadline) {
			q.pop(func(r *Request) { reject(r, q.warning) })
		}
	}
}
