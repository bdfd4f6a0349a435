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
	journalName  = "journal" // the directory of its files
	journalBytes = 4 << 20   // of each; half of it with little memory
)

// journalKey is a local key: the journal's id, and the generation up to which its entries are in the database.
var journalKey = localKey("journal")

// journal has the newest entries of raft's log. A transaction of badger passes through three goroutines, and its sync writes
// the file's size as well; here an append is one write into blocks that are there, and one sync. When a file is full, its
// entries go to the database, without those that were deleted by then, while the other file takes the next ones. Whatever
// happens seldom, as a cut end of the log, goes to the database, after all entries from here.
//
// Its end is raft's log: what follows here comes after everything in the database.
type journal struct {
	s    *Store
	id   uint64 // random: files of another database count for nothing
	size int

	buf        []byte // only used by append, as
	generation uint64 // of the file used last

	// checkpointMu is held while entries go to the database or are deleted, before mu.
	checkpointMu sync.Mutex
	mu           sync.RWMutex
	files        [2]*journalFile // the first takes the next entries, the second is free or full
}

// openJournal creates the files. Until then, and where there is no room for them, the database takes the entries; also after an
// error, which the next attempt would only repeat.
func (s *Store) openJournal() (err error) {
	s.raftLog.openJournalMu.Lock()
	defer s.raftLog.openJournalMu.Unlock()
	if s.dir == nil || !s.opt.Fsync || s.opt.journal < 0 || s.raftLog.journal.Load() != nil {
		return nil
	}
	j := &journal{s: s, id: rand.Uint64(), size: s.opt.journalBytes()}
	if _, last := s.raftLog.bounds(); last == 0 || !s.dir.guard.hasFree(int64(2*j.size)) {
		return nil
	}
	defer func() {
		if err != nil {
			s.opt.journal = -1
			err = errors.Join(err, j.closeFiles(), s.dir.removeJournal())
		}
	}()
	dir := s.dir.path(journalName)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i := range j.files {
		file, err := createJournalFile(filepath.Join(dir, strconv.Itoa(i+1)), j.size)
		if err != nil {
			return err
		}
		j.files[i] = &journalFile{file: file}
	}
	if err := errors.Join(syncDir(dir), s.dir.writeFormat(FormatVersion)); err != nil {
		return err
	}
	if err := s.update(func(txn *badger.Txn) error { return txn.Set(journalKey, encodeJournalState(j.id, 0)) }); err != nil {
		return err
	}
	s.raftLog.journal.Store(j)
	return nil
}

// encodeJournalState is the value of journalKey.
func encodeJournalState(id, checkpointed uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, id), checkpointed)
}

// append puts entries on disk. False: they do not fit into a file.
func (j *journal) append(entries []*raft.Log, values [][]byte) (bool, error) {
	if err := j.s.Err(); err != nil {
		return false, err
	}
	size := journalHeaderBytes
	for _, v := range values {
		size += len(v) + journalEntryBytes
	}
	if size > j.size {
		return false, nil
	}
	f := j.files[0] // nobody else changes which it is
	if f.end()+int64(size) > int64(j.size) {
		if err := j.rotate(); err != nil {
			return false, err
		}
		f = j.files[0]
	}
	at, b := f.end(), j.buf[:0]
	if len(f.ends) == 0 {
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
	if err != nil { // what is on disk is unknown now
		err = fmt.Errorf("writing %s, check the disk: %w", f.file.Name(), err)
		j.s.fatal(err)
		return false, err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(f.ends) == 0 {
		f.first = entries[0].Index
	}
	for _, v := range values {
		f.ends = append(f.ends, uint32(f.end())+uint32(len(v))+journalEntryBytes)
	}
	return true, nil
}

// rotate changes the files, once the other is free, and has the full one moved.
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
		_ = j.checkpoint(j.files[1]) // if it failed the store has ended; the next turn may have been earlier
	})
	return nil
}

// checkpointAll moves all entries to the database. Nothing may be appended meanwhile.
func (j *journal) checkpointAll() error {
	j.checkpointMu.Lock()
	defer j.checkpointMu.Unlock()
	return errors.Join(j.checkpoint(j.files[1]), j.checkpoint(j.files[0]))
}

// checkpoint puts a file's entries into the database, and frees the file.
func (j *journal) checkpoint(f *journalFile) error {
	if len(f.ends) == 0 {
		return nil
	}
	first, _ := j.s.raftLog.bounds()
	if err := j.s.importJournalFile(f, max(first, f.first), encodeJournalState(j.id, f.generation)); err != nil {
		j.s.fatal(err)
		return err
	}
	_ = j.s.raftLog.raiseWatermark() // of the transactions that have the entries now
	j.mu.Lock()
	defer j.mu.Unlock()
	f.first, f.ends = 0, f.ends[:0]
	return nil
}

// importJournalFile puts a journal file's entries from index on into the database; settled goes with the last.
func (s *Store) importJournalFile(f *journalFile, index uint64, checkpointed []byte) error {
	for {
		var values [][]byte
		if index < f.next() {
			var err error
			if values, err = f.read(index, storeTxnBytes); err != nil {
				return fmt.Errorf("reading %s: %w", f.file.Name(), err)
			}
		}
		last := index+uint64(len(values)) >= f.next()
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

// get reads an entry's value; nil: it is not here.
func (j *journal) get(index uint64) ([]byte, error) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range j.files {
		if len(f.ends) > 0 && index >= f.first && index < f.next() {
			values, err := f.read(index, 0)
			if err != nil {
				return nil, fmt.Errorf("reading %s: %w", f.file.Name(), err)
			}
			return values[0], nil
		}
	}
	return nil, nil
}

// firstIndex is the index of the first entry here; ok is false if there is none.
func (j *journal) firstIndex() (index uint64, ok bool) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range []*journalFile{j.files[1], j.files[0]} {
		if len(f.ends) > 0 {
			return f.first, true
		}
	}
	return 0, false
}

// valueBytes is how much the values of the entries from lo to hi take here.
func (j *journal) valueBytes(lo, hi uint64) (size int64) {
	j.mu.RLock()
	defer j.mu.RUnlock()
	for _, f := range j.files {
		if from, to := max(lo, f.first), min(hi+1, f.next()); from < to {
			size += f.valueBytesBefore(to) - f.valueBytesBefore(from)
		}
	}
	return size
}

// closeJournal moves all to the database: a directory without a journal is of the first format, which older versions read. If
// there is no room for that, the next start does it.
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
		s.log.Warn("the journal stays for the next start: only this version or a newer one can open the data directory", "err", err)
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

// replayJournal moves what the last process has left in a journal to the database, unless something acknowledged is missing. The
// files stay until all else has been found sound.
func (s *Store) replayJournal() error {
	if s.dir == nil {
		return nil
	}
	mark, err := s.get(journalKey)
	if err != nil || len(mark) != 16 {
		return err
	}
	id, checkpointed := binary.BigEndian.Uint64(mark), binary.BigEndian.Uint64(mark[8:])
	left, err := s.pendingJournalFiles(id, checkpointed)
	defer func() {
		for _, f := range left {
			f.file.Close()
		}
	}()
	if err != nil || len(left) == 0 {
		return err
	}
	name := func(f *journalFile) string { return filepath.Join(journalName, filepath.Base(f.file.Name())) }
	ends := func(f *journalFile) string {
		return fmt.Sprintf("file %s ends at byte %d with entry %d of raft's log", name(f), f.end(), f.next()-1)
	}
	oldest, newest := left[0], left[len(left)-1]
	if oldest.generation != checkpointed+1 {
		return &DamagedError{Dir: s.opt.Dir, removable: journalName + " and " + watermarkName,
			Reason: fmt.Sprintf("the journal's file before %s is gone, or its beginning is damaged", name(oldest))}
	}
	if oldest != newest && oldest.next() != newest.first {
		return &DamagedError{Dir: s.opt.Dir, removable: name(newest) + " and " + watermarkName,
			Reason: fmt.Sprintf("%s, but %s begins with %d", ends(oldest), name(newest), newest.first)}
	}
	if known := s.dir.mark.index; newest.next() <= known {
		return &DamagedError{Dir: s.opt.Dir, removable: watermarkName,
			Reason: fmt.Sprintf("%s, but everything up to %d was acknowledged", ends(newest), known)}
	}
	for _, f := range left {
		if err := s.importJournalFile(f, f.first, encodeJournalState(id, f.generation)); err != nil {
			return err
		}
	}
	if !s.opt.Fsync { // the entries were durable in the journal, so they must stay durable once it is deleted
		s.testHook("synced")
		return badgerdb.SyncWALs(s.dir.database())
	}
	return nil
}

// pendingJournalFiles opens the files of a journal that have entries which are not in the database, in their order.
func (s *Store) pendingJournalFiles(id, checkpointed uint64) (left []*journalFile, err error) {
	for i := range 2 {
		name := filepath.Join(s.dir.path(journalName), strconv.Itoa(i+1))
		b, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return left, err
		}
		f := scanJournal(b, id)
		if len(f.ends) == 0 || f.generation <= checkpointed {
			continue
		}
		if f.file, err = os.Open(name); err != nil {
			return left, err
		}
		left = append(left, f)
	}
	slices.SortFunc(left, func(a, b *journalFile) int { return cmp.Compare(a.generation, b.generation) })
	return left, nil
}

// removeJournal makes the directory one of the plain format; all entries are in the database.
func (f *dataDir) removeJournal() error {
	if err := os.RemoveAll(f.path(journalName)); err != nil {
		return err
	}
	if text, err := os.ReadFile(f.path(FormatName)); err == nil && string(text) == formatText(formatWithoutJournal) {
		return nil
	}
	return f.writeFormat(formatWithoutJournal)
}
