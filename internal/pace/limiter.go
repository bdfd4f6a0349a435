package pace

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Limiter lets connections take turns at a Bucket, the one that has waited longest first. It is safe for concurrent use.
// The zero value delivers nothing.
type Limiter struct {
	mu        sync.Mutex
	bucket    Bucket
	groupRate float64       // of which the bucket has a share
	waiting   []*Turn       // those in Await
	changed   chan struct{} // closed when one of them may have become due; nil if none listens

	// Since the last call to TakeDemand.
	delivered int64
	backlog   int64 // the most records that were held back at a time
}

// Turn is a connection's place in the queue. It outlasts a Fetch, so that no connection starves.
type Turn struct {
	since   time.Time // zero unless the connection waits for records
	backlog int64
}

// SetRate changes the records per second, which are a share of a group's rate. If that falls, so does the debt: a
// step at the old rate could take minutes to pay for.
func (l *Limiter) SetRate(rate, groupRate float64) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.bucket.SetRate(time.Now(), rate)
	if groupRate < l.groupRate {
		l.bucket.balance *= groupRate / l.groupRate
	}
	l.groupRate = groupRate
	l.notify()
}

// Step returns the most records in one response.
func (l *Limiter) Step() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bucket.Step()
}

// TakeDemand returns the records that were delivered since the last call plus those that are held back, or else the most
// that were held back in between.
func (l *Limiter) TakeDemand() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	demand := max(l.delivered+l.heldBack(), l.backlog)
	l.delivered = 0
	l.backlog = 0
	return demand
}

func (l *Limiter) heldBack() (records int64) {
	for _, turn := range l.waiting {
		records += turn.backlog
	}
	return records
}

// Await waits until it is a connection's turn to deliver a response with some records, and charges them. It reports false
// if ctx ends first, or if the rate has fallen so that they are too many. backlog is how many the connection has yet to read.
func (l *Limiter) Await(ctx context.Context, turn *Turn, records, backlog int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	step := l.bucket.Step()
	l.enter(turn, backlog)
	defer l.leave(turn)

	for 2*l.bucket.Step() >= step {
		wait := l.bucket.Debt(time.Now())
		if !l.isFirst(turn) {
			wait = maxDebt
		}
		if wait == 0 {
			l.bucket.Charge(time.Now(), records)
			l.delivered += records
			turn.since = time.Time{}
			return true
		}

		l.backlog = max(l.backlog, l.heldBack())
		if !l.sleep(ctx, wait) {
			break
		}
	}
	return false
}

func (l *Limiter) enter(turn *Turn, backlog int64) {
	if turn.since.IsZero() {
		turn.since = time.Now()
	}
	turn.backlog = backlog
	l.waiting = append(l.waiting, turn)
}

func (l *Limiter) leave(turn *Turn) {
	l.waiting = slices.DeleteFunc(l.waiting, func(other *Turn) bool { return other == turn })
	l.notify()
}

func (l *Limiter) isFirst(turn *Turn) bool {
	return turn == slices.MinFunc(l.waiting, func(a, b *Turn) int { return a.since.Compare(b.since) })
}

func (l *Limiter) notify() {
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// sleep releases mu for a while, or until something changes. It reports false if ctx has ended.
func (l *Limiter) sleep(ctx context.Context, d time.Duration) bool {
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	changed := l.changed
	l.mu.Unlock()
	defer l.mu.Lock()

	select {
	case <-time.After(d):
	case <-changed:
	case <-ctx.Done():
		return false
	}
	return true
}
