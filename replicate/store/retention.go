package store

import (
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// RecordTimeFunc selects the records whose history is kept for longer than historyAge. It returns the record's timestamp in Unix
// milliseconds, which must be the same on every replica, and a digest of its content. A record with the same digest as
// its kept predecessor is dropped. For other kinds of record, ok is false.
//
// It is also called for tombstones, with a nil value. Their timestamp is ignored in favor of their entry's.
type RecordTimeFunc func(key, value []byte) (timestamp, digest int64, ok bool)

// retentionRule applies to records younger than maxAge. It keeps the first record in each interval, or all
// of them if interval is 0.
type retentionRule struct{ maxAge, interval time.Duration }

const day = 24 * time.Hour

// retentionLevels lists the retention policies from finest to coarsest. A pass uses the first one that fits
// historyBytes. Each interval is a multiple of the shorter ones, so the first record of an interval still exists when
// it ages into a coarser rule or a coarser level is chosen.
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

// keyHistory is the state of one key during a compaction pass.
type keyHistory struct {
	newestOffset         int64 // offset of the key's newest record
	expired              bool  // the newest record is an expired tombstone, so all records go
	prevKept             bool  // the previous dated record was kept
	prevTime, prevDigest int64 // its timestamp and digest
}

// levelsKeeping returns how many retention levels, counted from the finest, keep the superseded record r. It updates p,
// so it must be called in offset order.
func (c *compactRun) levelsKeeping(r *Stored, p *keyHistory) (levels int) {
	age := c.now.Sub(r.Time)
	timestamp, digest, dated := int64(0), int64(0), false
	if c.s.opt.RecordTime != nil && !p.expired {
		timestamp, digest, dated = c.s.opt.RecordTime(r.Key, r.Value)
	}
	if !dated {
		if age < historyAge && !p.expired {
			levels = 1
		}
		return levels
	}
	if r.Value == nil {
		timestamp = r.Time.UnixMilli()
	}
	if p.prevKept && digest == p.prevDigest {
		return 0
	}
	age = c.now.Sub(time.UnixMilli(timestamp))
	for levels < len(retentionLevels) && retains(retentionLevels[levels], age, timestamp, p.prevTime) {
		levels++
	}
	p.prevTime, p.prevDigest, p.prevKept = timestamp, digest, levels > c.retentionLevel
	return levels
}

// retains reports whether rules keep a record. before is the timestamp of the previous record of the same key.
func retains(rules []retentionRule, age time.Duration, timestamp, before int64) bool {
	for _, rule := range rules {
		if age < rule.maxAge {
			every := rule.interval.Milliseconds()
			return every == 0 || timestamp/every != before/every
		}
	}
	return false
}

// chooseRetention returns the finest retention level whose history fits historyBytes. It reads the whole log, so it is
// called only when the superseded records exceed that size.
func (s *Store) chooseRetention(partitions []*partitionSize, now time.Time) (level int, err error) {
	bytes := make([]int64, len(retentionLevels)+1) // indexed by the result of levelsKeeping
	for _, p := range partitions {
		run := compactRun{s: s, partition: p.partition, now: now}
		err := s.readOutsideRestore(func(txn *badger.Txn) error {
			if err := run.prepare(txn); err != nil {
				return err
			}
			return run.eachBlock(txn, func(key, value []byte) error {
				return decodeBlock(key, value, func(r *Stored) bool {
					if p := run.historyOf(r); p != nil && p.newestOffset > r.Offset {
						bytes[run.levelsKeeping(r, p)] += int64(len(r.Key) + len(r.Value) + 8)
					}
					return true
				})
			})
		})
		if err != nil {
			return 0, err
		}
	}
	left := int64(0)
	for level = len(retentionLevels) - 1; level > 0; level-- {
		if left += bytes[level]; left > historyBytes { // the next finer level is too large
			break
		}
	}
	return level, nil
}
