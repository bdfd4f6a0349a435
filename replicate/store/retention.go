package store

import (
	"math"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// RecordTimeFunc selects the records whose history is kept for longer than historyAge. It returns the record's
// timestamp in Unix milliseconds, which must be the same on every replica, and its position, such as a committed
// offset. A record with the same position as its kept predecessor is dropped. A lower position is a rewind:
// downsampling keeps that record and its predecessor, up to maxRewinds. For other kinds of record, ok is false.
//
// afterGap means that the position is unknown between the key's previous record and this one. Downsampling keeps the
// last of each run of such records, because an older position would otherwise seem to have lasted through the gap.
//
// It is also called for tombstones, with a nil value. Their timestamp is ignored in favor of their entry's.
type RecordTimeFunc func(key, value []byte) (timestamp, position int64, afterGap, ok bool)

// retentionRule applies to records that were superseded less than maxAge ago. It keeps the first record in each
// interval, and any record that was its key's newest for a whole interval. An interval of 0 keeps all.
type retentionRule struct{ maxAge, interval time.Duration }

const day = 24 * time.Hour

// retentionLevels lists the retention policies from finest to coarsest. A pass uses the first one that fits
// historyBytes. Each interval is a multiple of the shorter ones, so the first record of an interval still exists when
// it ages into a coarser rule or a coarser level is chosen. See also climbInterval.
var retentionLevels = [][]retentionRule{
	{{historyAge, 0}, {day, time.Minute}, {30 * day, time.Hour}},
	{{historyAge, 10 * time.Second}, {day, time.Minute}, {30 * day, time.Hour}},
	{{historyAge, 10 * time.Second}, {day, 5 * time.Minute}, {30 * day, 4 * time.Hour}},
	{{historyAge, time.Minute}, {day, 15 * time.Minute}, {30 * day, 12 * time.Hour}},
	{{day, time.Hour}, {30 * day, day}},
	{{day, 4 * time.Hour}, {7 * day, day}},
	{{day, 12 * time.Hour}},
	{},
}

// maxRewinds limits the rewinds of one key that are exempt from downsampling, so that a key that rewinds all the time
// does not displace the history of the others. The finest level has no limit. Level n keeps the newest maxRewinds>>n,
// and nothing from before the others.
const maxRewinds = 64

// levelSet has bit n set for retentionLevels[n].
type levelSet uint8

func (s levelSet) has(level int) bool { return s>>level&1 != 0 }

// keyHistory is the state of one key during a compaction pass. There may be millions, so it is kept at 32 bytes.
type keyHistory struct {
	newestOffset int64    // offset of the key's newest record
	expired      bool     // the newest record is an expired tombstone, so all records go
	prevKept     levelSet // the levels that have kept prevPosition since it last changed
	rewinds      int32    // rewinds that levelsKeeping has not reached yet
	prevTime     int64    // when the position last changed
	prevPosition int64    // position of the previous dated record
}

// recordTime applies Options.RecordTime to r. dated reports whether its history is kept long term.
func (c *compactRun) recordTime(r *Stored, p *keyHistory) (timestamp, position int64, afterGap, dated bool) {
	if c.s.opt.RecordTime != nil && !p.expired {
		timestamp, position, afterGap, dated = c.s.opt.RecordTime(r.Key, r.Value)
	}
	if r.Value == nil {
		timestamp = r.Time.UnixMilli()
	}
	return timestamp, position, afterGap, dated
}

// lookAhead reads the partition to find the successor of each superseded dated record, and counts each key's rewinds.
func (c *compactRun) lookAhead(txn *badger.Txn) error {
	if c.s.opt.RecordTime == nil {
		return nil
	}
	waiting := make([]int32, len(c.histories)) // by key: 1 + the index of the record that awaits its successor
	return c.eachBlock(txn, func(key, value []byte) error {
		return decodeBlock(key, value, func(r *Stored) bool {
			at, known := c.historyIndex[string(r.Key)]
			if !known {
				return true
			}
			p := &c.histories[at]
			timestamp, position, afterGap, dated := c.recordTime(r, p)
			if i := waiting[at] - 1; i >= 0 && dated {
				c.supersededAt[i] = max(c.supersededAt[i], timestamp)
				c.precedesGap[i] = afterGap
				if position < p.prevPosition {
					c.isPeak[i] = true
					p.rewinds++
				}
			}
			if p.newestOffset <= r.Offset {
				waiting[at], p.prevPosition = 0, 0 // levelsKeeping starts from scratch
			} else if dated {
				c.isPeak, c.supersededAt = append(c.isPeak, false), append(c.supersededAt, timestamp)
				c.precedesGap = append(c.precedesGap, false)
				waiting[at], p.prevPosition = int32(len(c.isPeak)), position
			}
			return true
		})
	})
}

// levelsKeeping returns the retention levels that keep the superseded record r. It updates p and consumes the results
// of lookAhead, so it must be called once for each superseded record, in offset order.
func (c *compactRun) levelsKeeping(r *Stored, p *keyHistory) (levels levelSet) {
	timestamp, position, afterGap, dated := c.recordTime(r, p)
	if !dated {
		if c.now.Sub(r.Time) < historyAge && !p.expired {
			levels = 1
		}
		return levels
	}

	peak := c.isPeak[0]
	until := c.supersededAt[0]
	endsGap := afterGap && !c.precedesGap[0]
	c.isPeak = c.isPeak[1:]
	c.supersededAt = c.supersededAt[1:]
	c.precedesGap = c.precedesGap[1:]

	age := c.now.Sub(time.UnixMilli(until))
	for level, rules := range retentionLevels {
		limit := int32(maxRewinds >> level)
		if level == 0 {
			limit = math.MaxInt32
		}

		// Both records of a rewind are kept. p.rewinds counts the rewind at its peak, but no longer after it.
		startsKeptRewind := peak && p.rewinds <= limit
		endsKeptRewind := position < p.prevPosition && p.rewinds < limit
		exempt := startsKeptRewind || endsKeptRewind || endsGap

		// Without a rewind, the records before it would seem to have lasted beyond it.
		precedesDroppedRewind := p.rewinds > limit

		every, ok := intervalAt(rules, age)
		isSample := until-timestamp >= every || timestamp/every != p.prevTime/every
		if ok && !precedesDroppedRewind && (exempt || isSample) {
			levels |= 1 << level
		}
	}

	if peak {
		p.rewinds--
	}
	if position != p.prevPosition || p.prevTime == 0 || endsGap {
		p.prevTime = timestamp
		p.prevPosition = position
		p.prevKept = 0
	}

	// Each level keeps only one of a run of records with the same position.
	levels &^= p.prevKept
	p.prevKept |= levels
	return levels
}

// intervalAt returns the interval in milliseconds of the rule for age, or false if rules keep nothing that old.
func intervalAt(rules []retentionRule, age time.Duration) (int64, bool) {
	for _, rule := range rules {
		if age < rule.maxAge {
			return rule.interval.Milliseconds(), true
		}
	}
	return 0, false
}

// historySize estimates the size of a record in a block.
func historySize(r *Record) int { return len(r.Key) + len(r.Value) + 8 }

// chooseRetention returns the finest retention level whose history fits historyBytes. It reads the whole log, so it is
// called only when the superseded records exceed that size.
func (s *Store) chooseRetention(partitions []*partitionSize, now time.Time) (level int, err error) {
	bytes := make([]int64, len(retentionLevels))
	for _, p := range partitions {
		run := compactRun{s: s, partition: p.partition, now: now}
		err := s.readOutsideRestore(func(txn *badger.Txn) error {
			if err := run.prepare(txn); err != nil {
				return err
			}
			return run.eachBlock(txn, func(key, value []byte) error {
				return decodeBlock(key, value, func(r *Stored) bool {
					if p := run.historyOf(r); p != nil && p.newestOffset > r.Offset {
						levels := run.levelsKeeping(r, p)
						for n := range bytes {
							if levels.has(n) {
								bytes[n] += int64(historySize(&r.Record))
							}
						}
					}
					return true
				})
			})
		})
		if err != nil {
			return 0, err
		}

		for bytes[level] > historyBytes { // the coarsest level keeps nothing
			level++
		}
		if level == len(retentionLevels)-1 {
			break
		}
	}
	return level, nil
}
