package part

import (
	"slices"
	"time"
)

const (
	// maxFetchBytes limits a response, which the proxy has to buffer. A broker exceeds it for a single batch.
	maxFetchBytes = 1 << 20
	// smallResponse is the number of records in a response. Some clients commit only once they have processed it all.
	smallResponse = 500
	// rateStep is how much of the rate one response should use, and how much unused rate is kept.
	rateStep = 500 * time.Millisecond
	// maxQuietBurst is how much of the rate one batch may use without a warning.
	maxQuietBurst = 5 * time.Second
)

// limiter spaces out deliveries: no more records are fetched until the earlier ones are paid for.
type limiter struct {
	rate        int // records per second; 0 means no limit
	paidAt      time.Time
	recordBytes int64 // fetched for each delivered record, in the latest batch or scan

	// The records that were delivered in the second from secondAt on, and in the one before.
	secondAt               time.Time
	thisSecond, lastSecond int64
}

// responseRecords returns the most records in the next response. A client that takes thousands a second gets a tenth of
// a second's worth, because round trips would slow it down.
func (l *limiter) responseRecords(now time.Time) int64 {
	if now.Sub(l.secondAt) >= 2*time.Second {
		return smallResponse
	}
	return max(smallResponse, l.thisSecond/10, l.lastSecond/10)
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
func (l *limiter) debt(now time.Time) time.Duration { return max(0, l.paidAt.Sub(now)) }

// charge accounts for delivered records, and returns how long they take to pay for.
func (l *limiter) charge(now time.Time, records int64) time.Duration {
	l.count(now, records)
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

// fetchBytes returns how much to ask a broker for, to get some records. With a rate, that is a single batch until the
// size of records is known.
func (l *limiter) fetchBytes(records int64) int32 {
	wanted := float64(records)
	if l.rate > 0 {
		wanted = min(wanted, float64(l.rate)*rateStep.Seconds())
	} else if l.recordBytes == 0 {
		return maxFetchBytes
	}
	return int32(min(max(wanted*float64(l.recordBytes), 1), maxFetchBytes))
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
