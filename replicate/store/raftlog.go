package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

const (
	raftLogVersion = 1

	// storeTxnBytes is the size at which StoreLogs starts a new transaction. Badger's limit is 1.2 MiB.
	storeTxnBytes = 1 << 20
	// maxLogBytes is the size limit of an entry. A value of 1 MiB or more would go to badger's value log.
	maxLogBytes = 1<<20 - 1<<10
	deleteChunk = 1000

	// The newest entries are cached for replication. raft.LogCache limits only their number, and 1,024 entries of 128
	// KiB would take 128 MiB.
	cacheEntries = 1024
	cacheBytes   = 8 << 20
)

// RaftLog implements raft.LogStore. Only raft's main goroutine appends to it.
type RaftLog struct {
	s             *Store
	journal       atomic.Pointer[journal] // nil if all entries are in the database
	openJournalMu sync.Mutex              // held while the journal is created

	mu             sync.Mutex
	first, last    uint64 // both 0 if the log is empty
	lastStored     uint64 // last index for which StoreLogs succeeded
	maxFailedIndex uint64 // highest index that a failed StoreLogs may have written
	suffixDeleted  bool   // a suffix was deleted and not yet replaced
	bytes          int64  // encoded size of the entries from first to last
	cache          logCache
}

var _ raft.LogStore = (*RaftLog)(nil)

// FirstIndex returns the lowest index in the log, or 0 if it is empty.
func (l *RaftLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, nil
}

// LastIndex returns the highest index in the log, or 0 if it is empty.
func (l *RaftLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.last, nil
}

// Size returns the number of entries in the log and their encoded size.
func (l *RaftLog) Size() (entries uint64, bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last == 0 {
		return 0, 0
	}
	return l.last - l.first + 1, l.bytes
}

// GetLog reads the entry at index into out and verifies its checksum.
func (l *RaftLog) GetLog(index uint64, out *raft.Log) error {
	l.mu.Lock()
	cached := l.cache.get(index)
	first, last := l.first, l.last
	l.mu.Unlock()
	if cached != nil {
		*out = *cached
		return nil
	}
	if index < first || index > last {
		return raft.ErrLogNotFound // even if the journal or a failed StoreLogs still has it
	}
	key := raftLogKey(index)
	value, err := l.encodedEntry(key, index)
	if err != nil {
		return fmt.Errorf("read raft log entry %d: %w", index, err)
	}
	if value == nil {
		return raft.ErrLogNotFound
	}
	if err := decodeLog(key, value, out); err != nil {
		return l.s.damaged(fmt.Sprintf("raft log entry %d: %v", index, err))
	}
	return nil
}

// encodedEntry returns the encoded entry at index, or nil. It checks the journal first, because a concurrent checkpoint
// adds an entry to the database before it removes it from the journal.
func (l *RaftLog) encodedEntry(key []byte, index uint64) (value []byte, err error) {
	if j := l.journal.Load(); j != nil {
		value, err = j.get(index)
	}
	if value == nil && err == nil {
		value, err = l.s.get(key)
	}
	return value, err
}

// StoreLog stores one entry.
func (l *RaftLog) StoreLog(entry *raft.Log) error {
	return l.StoreLogs([]*raft.Log{entry})
}

// StoreLogs stores entries, which must be in ascending order, and deletes any entries above them. With Options.Fsync
// they are on disk when it returns nil.
//
// It returns ErrNoSpace when space is low, except when the entries replace a deleted suffix. After a failure at that
// point raft would assume that the suffix still exists (appendEntries in raft.go), and could never append again.
func (l *RaftLog) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	return l.store(entries, nil)
}

// checkSpace returns ErrNoSpace if there is too little space for entries. Raft's own small entries may use the reserve,
// as votes do, so that a leader can still be elected and serve reads.
func (l *RaftLog) checkSpace(entries []*raft.Log, total int) error {
	l.mu.Lock()
	truncated := l.suffixDeleted
	l.mu.Unlock()
	if truncated {
		return nil
	}
	err := l.s.CheckFreeSpace(int64(total))
	command := func(e *raft.Log) bool { return e.Type == raft.LogCommand }
	if errors.Is(err, ErrNoSpace) && !slices.ContainsFunc(entries, command) && l.s.HasReserve() {
		return nil
	}
	return err
}

// store writes entries to the journal if they directly follow the log and extraWrites is nil. Otherwise it writes them
// to the database, and calls extraWrites in the first transaction.
func (l *RaftLog) store(entries []*raft.Log, extraWrites func(*badger.Txn) error) error {
	values := make([][]byte, len(entries))
	total := 0
	for i, e := range entries {
		if len(e.Data)+len(e.Extensions) > maxLogBytes {
			return fmt.Errorf("raft log entry %d has %d bytes, over the limit of %d", e.Index, len(e.Data), maxLogBytes)
		}
		values[i] = encodeLog(e)
		total += len(values[i])
	}
	if err := l.checkSpace(entries, total); err != nil {
		return err
	}
	l.mu.Lock()
	oldLast := max(l.last, l.maxFailedIndex)
	follows := l.last > 0 && l.last == oldLast && entries[0].Index == oldLast+1
	l.mu.Unlock()
	stored := false
	if j := l.journal.Load(); j != nil {
		var err error
		if extraWrites == nil && follows {
			stored, err = j.append(entries, values)
		}
		if !stored && err == nil {
			err = j.checkpointAll()
		}
		if err != nil {
			return err
		}
	}
	if !stored {
		if err := l.storeInDatabase(entries, values, oldLast, extraWrites); err != nil {
			return err
		}
	}
	l.recordAppend(entries, total, oldLast)
	_ = l.raiseWatermark() // maintenanceLoop reports failures
	return nil
}

// storeInDatabase writes entries in as many transactions as they need.
func (l *RaftLog) storeInDatabase(
	entries []*raft.Log, values [][]byte, oldLast uint64, extraWrites func(*badger.Txn) error,
) error {
	l.mu.Lock()
	l.maxFailedIndex = max(oldLast, entries[len(entries)-1].Index)
	l.mu.Unlock()
	for from := 0; from < len(entries); {
		to, size := from+1, len(values[from])
		for to < len(entries) && size+len(values[to]) <= storeTxnBytes {
			size += len(values[to])
			to++
		}
		err := l.s.update(func(txn *badger.Txn) error {
			return l.writeEntries(txn, entries, values, from, to, oldLast, extraWrites)
		})
		if err != nil {
			if from > 0 {
				// Some entries are on disk, but the caller will assume that none are. After a restart the log would end
				// in an old term, which would corrupt elections. The only safe option is to stop and restart from the
				// state on disk.
				l.s.fatal(fmt.Errorf("store raft log entries %d to %d: only some were written: %w",
					entries[0].Index, entries[len(entries)-1].Index, err))
			}
			return fmt.Errorf("store raft log entries from %d: %w", entries[from].Index, err)
		}
		from, extraWrites = to, nil
	}
	return nil
}

// writeEntries writes entries[from:to]. With the last entry it also deletes everything after it, up to index oldLast.
func (l *RaftLog) writeEntries(txn *badger.Txn, entries []*raft.Log, values [][]byte, from, to int, oldLast uint64,
	extraWrites func(*badger.Txn) error) error {
	if extraWrites != nil {
		if err := extraWrites(txn); err != nil {
			return err
		}
	}
	for i := from; i < to; i++ {
		if err := txn.Set(raftLogKey(entries[i].Index), values[i]); err != nil {
			return err
		}
	}
	if to < len(entries) {
		return nil
	}
	for index := entries[to-1].Index + 1; index <= oldLast; index++ {
		if err := txn.Delete(raftLogKey(index)); err != nil {
			return err
		}
	}
	return nil
}

func (l *RaftLog) recordAppend(entries []*raft.Log, size int, oldLast uint64) {
	first, last := entries[0].Index, entries[len(entries)-1].Index
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.last == 0 || first < l.first {
		l.first = first
	}
	if oldLast > last {
		l.cache.clear()
	}

	l.last = last
	l.lastStored = last
	l.maxFailedIndex = last
	l.suffixDeleted = false
	l.bytes += int64(size)
	for _, e := range entries {
		l.cache.put(e)
	}
}

// DeleteRange deletes the entries from lo to hi, inclusive, which must be a prefix or a suffix of the log. Deleting
// entries that are not flushed yet returns ErrNoSpace unless there is space for their replacement.
func (l *RaftLog) DeleteRange(lo, hi uint64) error {
	l.mu.Lock()
	first, last := l.first, l.last
	l.cache.clear()
	l.mu.Unlock()
	lo, hi = max(lo, first), min(hi, last)
	if last == 0 || lo > hi {
		return nil
	}
	l.s.mu.Lock()
	unflushed := hi > l.s.flushed.Index // deleting flushed entries only frees space
	l.s.mu.Unlock()
	if unflushed && l.s.dir != nil && !l.s.HasReserve() {
		return ErrNoSpace
	}
	var err error
	if hi == last {
		err = l.deleteSuffix(lo, hi)
	} else {
		err = l.deletePrefix(lo, hi)
	}
	if err != nil {
		return fmt.Errorf("delete raft log entries %d to %d: %w", lo, hi, err)
	}
	l.mu.Lock()
	l.suffixDeleted = l.suffixDeleted || unflushed
	l.mu.Unlock()
	return nil
}

// deletePrefix deletes the oldest entries. Those in the journal need no write, because a checkpoint skips entries below
// the first index.
func (l *RaftLog) deletePrefix(lo, hi uint64) error {
	inDatabase := hi
	j := l.journal.Load()
	if j != nil {
		j.checkpointMu.Lock()
		defer j.checkpointMu.Unlock()
		if first, ok := j.firstIndex(); ok {
			inDatabase = min(hi, first-1)
		}
	}
	for lo <= inDatabase {
		to := min(inDatabase, lo+deleteChunk-1)
		size, err := l.deleteChunk(lo, to)
		if err != nil {
			return err
		}
		l.advanceFirst(to+1, size)
		lo = to + 1
	}
	if lo <= hi {
		l.advanceFirst(hi+1, j.valueBytes(lo, hi))
	}
	return nil
}

// advanceFirst sets the first index and subtracts size from the log's size.
func (l *RaftLog) advanceFirst(first uint64, size int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.first = first
	l.bytes -= size
}

// deleteSuffix deletes the newest entries, or all of them. It lowers the watermark first and deletes from the end, so
// that a crash leaves neither a gap nor an apparent loss. Raft does not append meanwhile.
func (l *RaftLog) deleteSuffix(lo, hi uint64) error {
	if j := l.journal.Load(); j != nil {
		if err := j.checkpointAll(); err != nil {
			return err
		}
	}
	if err := l.lowerWatermark(lo - 1); err != nil {
		return fmt.Errorf("lower watermark: %w", err)
	}

	for lo <= hi {
		from := max(lo, hi-min(hi, deleteChunk-1))
		size, err := l.deleteChunk(from, hi)
		if err != nil {
			return err
		}
		hi = from - 1

		l.mu.Lock()
		l.bytes -= size
		l.last = hi
		l.lastStored = min(l.lastStored, l.last)
		if l.first > l.last {
			l.first = 0
			l.last = 0
			l.bytes = 0
		}
		l.mu.Unlock()
	}
	return nil
}

func (l *RaftLog) deleteChunk(from, to uint64) (size int64, err error) {
	err = l.s.update(func(txn *badger.Txn) error {
		for index := from; index <= to; index++ {
			key := raftLogKey(index)
			if item, err := txn.Get(key); err == nil {
				size += item.ValueSize()
			}
			if err := txn.Delete(key); err != nil {
				return err
			}
		}
		return nil
	})
	return size, err
}

// lowerWatermark lowers the watermark to index and syncs it.
func (l *RaftLog) lowerWatermark(index uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lastStored = min(l.lastStored, index)
	if l.s.dir == nil || l.s.dir.watermark.index <= index {
		return nil
	}
	m := l.s.dir.watermark.watermarkState
	m.index = index
	return l.s.dir.watermark.write(m, true)
}

// raiseWatermark records what has been acknowledged. An unsynced write costs a few hundred nanoseconds, so it runs
// after every append, and the watermark is exact after a process crash.
func (l *RaftLog) raiseWatermark() error {
	if l.s.dir == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.s.dir.watermark.watermarkState
	m.index = max(m.index, l.lastStored)
	m.version = max(m.version, l.s.txnVersion.Load())
	return l.s.dir.watermark.write(m, false)
}

// initWatermark resets the watermark's version to that of the newly opened database. Badger continues from the newest
// version that still has a key, which can be lower than before, so this must precede the first transaction.
func (l *RaftLog) initWatermark() error {
	if l.s.dir == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.s.dir.watermark.watermarkState
	m.index, m.version = max(m.index, l.lastStored), l.s.db.MaxVersion()
	return l.s.dir.watermark.write(m, m.version < l.s.dir.watermark.version)
}

// recordManifest stores the size of badger's MANIFEST in the watermark.
func (l *RaftLog) recordManifest(mark badgerdb.ManifestMark) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	m := l.s.dir.watermark.watermarkState
	m.manifest = mark
	return l.s.dir.watermark.write(m, false)
}

// load finds the bounds of the log. It checks that the log has no gaps, that it reaches the acknowledged index, and
// that the entries still to be applied are readable.
func (l *RaftLog) load() error {
	*l = RaftLog{s: l.s}
	err := l.s.db.View(func(txn *badger.Txn) error {
		opt := badger.DefaultIteratorOptions
		opt.PrefetchValues = false
		opt.Prefix = []byte{rangeRaftLog, shard}
		it := txn.NewIterator(opt)
		defer it.Close()
		for it.Rewind(); it.Valid(); it.Next() {
			item := it.Item()
			index := raftLogIndex(item.Key())
			if l.first == 0 {
				l.first = index
			} else if index != l.last+1 {
				return l.s.damaged(fmt.Sprintf("the raft log has a gap between %d and %d", l.last, index))
			}
			l.last = index
			l.bytes += item.ValueSize()
			if index <= l.s.flushed.Index {
				continue // read again only for replication, and GetLog verifies it then
			}
			var entry raft.Log
			err := item.Value(func(v []byte) error { return decodeLog(item.Key(), v, &entry) })
			if err != nil {
				return l.s.damaged(fmt.Sprintf("raft log entry %d: %v", index, err))
			}
		}
		return nil
	})
	if err != nil {
		if _, ok := errors.AsType[*DamagedError](err); !ok {
			return fmt.Errorf("read raft log: %w", err)
		}
		return err
	}
	l.lastStored, l.maxFailedIndex = l.last, l.last
	if installed := l.s.flushed.Installed; l.last > 0 && l.last < installed {
		// The process crashed after a restore, before it deleted the entries that the snapshot replaced.
		if err := l.deleteThrough(installed); err != nil {
			return err
		}
	}
	return l.checkBounds()
}

func (l *RaftLog) checkBounds() error {
	applied, installed := l.s.flushed.Index, l.s.flushed.Installed
	// After a restore, the log may be empty or end below the snapshot.
	last, need := max(l.last, installed), applied
	if l.s.dir != nil {
		need = max(need, l.s.dir.watermark.index)
	}
	if last < need {
		err := &DamagedError{Dir: l.s.opt.Dir,
			Reason: fmt.Sprintf("the raft log ends at %d, but everything up to %d was acknowledged", last, need)}
		if last >= applied {
			err.removableFiles = watermarkName
		}
		return err
	}
	if l.last > applied && l.first > applied+1 {
		return l.s.damaged(fmt.Sprintf("the raft log starts at %d, but entry %d has not been applied",
			l.first, applied+1))
	}
	return nil
}

// deleteThrough deletes the entries up to index, after a snapshot has replaced them.
func (l *RaftLog) deleteThrough(index uint64) error {
	last, _ := l.LastIndex()
	if last > index {
		last = index
	}
	first, _ := l.FirstIndex()
	return l.DeleteRange(first, last)
}

func encodeLog(e *raft.Log) []byte {
	b := make([]byte, 0, len(e.Data)+len(e.Extensions)+40)
	b = append(b, raftLogVersion, byte(e.Type))
	b = binary.AppendUvarint(b, e.Term)
	var at int64
	if !e.AppendedAt.IsZero() {
		at = e.AppendedAt.UnixNano()
	}
	b = binary.AppendVarint(b, at)
	b = binary.AppendUvarint(b, uint64(len(e.Extensions)))
	b = append(b, e.Extensions...)
	b = append(b, e.Data...)
	return appendChecksum(raftLogKey(e.Index), b)
}

// decodeLog decodes an entry into out. It copies the data, because badger may own value.
func decodeLog(key, value []byte, out *raft.Log) error {
	value, ok := stripChecksum(key, value)
	if !ok {
		return errors.New("checksum mismatch")
	}
	r := decode.Reader{Rest: value}
	if v := r.Byte(); v != raftLogVersion {
		return fmt.Errorf("unknown version %d", v)
	}
	*out = raft.Log{Index: raftLogIndex(key), Type: raft.LogType(r.Byte()), Term: r.Uvarint()}
	if at := r.Varint(); at != 0 {
		out.AppendedAt = time.Unix(0, at)
	}
	ext := r.Bytes(r.Uvarint())
	if r.Bad {
		return errMalformed
	}
	both := append(make([]byte, 0, len(ext)+len(r.Rest)), ext...)
	both = append(both, r.Rest...)
	if len(ext) > 0 {
		out.Extensions = both[:len(ext):len(ext)]
	}
	out.Data = both[len(ext):]
	return nil
}

// logCache is a ring buffer of the newest entries, limited by count and by size.
type logCache struct {
	ring   [cacheEntries]*raft.Log
	oldest uint64 // lowest index that may be in the ring
	newest uint64
	bytes  int
}

func (c *logCache) get(index uint64) *raft.Log {
	if e := c.ring[index%cacheEntries]; e != nil && e.Index == index {
		return e
	}
	return nil
}

func (c *logCache) put(e *raft.Log) {
	if c.newest == 0 || e.Index != c.newest+1 {
		c.clear()
		c.oldest = e.Index
	}
	if e.Index-c.oldest >= cacheEntries {
		c.evict()
	}
	c.ring[e.Index%cacheEntries] = e
	c.newest = e.Index
	c.bytes += len(e.Data)
	for c.bytes > cacheBytes && c.oldest < c.newest {
		c.evict()
	}
}

func (c *logCache) evict() {
	slot := &c.ring[c.oldest%cacheEntries]
	if *slot != nil {
		c.bytes -= len((*slot).Data)
		*slot = nil
	}
	c.oldest++
}

func (c *logCache) clear() {
	*c = logCache{}
}
