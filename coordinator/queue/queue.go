package queue

import (
	"slices"
	"time"
)

// Queue holds sessions that wait, each up to a timeout, for a limited resource.
type Queue struct {
	lines   *Lines
	timeout time.Duration
	warning string
	waiting []waiter // sorted by deadline
}

type waiter struct {
	line     *line
	deadline time.Time
}

// NewQueue adds a queue. The warning is passed to Expire's callback when a request exceeds the timeout.
func (ls *Lines) NewQueue(timeout time.Duration, warning string) *Queue {
	q := &Queue{lines: ls, timeout: timeout, warning: warning}
	ls.queues = append(ls.queues, q)
	return q
}

// Len returns the number of sessions in the queue.
func (q *Queue) Len() int { return len(q.waiting) }

// Wait adds a request to the queue. Time that it has already spent waiting, including behind other requests of its
// session, counts toward its position and its timeout.
func (q *Queue) Wait(r *Request, behind []*Request) {
	if r.since.IsZero() {
		r.since = time.Now()
	}
	until := r.since.Add(q.timeout)
	at, _ := slices.BinarySearchFunc(q.waiting, until, func(t waiter, until time.Time) int {
		if t.deadline.After(until) {
			return 1
		}
		return -1 // insert after equal deadlines
	})
	q.waiting = slices.Insert(q.waiting, at, waiter{q.lines.open(r, behind), until})
}

// Pop removes the session that has waited longest and returns its requests, or nil if its line was closed.
func (q *Queue) Pop() []*Request {
	first := q.waiting[0]
	if q.waiting = q.waiting[1:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	return q.lines.close(first.line)
}

// Deadline returns the earliest timeout in any queue, or the zero time if all are empty.
func (ls *Lines) Deadline() (next time.Time) {
	for _, q := range ls.queues {
		if len(q.waiting) > 0 && (next.IsZero() || q.waiting[0].deadline.Before(next)) {
			next = q.waiting[0].deadline
		}
	}
	return next
}

// Expire removes the sessions that have timed out in any queue and calls refuse for each.
func (ls *Lines) Expire(now time.Time, refuse func(requests []*Request, warning string)) {
	for _, q := range ls.queues {
		for len(q.waiting) > 0 && !now.Before(q.waiting[0].deadline) {
			if requests := q.Pop(); requests != nil {
				refuse(requests, q.warning)
			}
		}
	}
}
