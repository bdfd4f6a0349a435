package store

import (
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// Dated examines a record whose past may be worth keeping for longer than historyAge: when it was made (Unix ms, the same on
// every replica) and what it says: if it repeats the previous one it is not. It is also called for a tombstone, with a nil
// value; its time is its entry's. ok is false for records of other kinds.
type Dated func(key, value []byte) (timestamp, digest int64, ok bool)

// retentionRule: of the records younger than age, the first in each span of length every stays; 0: all.
type retentionRule struct{ age, every time.Duration }

const day = 24 * time.Hour

// retentionLevels are what may be left of the past, the most first: the first that keeps no more than historyBytes is used. Each span
// is a multiple of the shorter ones, so that the first record in it is still there when records get older, or space scarcer.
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

// keyHistory is what a pass knows of a key.
type keyHistory struct {
	newest              int64 // offset of its newest record
	expired             bool  // that is a tombstone, and old enough to go, as all before it
	prevKept            bool  // the last dated record seen
	prevTime, prevValue int64 // of that
}

// levelsKeeping handles a record that is not its key's newest: it returns how many thinnings, from the first, keep it.
func (c *compactRun) levelsKeeping(r *Stored, p *keyHistory) (most int) {
	age := c.now.Sub(r.Time)
	timestamp, digest, dated := int64(0), int64(0), false
	if c.s.opt.Dated != nil && !p.expired {
		timestamp, digest, dated = c.s.opt.Dated(r.Key, r.Value)
	}
	if !dated {
		if age < historyAge && !p.expired {
			most = 1
		}
		return most
	}
	if r.Value == nil {
		timestamp = r.Time.UnixMilli()
	}
	if p.prevKept && digest == p.prevValue {
		return 0
	}
	age = c.now.Sub(time.UnixMilli(timestamp))
	for most < len(retentionLevels) && retains(retentionLevels[most], age, timestamp, p.prevTime) {
		most++
	}
	p.prevTime, p.prevValue, p.prevKept = timestamp, digest, most > c.level
	return most
}

// retains says whether a record stays by these rules; before is when the previous one was made.
func retains(rules []retentionRule, age time.Duration, timestamp, before int64) bool {
	for _, rule := range rules {
		if age < rule.age {
			every := rule.every.Milliseconds()
			return every == 0 || timestamp/every != before/every
		}
	}
	return false
}

// chooseRetention finds the thinning to use. It reads the whole log, and is called only when more than historyBytes are superseded.
func (s *Store) chooseRetention(partitions []*partitionSize, now time.Time) (level int, err error) {
	bytes := make([]int64, len(retentionLevels)+1) // by what superseded says
	for _, p := range partitions {
		run := compactRun{s: s, partition: p.partition, now: now}
		err := s.readStable(func(txn *badger.Txn) error {
			if err := run.prepare(txn); err != nil {
				return err
			}
			return run.eachBlock(txn, func(key, value []byte) error {
				return decodeBlock(key, value, func(r *Stored) bool {
					if p := run.historyOf(r); p != nil && p.newest > r.Offset {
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
		if left += bytes[level]; left > historyBytes { // with the next thinning
			break
		}
	}
	return level, nil
}
