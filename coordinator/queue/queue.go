package queue

import (
	"slices"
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
func (q *Queue) Wait(r *Request, behind []*Request) {
	if r.queuedAt.IsZero() {
		r.queuedAt = time.Now()
	}
	until := r.queuedAt.Add(q.timeout)
	at, _ := slices.BinarySearchFunc(q.waiting, until, func(t waiter, until time.Time) int {
		if t.deadline.After(until) {
			return 1
		}
		return -1 // insert after equal deadlines
	})
	q.waiting = slices.Insert(q.waiting, at, waiter{q.sessions.open(r, behind), until})
}

// Pop removes the session that has waited longest and returns its requests, or nil if it is no longer waiting.
func (q *Queue) Pop() []*Request {
	first := q.waiting[0]
	if q.waiting = q.waiting[1:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	return q.sessions.close(first.session)
}

// Deadline returns the earliest timeout in any queue, or the zero time if all are empty.
func (s *Sessions) Deadline() (next time.Time) {
	for _, q := range s.queues {
		if len(q.waiting) > 0 && (next.IsZero() || q.waiting[0].deadline.Before(next)) {
			next = q.waiting[0].deadline
		}
	}
	return next
}

// Expire removes the sessions that have timed out in any queue and calls reject for each.
func (s *Sessions) Expire(now time.Time, reject func(requests []*Request, warning string)) {
	for _, q := range s.queues {
		for len(q.waiting) > 0 && !now.Before(q.waiting[0].deadline) {
			if requests := q.Pop(); requests != nil {
				reject(requests, q.warning)
			}
		}
	}
}
