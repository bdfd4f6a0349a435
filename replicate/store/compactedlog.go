package store

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

const wholeTail = math.MaxUint64

// entryOverheadBytes estimates the size of a tail entry without its records. A flush writes only the records.
const entryOverheadBytes = 64

// ErrClosing is returned once the store is shutting down. Entries that were not applied are replayed at the next start.
var ErrClosing = errors.New("the store is closing")

// tailEntry is an applied entry that has not been flushed. It is immutable, so readers share the tail without a lock.
type tailEntry struct {
	index, term             uint64
	entryTerm, nextSequence uint64
	appendedAt              int64  // Unix milliseconds on the leader's clock
	configuration           []byte // nil unless this is a configuration entry
	records                 []Record
	offsets                 []int64
	bytes                   int
}

// recordAt returns the record at position p.
func (e *tailEntry) recordAt(p int) Stored {
	return Stored{
		Record:   e.records[p],
		Offset:   e.offsets[p],
		Index:    e.index,
		Position: p,
		Time:     time.UnixMilli(e.appendedAt),
	}
}

// Append applies an entry: it assigns offsets to the records and adds them to the tail, without copying them. An entry
// that the caller rejects as out of sequence must still be appended, without records.
//
// Append blocks while the tail is full. It fails once the store is closing or has had a fatal error, and must not be
// called again after that.
func (s *Store) Append(index, term, entryTerm, nextSequence uint64, appended time.Time, records []Record) error {
	e := tailEntry{index: index, term: term, entryTerm: entryTerm, nextSequence: nextSequence,
		appendedAt: appended.UnixMilli(), records: records}
	return s.appendTail(e)
}

// Configuration applies a raft configuration entry.
func (s *Store) Configuration(index, term uint64, encoded []byte) error {
	s.mu.Lock()
	e := tailEntry{index: index, term: term, entryTerm: s.current.EntryTerm, nextSequence: s.current.NextSequence,
		configuration: encoded}
	s.mu.Unlock()
	return s.appendTail(e)
}

func (s *Store) appendTail(e tailEntry) error {
	e.bytes = entryOverheadBytes
	for i := range e.records {
		e.bytes += recordBytes(&e.records[i])
	}
	flushAt, limit := s.opt.tailLimits()
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.tailBytes > limit && !s.closing && s.Err() == nil {
		s.signalFlush()
		s.tailSpace.Wait()
	}
	if s.closing {
		return ErrClosing
	}
	if err := s.Err(); err != nil {
		return err
	}
	e.offsets = make([]int64, len(e.records))
	for i := range e.records {
		e.offsets[i] = s.current.takeOffset(e.records[i].Partition)
	}
	s.current.advance(&e)
	s.tail = append(s.tail, e)
	s.tailBytes += e.bytes
	for p := 0; s.followFunc != nil && p < len(e.records); p++ {
		if e.offsets[p] >= 0 {
			s.followFunc(e.recordAt(p))
		}
	}
	if s.tailBytes >= flushAt {
		s.signalFlush()
	}
	return nil
}

// recordBytes estimates the size of r in the tail and in a transaction.
func recordBytes(r *Record) int {
	if r.Value == nil && r.Partition >= 0 {
		return len(r.Key) + 112 // a tombstone may need its own block
	}
	return len(r.Key) + len(r.Value) + 48
}

// takeOffset returns the next offset of a partition and advances it. It returns -1 for the private partition.
func (s *State) takeOffset(partition int32) int64 {
	if partition < 0 {
		return -1
	}
	offset := s.Next[partition]
	s.Next[partition] = offset + 1
	return offset
}

func (s *State) advance(e *tailEntry) {
	s.Index, s.Term = e.index, e.term
	s.EntryTerm, s.NextSequence = e.entryTerm, e.nextSequence
	if e.configuration != nil {
		s.Configuration, s.ConfigurationIndex = e.configuration, e.index
	}
}

// openView returns a read transaction and the tail that follows it. The caller must pass the transaction to closeView.
func (s *Store) openView() (*badger.Txn, []tailEntry, error) {
	if err := s.gate.enter(); err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.db.NewTransaction(false), slices.Clip(s.tail), nil
}

func (s *Store) closeView(txn *badger.Txn) {
	txn.Discard()
	s.gate.leave()
}

// Latest calls yield with the newest record of each key, flushed or not, in no particular order. It skips tombstones.
// yield may keep the record. Latest stops at the first error from yield, and returns a DamagedError if a record is
// unreadable.
func (s *Store) Latest(yield func(Record) error) error {
	s.restoreMu.RLock()
	defer s.restoreMu.RUnlock()
	txn, tail, err := s.openView()
	if err != nil {
		return err
	}
	defer s.closeView(txn)
	newer := map[string]*Record{}
	for i := range tail {
		for p := range tail[i].records {
			r := &tail[i].records[p]
			newer[string(appendLatestKey(nil, r.Partition, r.Key))] = r
		}
	}
	opt := badger.DefaultIteratorOptions
	opt.PrefetchValues = false // prefetching starts a goroutine per item, and values are inline anyway
	opt.Prefix = []byte{rangeLatest, shard}
	it := txn.NewIterator(opt)
	defer it.Close()
	for it.Rewind(); it.Valid(); it.Next() {
		item := it.Item()
		if _, ok := newer[string(item.Key())]; ok {
			continue
		}
		var record Record
		err := item.Value(func(v []byte) (err error) {
			record, err = s.copyLatest(txn, item.Key(), v)
			return err
		})
		if err != nil {
			return s.damagedRecord(item.Key(), err)
		}
		if record.Value == nil {
			continue
		}
		if err := yield(record); err != nil {
			return err
		}
	}
	for _, r := range newer {
		if r.Value == nil {
			continue
		}
		if err := yield(*r); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) damagedRecord(key []byte, err error) error {
	partition, name := latestKeyParts(key)
	return &DamagedError{Dir: s.opt.Dir, Err: err,
		Reason: fmt.Sprintf("the newest record of key %q in partition %d cannot be read", name, partition)}
}

// copyLatest decodes a value of the latest range into newly allocated memory.
func (s *Store) copyLatest(txn *badger.Txn, key, value []byte) (Record, error) {
	st, inLog, err := decodeLatest(key, value)
	if err != nil {
		return Record{}, err
	}
	if inLog {
		found, err := readAt(txn, st.Partition, st.Offset)
		if err != nil {
			return Record{}, err
		}
		st.Value = found.Value
	}
	if st.Value == nil {
		return Record{}, nil
	}
	both := append(make([]byte, 0, len(st.Key)+len(st.Value)), st.Key...)
	both = append(both, st.Value...)
	n := len(st.Key)
	return Record{Partition: st.Partition, Key: both[:n:n], Value: both[n:]}, nil
}

// readAt returns the flushed record at offset.
func readAt(txn *badger.Txn, partition int32, offset int64) (found Stored, err error) {
	ok := false
	err = scanLog(txn, partition, offset, func(r *Stored) bool {
		found, ok = *r, r.Offset == offset
		return false
	})
	if err == nil && !ok {
		err = fmt.Errorf("no record at offset %d", offset)
	}
	return found, err
}

// scanLog calls yield with each flushed record of a partition, starting at offset from, until yield returns false.
// yield may keep a copy of the record, but not the pointer.
func scanLog(txn *badger.Txn, partition int32, from int64, yield func(*Stored) bool) error {
	opt := badger.DefaultIteratorOptions
	opt.Reverse = true
	opt.PrefetchValues = false
	opt.Prefix = partitionPrefix(rangeLog, partition)
	back := txn.NewIterator(opt)
	back.Seek(logKey(partition, from))
	start := from
	if back.Valid() {
		start = logKeyOffset(back.Item().Key()) // the last block that starts at or before from
	}
	back.Close()

	opt.Reverse = false
	it := txn.NewIterator(opt)
	defer it.Close()
	for it.Seek(logKey(partition, start)); it.Valid(); it.Next() {
		value, err := it.Item().ValueCopy(nil)
		if err != nil {
			return err
		}
		more := true
		err = decodeBlock(it.Item().KeyCopy(nil), value, func(r *Stored) bool {
			more = r.Offset < from || yield(r)
			return more
		})
		if err != nil || !more {
			return err
		}
	}
	return nil
}

// Read calls yield with the records of a partition, flushed or not, in order from the given offset, until yield returns
// false. Compaction leaves gaps in the offsets. yield may keep the records but must not modify them.
func (s *Store) Read(partition int32, from int64, yield func(Stored) bool) error {
	s.restoreMu.RLock()
	defer s.restoreMu.RUnlock()
	txn, tail, err := s.openView()
	if err != nil {
		return err
	}
	defer s.closeView(txn)
	more, next := true, from
	err = scanLog(txn, partition, from, func(r *Stored) bool {
		next = r.Offset + 1
		more = yield(*r)
		return more
	})
	if err != nil {
		return fmt.Errorf("read partition %d from offset %d: %w", partition, from, err)
	}
	for i := 0; more && i < len(tail); i++ {
		e := &tail[i]
		for p := 0; more && p < len(e.records); p++ {
			if e.offsets[p] >= next && e.records[p].Partition == partition {
				more = yield(e.recordAt(p))
			}
		}
	}
	return nil
}

// Ends sets ends[p] to the next offset of partition p.
func (s *Store) Ends(ends []int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for p := range ends {
		ends[p] = s.current.Next[int32(p)]
	}
}

// Follow registers a function that is called with each record that Append assigns an offset to, before Ends reflects
// it. Records restored from a snapshot are not reported. The function must not block or call the store. Passing nil
// unregisters it.
func (s *Store) Follow(follower func(Stored)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.followFunc = follower
}
