package part

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/internal/pace"
)

const (
	// smallResponse is the number of records in a response. Some clients commit only once they have processed it all.
	smallResponse = 500
	// maxQuietBurst is how much of the rate one batch may use without a warning.
	maxQuietBurst = 5 * time.Second
)

// limiter spaces out deliveries: no more records are fetched until the earlier ones are paid for.
type limiter struct {
	rate        int // records per second; 0 means no limit
	bucket      pace.Bucket
	recordBytes int64 // fetched for each delivered record, in the latest batch or scan

	// The records that were delivered in the second from secondAt on, and in the one before.
	secondAt               time.Time
	thisSecond, lastSecond int64
}

func newLimiter(rate int) limiter {
	l := limiter{rate: rate}
	l.bucket.SetRate(time.Time{}, float64(rate))
	return l
}

// responseRecords returns the most records in the next response. A client that takes thousands a second gets a tenth of
// a second's worth, because round trips would slow it down.
func (l *limiter) responseRecords(now time.Time) int64 {
	records := int64(smallResponse)
	if now.Sub(l.secondAt) < 2*time.Second {
		records = max(records, l.thisSecond/10, l.lastSecond/10)
	}
	if l.rate > 0 {
		records = min(records, l.bucket.Step())
	}
	return records
}

// count adds delivered records to the current second.
func (l *limiter) count(now time.Time, records int64) {
	if age := now.Sub(l.secondAt); age >= time.Second {
		l.lastSecond = l.thisSecond * int64(time.Second) / int64(age)
		l.thisSecond = 0
		l.secondAt = now
	}
	l.thisSecond += records
}

// debt returns the time until more records may be fetched.
func (l *limiter) debt(now time.Time) time.Duration {
	if l.rate == 0 {
		return 0
	}
	return l.bucket.Debt(now)
}

// charge accounts for delivered records, and returns how long they take to pay for.
func (l *limiter) charge(now time.Time, records int64) time.Duration {
	l.count(now, records)
	if l.rate == 0 {
		return 0
	}
	l.bucket.Charge(now, records)
	return time.Duration(records) * time.Second / time.Duration(l.rate)
}

// fetchBytes returns how much to ask a broker for, to get some records.
func (l *limiter) fetchBytes(records int64) int32 {
	if l.rate == 0 && l.recordBytes == 0 {
		return pace.MaxFetchBytes
	}
	return pace.FetchBytes(records, l.recordBytes)
}

// extras paces the records past the stop. Clients prefetch all that they can get, and go on processing it.
type extras struct {
	count  int64
	nextAt time.Time
}

// responseRecords returns the most records in the next response. It grows for an application that commits very rarely.
func (e *extras) responseRecords() int64 { return max(100, e.count/100) }

func (e *extras) charge(now time.Time, records int64) {
	e.count += records
	e.nextAt = now.Add(emptyDelay)
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }
