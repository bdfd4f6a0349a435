package store

import "time"

// climbInterval divides the interval of every retention rule that has one.
const climbInterval = 10 * time.Second

// climb follows one key's dated records while their position rises. The records in the middle of such a run, within one
// climbInterval, are kept only by the finest retention level. If they alone exceed historyBytes, a pass cannot choose
// that level, and so a flush need not write them. At thousands of offsets a second, that is most of the store's work.
//
// A flush leaves such a record out only if its successor is in the same transaction, and if two successive transactions
// have more of them from the last historyAge than historyBytes. A rewind, a repeat, a deletion or the end of a gap is
// always written.
type climb struct {
	isDated             bool
	rises               int // successive rises in the interval of timestamp, up to this record
	timestamp, position int64
}

// next returns the climb after the key's next record.
func (c climb) next(r *Record, recordTime RecordTimeFunc) climb {
	if r.Value == nil || r.Partition < 0 {
		return climb{}
	}

	timestamp, position, afterGap, isDated := recordTime(r.Key, r.Value)
	next := climb{isDated: isDated, timestamp: timestamp, position: position}
	rises := position > c.position && timestamp >= c.timestamp
	if !isDated || !c.isDated || afterGap || !rises {
		return next
	}

	next.rises = 1
	if interval := climbInterval.Milliseconds(); timestamp/interval == c.timestamp/interval {
		next.rises += c.rises
	}
	return next
}

// passesPrevious reports whether the previous record is neither the first rise in its interval, nor the last.
func (c climb) passesPrevious() bool { return c.rises >= 3 }

// climbedBytes measures the records that climbs have passed, as far as the finest retention level would keep them.
type climbedBytes struct {
	bytes  int64
	oldest int64 // the earliest timestamp among them
}

// add counts a record that was superseded at timestamp.
func (c *climbedBytes) add(r *Record, timestamp int64, now time.Time) {
	if !isRecent(timestamp, now) {
		return
	}
	if c.bytes == 0 || timestamp < c.oldest {
		c.oldest = timestamp
	}
	c.bytes += int64(historySize(r))
}

// at returns the bytes, or 0 once some of the records are too old to count.
func (c climbedBytes) at(now time.Time) int64 {
	if !isRecent(c.oldest, now) {
		return 0
	}
	return c.bytes
}

func isRecent(timestamp int64, now time.Time) bool {
	return now.UnixMilli()-timestamp < historyAge.Milliseconds()
}
