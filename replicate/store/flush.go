package store

import (
	"fmt"
	"slices"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

func (s *Store) signalFlush() {
	select {
	case s.flushSignal <- struct{}{}:
	default:
	}
}

// withdrawFlushSignal drops a signal that was sent during a flush, for entries that it has now written.
func (s *Store) withdrawFlushSignal() {
	select {
	case <-s.flushSignal:
	default:
	}
}

// Flush writes the tail up to index to the compacted log.
func (s *Store) Flush(index uint64) error {
	return s.flush(index)
}

func (s *Store) flush(index uint64) error {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()

	// Later entries wait for the next flush. Under load, following them would take a transaction for every few.
	tail := s.tailUpTo(index)
	plan := flushPlan{recordTime: s.opt.RecordTime, now: time.Now(), indexByKey: map[string]int{}}
	for len(tail) > 0 {
		if err := s.checkSpace(); err != nil {
			return err
		}

		s.planTransaction(&plan, tail)
		chunk := plan.entries
		state, written, err := s.writeTransaction(&plan)
		if err != nil {
			return fmt.Errorf("flush entries %d to %d: %w", chunk[0].index, chunk[len(chunk)-1].index, err)
		}

		s.removeFromTail(chunk, state)
		s.compactor.addWritten(written)
		tail = tail[len(chunk):]
	}
	return nil
}

// tailUpTo returns the tail entries up to index.
func (s *Store) tailUpTo(index uint64) []tailEntry {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, _ := slices.BinarySearchFunc(s.tail, index, func(e tailEntry, index uint64) int {
		if e.index <= index {
			return -1
		}
		return 1
	})
	return s.tail[:n:n]
}

// removeFromTail removes the oldest entries, which have been flushed with state.
func (s *Store) removeFromTail(flushed []tailEntry, state State) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.flushed = state
	for i := range flushed {
		s.tailBytes -= flushed[i].bytes
	}
	s.tail = s.tail[len(flushed):]
	if len(s.tail) == 0 {
		s.tail = nil
	}

	if flushAt, _ := s.opt.tailLimits(); s.tailBytes < flushAt {
		s.withdrawFlushSignal()
	}
	s.tailSpace.Broadcast()
}

// planTransaction plans the transaction for the start of tail. That has superseded records too, except those that a
// compaction pass would drop at once: what the history keeps must not depend on how fast this replica applies them.
func (s *Store) planTransaction(plan *flushPlan, tail []tailEntry) {
	plan.choose(tail)
	if plan.recordTime == nil {
		return
	}

	// The previous transaction counts too, because with little memory one tail is smaller than historyBytes.
	climbed := s.lastClimbed.at(plan.now) + plan.climbed.bytes
	s.lastClimbed = plan.climbed
	if climbed <= historyBytes {
		plan.recordTime = nil
		if slices.Contains(plan.isDropped, true) {
			plan.choose(tail)
		}
	}
}

// flushPlan is the content of one transaction of a flush. A record is dropped only for a later one in the same
// transaction, so that neither a crash nor a snapshot finds a key without its newest record.
type flushPlan struct {
	recordTime RecordTimeFunc // nil if no record is dropped
	now        time.Time

	entries   []tailEntry
	isDropped []bool // for each of their records
	climbed   climbedBytes
	records   int // those that are written
	bytes     int // estimated size of the transaction

	newest     []newestRecord
	indexByKey map[string]int // key in the latest range -> index into newest
	keyBuf     []byte
}

// newestRecord locates the newest record of a key.
type newestRecord struct {
	entry    *tailEntry
	position int // in the entry
	ordinal  int // index into isDropped
	climb    climb
}

// choose starts from scratch, with as many whole entries of tail as fit in a transaction, but at least one.
func (p *flushPlan) choose(tail []tailEntry) {
	clear(p.indexByKey)
	*p = flushPlan{
		recordTime: p.recordTime, now: p.now,
		isDropped: p.isDropped[:0], newest: p.newest[:0], indexByKey: p.indexByKey, keyBuf: p.keyBuf,
	}

	for n := range tail {
		e := &tail[n]
		fits := p.bytes+2*e.bytes <= flushTxnBytes && p.records+len(e.records) <= MaxEntryRecords
		if n > 0 && !fits {
			return
		}
		for position := range e.records {
			p.add(e, position)
		}
		p.entries = tail[:n+1]
	}
}

// add adds a record, which goes into a block and, until another supersedes it, into the latest range.
func (p *flushPlan) add(e *tailEntry, position int) {
	r := &e.records[position]
	p.records++
	p.bytes += 2 * recordBytes(r)

	p.keyBuf = appendLatestKey(p.keyBuf[:0], r.Partition, r.Key)
	at, isKnown := p.indexByKey[string(p.keyBuf)]
	if !isKnown {
		at = len(p.newest)
		p.indexByKey[string(p.keyBuf)] = at
		p.newest = append(p.newest, newestRecord{})
	}

	previous := p.newest[at]
	added := newestRecord{entry: e, position: position, ordinal: len(p.isDropped)}
	if p.recordTime != nil {
		added.climb = previous.climb.next(r, p.recordTime)
	}
	p.newest[at] = added
	p.isDropped = append(p.isDropped, false)
	if isKnown {
		p.supersede(previous, added.climb)
	}
}

// supersede takes a record out of the latest range, and out of its block if the key's climb has passed it.
func (p *flushPlan) supersede(previous newestRecord, by climb) {
	r := &previous.entry.records[previous.position]
	p.bytes -= recordBytes(r)

	if by.passesPrevious() {
		p.isDropped[previous.ordinal] = true
		p.climbed.add(r, by.timestamp, p.now)
	}
	if isInNoBlock := by.passesPrevious() || r.Partition < 0; isInNoBlock {
		p.records--
		p.bytes -= recordBytes(r)
	}
}

// encodeBlocks returns the blocks of the planned records, and advances state past their entries.
func (p *flushPlan) encodeBlocks(state *State) (pairs [][2][]byte) {
	open := map[int32]*block{}
	finish := func(b *block) {
		key, value := b.encode()
		pairs = append(pairs, [2][]byte{key, value})
		*b = block{partition: b.partition, body: b.body[:0]} // encode has copied it
	}

	isDropped := p.isDropped
	for i := range p.entries {
		e := &p.entries[i]
		for position := range e.records {
			if state.takeOffset(e.records[position].Partition) < 0 || isDropped[position] {
				continue
			}

			r := e.recordAt(position)
			b := open[r.Partition]
			if b == nil {
				b = &block{partition: r.Partition}
				open[r.Partition] = b
			} else if !b.accepts(&r) {
				finish(b)
			}
			b.add(&r)
		}
		isDropped = isDropped[len(e.records):]
		state.advance(e)
	}

	for _, b := range open {
		finish(b)
	}
	return pairs
}

// writeTransaction commits a plan's records with the new state. It also returns the bytes added to the compacted log.
func (s *Store) writeTransaction(plan *flushPlan) (state State, written int64, err error) {
	state = s.flushed.clone()
	blocks := plan.encodeBlocks(&state)
	err = s.update(func(txn *badger.Txn) error {
		for _, kv := range blocks {
			if err := txn.Set(kv[0], kv[1]); err != nil {
				return err
			}
			written += int64(len(kv[1]))
		}
		for _, newest := range plan.newest {
			r := newest.entry.recordAt(newest.position)
			key := appendLatestKey(nil, r.Partition, r.Key)
			if err := txn.Set(key, encodeLatest(key, &r)); err != nil {
				return err
			}
		}
		return txn.Set(appliedKey, appendChecksum(appliedKey, state.encode()))
	})
	return state, written, err
}
