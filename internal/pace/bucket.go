package pace

import (
	"math"
	"time"
)

const (
	// step is how much of the rate one response may use.
	step = 200 * time.Millisecond
	// credit is how much unused rate is kept, for a client that fetches a little late.
	credit = 100 * time.Millisecond
	// maxDebt is the result of Debt for a bucket that nothing refills.
	maxDebt = 24 * time.Hour

	// minFetchBytes takes a request past transaction markers and batches that compaction has emptied.
	minFetchBytes = 16 << 10
	// MaxFetchBytes limits a response, which the proxy has to buffer. A broker exceeds it for a single batch.
	MaxFetchBytes = 1 << 20
)

// Bucket is a token bucket in which records are paid for after their delivery. In any period, it lets through the rate's
// worth of records, plus a step and the credit. The zero value has the rate 0.
type Bucket struct {
	rate    float64 // records per second
	balance float64 // in records; negative while some are not paid for
	at      time.Time
}

// SetRate changes the records per second from now on.
func (b *Bucket) SetRate(now time.Time, rate float64) {
	b.refill(now)
	b.rate = rate
}

// Step returns the most records in one response.
func (b *Bucket) Step() int64 { return max(1, int64(b.rate*step.Seconds())) }

// Charge accounts for delivered records.
func (b *Bucket) Charge(now time.Time, records int64) {
	b.refill(now)
	b.balance -= float64(records)
}

// Debt returns the time until more records may be delivered.
func (b *Bucket) Debt(now time.Time) time.Duration {
	if b.rate == 0 {
		return maxDebt
	}
	seconds := min(max(0, -b.balanceAt(now))/b.rate, maxDebt.Seconds())
	return time.Duration(math.Round(seconds * float64(time.Second)))
}

func (b *Bucket) refill(now time.Time) {
	if now.After(b.at) {
		b.balance = b.balanceAt(now)
		b.at = now
	}
}

func (b *Bucket) balanceAt(now time.Time) float64 {
	if b.at.IsZero() {
		return 0
	}
	return min(b.balance+b.rate*max(0, now.Sub(b.at).Seconds()), b.rate*credit.Seconds())
}

// FetchBytes returns how much to ask a broker for, to get some records of a size.
func FetchBytes(records, recordBytes int64) int32 {
	return int32(min(max(float64(records)*float64(recordBytes), minFetchBytes), MaxFetchBytes))
}
