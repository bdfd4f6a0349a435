package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	journalName  = "journal" // subdirectory of the data directory
	journalBytes = 4 << 20   // size of each file; halved when memory is low
)

// journalKey is the local key that holds the journal's ID and the last generation that was checkpointed.
var journalKey = localKey("journal")

// journal holds the newest raft log entries in two preallocated files. It exists for latency: a badger transaction
// passes through three goroutines and its sync also writes file metadata, while a journal append is one write to
// existing blocks and one fdatasync.
//
// When a file is full, appends switch to the other one, and the full one is checkpointed: its entries are copied to the
// database, except those that have been deleted by then. Rare operations, such as truncating the log, checkpoint both
// files and then work on the database. So the entries in the journal always come after those in the database.
type journal struct {
	s        *Store
	id       uint64 // random, so that journal files of another database are ignored
	fileSize int

	buf        []byte // used only by append
	generation uint64 // of the active file; used only by append

	// checkpointMu is held while entries are checkpointed or deleted. Lock it before mu.
	checkpointMu sync.Mutex
	mu           sync.RWMutex
	files        [2]*journalFile // files[0] is active; files[1] is free or awaits a checkpoint
}

// openJournal creates the journal if the store should have one and there is space for it. Without a journal, entries go
// directly to the database. After an error it does not try again, because the error would most likely repeat.
func (s *Store) openJournal() (err error) {
	s.raftLog.openJournalMu.Lock()
	defer s.raftLog.openJournalMu.Unlock()
	if s.dir == nil || !s.opt.Fsync || s.opt.journalSize < 0 || s.raftLog.journal.Load() != nil {
		return nil
	}
	j := &journal{s: s, id: rand.Uint64(), fileSize: s.opt.journalBytes()}
	if _, last := s.raftLog.bounds(); last == 0 || !s.dir.guard.hasFree(int64(2*j.fileSize)) {
		return nil
	}
	defer func() {
		if err != nil {
			s.opt.journalSize = -1
			err = errors.Join(err, j.closeFiles(), s.dir.removeJournal())
		}
	}()
	dir := s.dir.path(journalName)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i := range j.files {
		file, err := createJournalFile(filepath.Join(dir, strconv.Itoa(i+1)), j.fileSize)
		if err != nil {
			return err
		}
		j.files[i] = &journalFile{file: file}
	}
	if err := errors.Join(syncDir(dir), s.dir.writeFormat(FormatVersion)); err != nil {
		return err
	}
	err = s.update(func(txn *badger.Txn) error { return txn.Set(journalKey, encodeJournalState(j.id, 0)) })
	if err != nil {
		return err
	}
	s.raftLog.journal.Store(j)
	return nil
}

// encodeJournalState returns the value for journalKey.
func encodeJournalState(id, checkpointed uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id), checkpointed)
}

// append writes and syncs entries. It returns false and no error if they are too large for a journal file.
func (j *journal) append(entries []*raft.Log, values [][]byte) (bool, error) {
	if err := j.s.Err(); err != nil {
		return false, err
	}
	size := journalHeaderBytes
	for _, v := range values {
		size += len(v) + journalEntryOverhead
	}
	if size > j.fileSize {
		return false, nil
	}
	f := j.files[0] // only this goroutine swaps the files
	if f.endOffset()+int64(size) > int64(j.fileSize) {
		if err := j.rotate(); err != nil {
			return false, err
		}
		f = j.files[0]
	}
	at, b := f.endOffset(), j.buf[:0]
	if len(f.entryEnds) == 0 {
		j.generation++
		f.setGeneration(j.id, j.generation)
		at, b = 0, append(b, f.header(j.id)...)
	}
	for i, e := range entries {
		b = f.appendEntry(b, e.Index, values[i])
	}
	j.buf = b
	if cap(b) > storeTxnBytes {
		j.buf = nil
	}
	_, err := f.file.WriteAt(b, at)
	if err == nil {
		err = dataSync(f.file)
	}
	if err != nil { // the state on disk is now unknown
		err = fmt.Errorf("write %s: %w; check the disk", f.file.Name(), err)
		j.s.fatal(err)
		return false, err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(f.entryEnds) == 0 {
		f.firstIndex = entries[0].Index
	}
	for _, v := range values {
		f.entryEnds = append(f.entryEnds, uint32(f.endOffset())+uint32(len(v))+journalEntryOverhead)
	}
	return true, nil
}

// rotate waits until the other file is free, makes it active, and checkpoints the full one in the background.
func (j *journal) rotate() error {
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	if err := j.checkpoint(j.files[1]); err != nil {
		return err
	}
	j.mu.Lock()
	j.files[0], j.files[1] = j.files[1], j.files[0]
	j.mu.Unlock()
	j.s.workers.Go(func() {
		j.checkpointMu.Lock()
		defer j.checkpointMu.Unlock()
		_ = j.checkpoint(j.files[1]) // errors are fatal; a no-op if the next rotate got there first
	})
	return nil
}

// checkpointAll moves all entries to the database. It must not run concurrently with append.
func (j *journal) checkpointAll() error {
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	return errors.Join(j.checkpoint(j.files[1]), j.checkpoint(j.files[0]))
}

// checkpoint copies the entries of f to the database and marks f as free.
func (j *journal) checkpoint(f *journalFile) error {
	if len(f.entryEnds) == 0 {
		return nil
	}
	first, _ := j.s.raftLog.bounds()
	if err := j.s.importJournalFile(f, max(first, f.firstIndex), encodeJournalState(j.id, f.generation)); err != nil {
		j.s.fatal(err)
		return err
	}
	_ = j.s.raftLog.raiseWatermark() // cover the transactions that now hold the entries
	j.mu.Lock()
	defer j.mu.Unlock()
	f.firstIndex, f.entryEnds = 0, f.entryEnds[:0]
	return nil
}

// importJournalFile copies the entries of f, starting at index, to the database. The last transaction also sets
// journalKey to checkpointed.
func (s *Store) importJournalFile(f *journalFile, index uint64, checkpointed []byte) error {
	for {
		var values [][]byte
		if index < f.nextIndex() {
			var err error
			if values, err = f.read(index, storeTxnBytes); err != nil {
				return fmt.Errorf("read %s: %w", f.file.Name(), err)
			}
		}
		last := index+uint64(len(values)) >= f.nextIndex()
		err := s.update(func(txn *badger.Txn) error {
			for i, v := range values {
				if err := txn.Set(raftLogKey(index+uint64(i)), v); err != nil {
					return err
				}
			}
			if last {
				return txn.Set(journalKey, checkpointed)
			}
			return nil
		})
		if err != nil || last {
			return err
		}
		index += uint64(len(values))
	}
}

// get returns the encoded entry at index, or nil if the journal does not have it.
func (j *journal) get(index uint64) ([]byte, error) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range j.files {
		if len(f.entryEnds) > 0 && index >= f.firstIndex && index < f.nextIndex() {
			values, err := f.read(index, 0)
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", f.file.Name(), err)
			}
			return values[0], nil
		}
	}
	return nil, nil
}

// firstIndex returns the index of the oldest entry. ok is false if the journal is empty.
func (j *journal) firstIndex() (index uint64, ok bool) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range []*journalFile{j.files[1], j.files[0]} {
		if len(f.entryEnds) > 0 {
			return f.firstIndex, true
		}
	}
	return 0, false
}

// valueBytes returns the encoded size of the journal's entries from lo to hi, inclusive.
func (j *journal) valueBytes(lo, hi uint64) (size int64) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range j.files {
		if from, to := max(lo, f.firstIndex), min(hi+1, f.nextIndex()); from < to {
			size += f.valueBytesBefore(to) - f.valueBytesBefore(from)
		}
	}
	return size
}

// closeJournal checkpoints and removes the journal. If the disk is too full for that, the next Open does it.
func (s *Store) closeJournal() {
	j := s.raftLog.journal.Load()
	if j == nil {
		return
	}
	err := s.dir.guard.checkClose()
	if err == nil {
		err = j.checkpointAll()
	}
	if err == nil {
		s.raftLog.journal.Store(nil)
		err = errors.Join(j.closeFiles(), s.dir.removeJournal())
	}
	if err != nil {
		s.log.Warn("failed to remove the journal", "dir", s.opt.Dir, "err", err,
			"hint", "the next start replays it")
	}
}

func (j *journal) closeFiles() (err error) {
	for _, f := range j.files {
		if f != nil {
			err = errors.Join(err, f.file.Close())
		}
	}
	return err
}

// replayJournal copies the entries that the previous process left in the journal to the database. It returns a
// DamagedError if an acknowledged entry is missing. It leaves the files in place; load removes them once all other
// checks have passed.
func (s *Store) replayJournal() error {
	if s.dir == nil {
		return nil
	}
	state, err := s.get(journalKey)
	if err != nil || len(state) != 16 {
		return err
	}
	id, checkpointed := binary.BigEndian.Uint64(state), binary.BigEndian.Uint64(state[8:])
	pending, err := s.pendingJournalFiles(id, checkpointed)
	defer func() {
		for _, f := range pending {
			f.file.Close()
		}
	}()
	if err != nil || len(pending) == 0 {
		return err
	}
	name := func(f *journalFile) string { return filepath.Join(journalName, filepath.Base(f.file.Name())) }
	describeEnd := func(f *journalFile) string {
		return fmt.Sprintf("file %s ends at byte %d with raft log entry %d", name(f), f.endOffset(), f.nextIndex()-1)
	}
	oldest, newest := pending[0], pending[len(pending)-1]
	if oldest.generation != checkpointed+1 {
		return &DamagedError{Dir: s.opt.Dir, removableFiles: journalName + " and " + watermarkName,
			Reason: fmt.Sprintf("the journal file before %s is missing or has a damaged start", name(oldest))}
	}
	if oldest != newest && oldest.nextIndex() != newest.firstIndex {
		return &DamagedError{Dir: s.opt.Dir, removableFiles: name(newest) + " and " + watermarkName,
			Reason: fmt.Sprintf("%s, but %s starts at entry %d", describeEnd(oldest), name(newest), newest.firstIndex)}
	}
	if acked := s.dir.watermark.index; newest.nextIndex() <= acked {
		return &DamagedError{Dir: s.opt.Dir, removableFiles: watermarkName,
			Reason: fmt.Sprintf("%s, but everything up to %d was acknowledged", describeEnd(newest), acked)}
	}
	for _, f := range pending {
		if err := s.importJournalFile(f, f.firstIndex, encodeJournalState(id, f.generation)); err != nil {
			return err
		}
	}
	if !s.opt.Fsync { // the entries were durable in the journal, so they must stay durable once it is deleted
		s.testHook("synced")
		return badgerdb.SyncWALs(s.dir.databasePath())
	}
	return nil
}

// pendingJournalFiles opens the journal files that have not been checkpointed, oldest first. The caller must close
// them, even after an error.
func (s *Store) pendingJournalFiles(id, checkpointed uint64) (pending []*journalFile, err error) {
	for i := range 2 {
		name := filepath.Join(s.dir.path(journalName), strconv.Itoa(i+1))
		b, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return pending, err
		}
		f := scanJournal(b, id)
		if len(f.entryEnds) == 0 || f.generation <= checkpointed {
			continue
		}
		if f.file, err = os.Open(name); err != nil {
			return pending, err
		}
		pending = append(pending, f)
	}
	slices.SortFunc(pending, func(a, b *journalFile) int { return cmp.Compare(a.generation, b.generation) })
	return pending, nil
}

// removeJournal deletes the journal. All its entries must be in the database.
func (f *dataDir) removeJournal() error { return os.RemoveAll(f.path(journalName)) }
