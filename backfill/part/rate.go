package part

import (
	"slices"
	"time"
)

const (
	// maxFetchBytes limits a response, which the proxy has to buffer. A broker exceeds it for a single batch.
	maxFetchBytes = 1 << 20
	// rateStep is how much of the rate one response should use, and how much unused rate is kept.
	rateStep = 500 * time.Millisecond
	// maxQuietBurst is how much of the rate one batch may use without a warning.
	maxQuietBurst = 5 * time.Second
)

// limiter spaces out deliveries: no more records are fetched until the earlier ones are paid for.
type limiter struct {
	rate        int // records per second; 0 means no limit
	paidAt      time.Time
	recordBytes int64 // the average in the latest batch
}

// debt returns the time until more records may be fetched.
func (l *limiter) debt(now time.Time) time.Duration { return max(0, l.paidAt.Sub(now)) }

// charge accounts for delivered records, and returns how long they take to pay for.
func (l *limiter) charge(now time.Time, records int64) time.Duration {
	if l.rate == 0 {
		return 0
	}
	if l.paidAt.IsZero() {
		l.paidAt = now
	}
	cost := time.Duration(records) * time.Second / time.Duration(l.rate)
	l.paidAt = latest(l.paidAt, now.Add(-rateStep)).Add(cost)
	return cost
}

// fetchBytes returns the size of the next response. It asks for a single batch until the size of records is known.
func (l *limiter) fetchBytes() int32 {
	if l.rate == 0 {
		return maxFetchBytes
	}
	size := float64(l.rate) * rateStep.Seconds() * float64(l.recordBytes)
	return int32(min(max(size, 1), maxFetchBytes))
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
