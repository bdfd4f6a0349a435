package store

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// Compaction keeps superseded records for historyAge. Those selected by Options.RecordTime are kept longer and downsampled
// with age; see retentionLevels. Together they take about historyBytes at most.
const (
	historyAge   = 10 * time.Minute
	historyBytes = 4 << 20
	tombstoneAge = 24 * time.Hour

	compactCheckInterval = 5 * time.Second
	compactBytes         = 8 << 20 // minimum of new bytes that triggers a pass; see compactor.due
	// A pass reads every key, however little is new. So it waits for compactGrowth times the log, up to compactGrowthBytes.
	compactGrowth      = 4
	compactGrowthBytes = 64 << 20
	compactMaxDelay    = 10 * time.Minute
)

// compactor schedules the compaction passes over the compacted log. It is unrelated to badger's compactors.
type compactor struct {
	passMu         sync.Mutex   // held during a pass
	bytesSincePass atomic.Int64 // bytes flushed since the last pass started
	sizeAfterPass  atomic.Int64 // size of the log in bytes
	lastPass       atomic.Int64 // start time in Unix milliseconds
}

func (c *compactor) addWritten(n int64) {
	c.bytesSincePass.Add(n)
}

// due reports whether it is time for a pass. Even an unchanged log needs one now and then, because its records expire.
func (c *compactor) due(now time.Time) bool {
	written := c.bytesSincePass.Load()
	sincePass := now.Sub(time.UnixMilli(c.lastPass.Load()))

	size := c.sizeAfterPass.Load()
	hasGrown := written >= max(compactBytes, min(compactGrowth*size, compactGrowthBytes), size/2)
	hasOldWrites := written > 0 && sincePass >= compactMaxDelay
	mayHaveExpired := sincePass >= tombstoneAge/4
	return hasGrown || hasOldWrites || mayHaveExpired
}

// compactLoop runs compaction passes as they become due, until BeginClose.
func (s *Store) compactLoop() {
	tick := time.NewTicker(compactCheckInterval)
	defer tick.Stop()
	s.compactor.lastPass.Store(time.Now().UnixMilli())
	countLeftovers := sync.OnceFunc(s.countLeftovers)
	for {
		select {
		case <-s.stop:
			return
		case <-tick.C:
		}
		countLeftovers()
		if !s.compactor.due(time.Now()) || s.Err() != nil || s.checkSpace() != nil {
			continue
		}
		start := time.Now()
		err := s.Compact()
		if err != nil && !errors.Is(err, ErrClosing) {
			s.log.Warn("log compaction failed; will retry", "err", err)
		}
		if err == nil && s.opt.OnCompacted != nil {
			s.opt.OnCompacted(time.Since(start))
		}
	}
}

// countLeftovers counts the superseded records of earlier runs as new. Otherwise a sidecar that only ever runs for a few
// minutes, as in a CronJob, would never compact its log.
func (s *Store) countLeftovers() {
	_, superseded, err := s.measureLog()
	if err == nil {
		s.compactor.addWritten(max(0, superseded-s.compactor.bytesSincePass.Load()))
	}
}

// Compact runs one compaction pass over all partitions.
func (s *Store) Compact() error {
	return s.compactAt(time.Now())
}

func (s *Store) compactAt(now time.Time) error {
	s.compactor.passMu.Lock()
	defer s.compactor.passMu.Unlock()
	s.compactor.lastPass.Store(now.UnixMilli())
	s.compactor.bytesSincePass.Store(0)
	plans, superseded, err := s.measureLog()
	if err != nil {
		return err
	}
	level := 0
	if superseded > historyBytes {
		level = len(retentionLevels) - 1
	}
	if level > 0 && s.opt.RecordTime != nil {
		if level, err = s.chooseRetention(plans, now); err != nil {
			return fmt.Errorf("measure history size: %w", err)
		}
	}
	left := int64(0)
	for _, p := range plans {
		n, err := s.compactPartition(p.partition, now, level)
		if err != nil {
			return fmt.Errorf("compact partition %d: %w", p.partition, err)
		}
		left += n
	}
	s.compactor.sizeAfterPass.Store(left)
	return s.compactPrivate(now)
}

// partitionSize holds the total bytes of a partition and the bytes of its newest records.
type partitionSize struct {
	partition        int32
	bytes, liveBytes int64
}

// measureLog returns the size of each partition, and the bytes of all superseded records.
func (s *Store) measureLog() (sizes []*partitionSize, superseded int64, err error) {
	s.mu.Lock()
	state := s.flushed.clone()
	s.mu.Unlock()

	for partition := range state.Next {
		size, err := s.measurePartition(partition)
		if err != nil {
			return nil, 0, fmt.Errorf("measure partition %d: %w", partition, err)
		}
		sizes = append(sizes, size)
		superseded += size.bytes - size.liveBytes
	}
	return sizes, superseded, nil
}

// measurePartition returns the size of a partition without reading its values.
func (s *Store) measurePartition(partition int32) (*partitionSize, error) {
	p := &partitionSize{partition: partition}
	err := s.readOutsideRestore(func(txn *badger.Txn) error {
		if err := s.eachKey(txn, partitionPrefix(rangeLog, partition), func(item *badger.Item) {
			p.bytes += item.ValueSize()
		}); err != nil {
			return err
		}
		return s.eachKey(txn, partitionPrefix(rangeLatest, partition), func(item *badger.Item) {
			p.liveBytes += item.ValueSize() + item.KeySize()
		})
	})
	return p, err
}

// readOutsideRestore is like read, but never sees a half-finished restore.
func (s *Store) readOutsideRestore(f func(*badger.Txn) error) error {
	s.restoreMu.RLock()
	defer s.restoreMu.RUnlock()
	return s.read(f)
}

func (s *Store) eachKey(txn *badger.Txn, prefix []byte, f func(*badger.Item)) error {
	opt := badger.DefaultIteratorOptions
	opt.PrefetchValues = false
	opt.Prefix = prefix
	it := txn.NewIterator(opt)
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		if s.isClosing() {
			return ErrClosing
		}
		f(it.Item())
	}
	return nil
}

func (s *Store) isClosing() bool {
	select {
	case <-s.stop:
		return true
	default:
		return false
	}
}

// compactPartition rewrites the blocks that contain expired records, merges small blocks, and returns the remaining
// size in bytes.
func (s *Store) compactPartition(partition int32, now time.Time, level int) (left int64, err error) {
	run := compactRun{s: s, partition: partition, now: now, retentionLevel: level}
	err = s.readOutsideRestore(func(txn *badger.Txn) error {
		if err := run.prepare(txn); err != nil {
			return err
		}
		if err := run.eachBlock(txn, run.addBlock); err != nil {
			return err
		}
		return run.writeBack()
	})
	return run.keptBytes, err
}

// eachBlock calls f with each block of the partition. The arguments are valid only during the call.
func (c *compactRun) eachBlock(txn *badger.Txn, f func(key, value []byte) error) error {
	opt := badger.DefaultIteratorOptions
	opt.PrefetchValues = false
	opt.Prefix = partitionPrefix(rangeLog, c.partition)
	it := txn.NewIterator(opt)
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		if c.s.isClosing() {
			return ErrClosing
		}
		item := it.Item()
		if err := item.Value(func(value []byte) error { return f(item.Key(), value) }); err != nil {
			return err
		}
	}
	return nil
}

// prepare loads the partition's last offset and the newest offset of each key, and calls lookAhead.
func (c *compactRun) prepare(txn *badger.Txn) error {
	value, err := getFrom(txn, appliedKey)
	if err != nil || value == nil {
		return err
	}
	body, ok := stripChecksum(appliedKey, value)
	if !ok {
		return c.s.damaged("the applied state fails its checksum")
	}
	state, err := decodeState(body)
	if err != nil {
		return c.s.damaged(err.Error())
	}
	c.lastOffset = state.Next[c.partition] - 1
	c.historyIndex = map[string]int32{}
	err = c.s.eachKey(txn, partitionPrefix(rangeLatest, c.partition), func(item *badger.Item) {
		_ = item.Value(func(v []byte) error {
			if st, inLog, err := decodeLatest(item.Key(), v); err == nil {
				c.historyIndex[string(st.Key)] = int32(len(c.histories))
				expired := !inLog && st.Value == nil && c.now.Sub(st.Time) >= tombstoneAge
				c.histories = append(c.histories, keyHistory{newestOffset: st.Offset, expired: expired})
			}
			return nil
		})
	})
	if err != nil || !c.keepsHistory() {
		return err
	}
	return c.lookAhead(txn)
}

// keepsHistory reports whether the run's retention level keeps any superseded record.
func (c *compactRun) keepsHistory() bool { return len(retentionLevels[c.retentionLevel]) > 0 }

// compactRun is one compaction pass over one partition.
type compactRun struct {
	s              *Store
	partition      int32
	lastOffset     int64 // last flushed offset; its record is always kept
	now            time.Time
	retentionLevel int              // index into retentionLevels
	historyIndex   map[string]int32 // index into histories
	histories      []keyHistory
	keptBytes      int64

	// One element for each superseded dated record that levelsKeeping has not reached yet, in offset order.
	isPeak       []bool  // the key's next record is a rewind
	precedesGap  []bool  // the key's next record follows a gap
	supersededAt []int64 // the next record's timestamp, but at least the record's own

	// The batch of blocks that has been read but not written back.
	batchKeys         [][]byte // block keys
	kept              []Stored
	batchBytes        int
	removed           int
	expiredTombstones []Stored // tombstones to delete from the latest range
}

// Limits on one rewrite transaction, in addition to blockBytes.
const (
	maxBatchBlocks          = 1000
	maxTombstonesPerRewrite = 2000
)

// addBlock adds a block to the batch. It writes the batch back first if it is full.
func (c *compactRun) addBlock(key, value []byte) error {
	full := c.batchBytes+len(value) > blockBytes ||
		len(c.batchKeys) >= maxBatchBlocks || len(c.expiredTombstones) >= maxTombstonesPerRewrite
	if len(c.batchKeys) > 0 && full {
		if err := c.writeBack(); err != nil {
			return err
		}
	}

	key, value = bytes.Clone(key), bytes.Clone(value)
	c.batchKeys = append(c.batchKeys, key)
	return decodeBlock(key, value, func(r *Stored) bool {
		keep, tombstone := c.keep(r)
		if keep {
			c.kept = append(c.kept, *r)
			c.batchBytes += historySize(&r.Record)
			return true
		}
		c.removed++
		if tombstone {
			c.expiredTombstones = append(c.expiredTombstones, *r)
		}
		return true
	})
}

// historyOf returns the history of r's key, or nil if the key is not in the latest range.
func (c *compactRun) historyOf(r *Stored) *keyHistory {
	if at, known := c.historyIndex[string(r.Key)]; known {
		return &c.histories[at]
	}
	return nil
}

// keep reports whether to keep r, and whether r is an expired tombstone that is the newest record of its key.
func (c *compactRun) keep(r *Stored) (keep, tombstone bool) {
	p := c.historyOf(r)
	switch {
	case r.Offset >= c.lastOffset:
		return true, false
	case p != nil && p.newestOffset > r.Offset:
		return c.keepsHistory() && c.levelsKeeping(r, p).has(c.retentionLevel), false
	case r.Value == nil && p != nil:
		return !p.expired, p.expired
	case r.Value == nil:
		return false, false // already deleted from the latest range
	}
	return true, false
}

// writeBack replaces the batch's blocks in the database, unless that would change nothing, and starts a new batch.
func (c *compactRun) writeBack() error {
	pairs := c.encode()
	oldKeys := c.batchKeys
	expired := c.expiredTombstones
	unchanged := c.removed == 0 && len(pairs) == len(oldKeys)
	c.resetBatch()

	if unchanged {
		return nil
	}
	return c.s.rewrite(oldKeys, pairs, expired)
}

func (c *compactRun) resetBatch() {
	c.batchKeys = nil
	clear(c.kept)
	c.kept = c.kept[:0]
	c.batchBytes = 0
	c.removed = 0
	c.expiredTombstones = nil
}

// encode packs the kept records into blocks. A block has one timestamp, so records share a block only if they are about
// the same age, or older than historyAge. Past that age only dated records depend on time, and they carry their own.
func (c *compactRun) encode() (pairs [][2][]byte) {
	var b *block
	var blockTime time.Time
	finishBlock := func() {
		if b != nil {
			key, value := b.encode()
			pairs = append(pairs, [2][]byte{key, value})
			c.keptBytes += int64(len(value))
		}
	}
	for i := range c.kept {
		r := &c.kept[i]
		sameAge := r.Time.Sub(blockTime) < time.Minute || c.now.Sub(r.Time) >= historyAge
		if b == nil || !b.accepts(r) || !sameAge {
			finishBlock()
			b, blockTime = &block{partition: c.partition}, r.Time
		}
		b.add(r)
	}
	finishBlock()
	return pairs
}

// rewrite replaces blocks and deletes expired tombstones from the latest range, in one transaction. It holds flushMu,
// so that it cannot delete a key that has been written again.
func (s *Store) rewrite(old [][]byte, pairs [][2][]byte, expired []Stored) error {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	return s.update(func(txn *badger.Txn) error {
		for _, key := range old {
			if err := txn.Delete(key); err != nil {
				return err
			}
		}
		for _, kv := range pairs {
			if err := txn.Set(kv[0], kv[1]); err != nil {
				return err
			}
		}
		for i := range expired {
			key := appendLatestKey(nil, expired[i].Partition, expired[i].Key)
			if err := dropLatest(txn, key, expired[i].Index); err != nil {
				return err
			}
		}
		return nil
	})
}

func dropLatest(txn *badger.Txn, key []byte, index uint64) error {
	value, err := getFrom(txn, key)
	if err != nil || value == nil {
		return err
	}
	st, inLog, err := decodeLatest(key, value)
	if err != nil || inLog || st.Value != nil || st.Index != index {
		return err
	}
	return txn.Delete(key)
}

// compactPrivate deletes expired tombstones of the private partition, which exists only in the latest range.
func (s *Store) compactPrivate(now time.Time) error {
	var old []Stored
	err := s.readOutsideRestore(func(txn *badger.Txn) error {
		return s.eachKey(txn, partitionPrefix(rangeLatest, -1), func(item *badger.Item) {
			_ = item.Value(func(v []byte) error {
				st, _, err := decodeLatest(item.Key(), v)
				if err == nil && st.Value == nil && now.Sub(st.Time) >= tombstoneAge && len(old) < MaxEntryRecords {
					st.Key = append([]byte(nil), st.Key...)
					old = append(old, st)
				}
				return nil
			})
		})
	})
	if err != nil || len(old) == 0 {
		return err
	}
	return s.rewrite(nil, nil, old)
}
