package line

import (
	"slices"
	"time"
)

// Queue has sessions that wait for their turn at something scarce, each for a limited time.
type Queue struct {
	lines    *Lines
	patience time.Duration
	warning  string
	waiting  []turn // by until
}

type turn struct {
	line  *line
	until time.Time
}

// NewQueue adds a queue. The warning is for the log when a request has waited longer than patience.
func (all *Lines) NewQueue(patience time.Duration, warning string) *Queue {
	q := &Queue{lines: all, patience: patience, warning: warning}
	all.queues = append(all.queues, q)
	return q
}

// Len is the number of sessions in the queue.
func (q *Queue) Len() int { return len(q.waiting) }

// Wait adds a request. Requests that have waited before, perhaps behind others of their session, come before new ones.
func (q *Queue) Wait(r *Request, behind []*Request) {
	if r.since.IsZero() {
		r.since = time.Now()
	}
	until := r.since.Add(q.patience)
	at, _ := slices.BinarySearchFunc(q.waiting, until, func(t turn, until time.Time) int {
		if t.until.After(until) {
			return 1
		}
		return -1 // also if they are equal
	})
	q.waiting = slices.Insert(q.waiting, at, turn{q.lines.open(r, behind), until})
}

// First removes the session that has waited longest, and gives its requests; none if its line has ended.
func (q *Queue) First() []*Request {
	first := q.waiting[0]
	if q.waiting = q.waiting[1:]; len(q.waiting) == 0 {
		q.waiting = nil
	}
	return q.lines.close(first.line)
}

// Deadline is when the next request of any queue has waited too long; zero: none waits.
func (all *Lines) Deadline() (next time.Time) {
	for _, q := range all.queues {
		if len(q.waiting) > 0 && (next.IsZero() || q.waiting[0].until.Before(next)) {
			next = q.waiting[0].until
		}
	}
	return next
}

// Expire removes the sessions that have waited too long in a queue, and calls refuse for each.
func (all *Lines) Expire(now time.Time, refuse func(queue []*Request, warning string)) {
	for _, q := range all.queues {
		for len(q.waiting) > 0 && !now.Before(q.waiting[0].until) {
			if queue := q.First(); queue != nil {
				refuse(queue, q.warning)
			}
		}
	}
}
