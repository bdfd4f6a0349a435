package store

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	// MaxKeyBytes and MaxEntryRecords limit an entry so that it can always be flushed in one transaction.
	MaxKeyBytes     = 40 << 10
	MaxEntryRecords = 8192

	flushBytes    = 8 << 20 // tail size that triggers a flush
	flushInterval = 5 * time.Second
	maxTailBytes  = 16 << 20 // tail size above which Append blocks

	// flushTxnBytes limits one transaction of a flush: its records, and the newest record of each key a second time. So
	// larger ones write less in all. Badger's limit is 15% of a memtable.
	flushTxnBytes = badgerdb.MemTableBytes / 8

	maintenanceInterval = time.Second
	// ballastTicks is the number of maintenance ticks between attempts to recreate a deleted ballast file.
	ballastTicks = 15
)

func (s *Store) testHook(point string) {
	if s.opt.testHook != nil {
		s.opt.testHook(point)
	}
}

// Store is an open data directory, or its in-memory equivalent.
type Store struct {
	opt Options
	log *slog.Logger
	db  *badger.DB
	dir *dataDir // nil for an in-memory store
	id  string
	// nearFileLimit is set while a compaction could exceed Options.Files.
	nearFileLimit atomic.Bool
	gate          dbGate // tracks the users of db
	dbCompactors  *badgerdb.Compactors

	abandoned       atomic.Bool
	shutdownStarted atomic.Bool

	raftLog   RaftLog
	stable    Stable
	snapshots Snapshots
	local     Local

	// mu guards the fields below. The tail holds the entries that are applied but not yet flushed.
	mu         sync.Mutex
	tailSpace  *sync.Cond
	tail       []tailEntry
	tailBytes  int
	current    State // includes the tail
	flushed    State // excludes the tail; writers also hold flushMu
	closing    bool
	followFunc func(Stored) // see Follow

	// flushMu serializes the writers of the compacted log: flush, compaction and restore.
	flushMu     sync.Mutex
	lastClimbed climbedBytes // of the last transaction of a flush; guarded by flushMu
	restoreMu   sync.RWMutex // write-locked while a restore replaces the compacted log

	compactor   compactor
	flushSignal chan struct{}
	stop        chan struct{}
	workers     sync.WaitGroup

	txnVersion atomic.Uint64 // badger version up to which all transactions are committed
	fatalErr   atomic.Pointer[error]
	fatalOnce  sync.Once
}

// Open opens or creates the store. Its errors name the directory and how to fix the problem; see DamagedError,
// LockedError and NewerFormatError.
func Open(opt Options) (*Store, error) {
	s := &Store{opt: opt, log: opt.Logger, flushSignal: make(chan struct{}, 1), stop: make(chan struct{})}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.tailSpace = sync.NewCond(&s.mu)
	s.raftLog.s = s
	s.stable.s = s
	s.snapshots.s = s
	s.local.s = s

	err := s.open()
	var damaged *DamagedError
	if errors.As(err, &damaged) && opt.Quarantine && s.dir != nil && !s.Abandoned() {
		destination, qerr := s.dir.quarantine(time.Now())
		if qerr != nil {
			err = fmt.Errorf("quarantine damaged data in %s: %w", opt.Dir, errors.Join(qerr, err))
		} else {
			s.log.Error("data directory was damaged; starting as a new, empty node",
				"dir", opt.Dir, "quarantine", destination, "reason", damaged.Reason,
				"hint", "the state will be copied from the other sidecars; check the disk")
			err = s.open()
		}
	}
	if err != nil {
		s.shutdown()
		return nil, err
	}

	if !s.opt.LocalOnly {
		s.workers.Go(s.maintenanceLoop)
		s.workers.Go(s.compactLoop)
	}
	return s, nil
}

// open makes one attempt to open the store. If it fails, the caller must retry or call shutdown.
func (s *Store) open() error {
	if s.opt.Dir != "" && s.dir == nil {
		f, err := openDataDir(s.opt, s.log)
		if err != nil {
			return err
		}
		s.dir = f
	}
	if s.dir != nil {
		if err := s.dir.prepare(); err != nil {
			return err
		}
	}
	if err := s.checkDatabase(); err != nil {
		return err
	}
	db, err := badgerdb.Open(s.badgerConfig())
	if err != nil {
		return s.openError(err)
	}
	s.db = db
	s.dbCompactors = badgerdb.ControlCompactors(db)
	if err := s.load(); err != nil {
		if cerr := s.closeDatabase(); cerr != nil {
			s.log.Warn("failed to close the database", "dir", s.opt.Dir, "err", cerr)
		}
		s.db = nil
		return err
	}
	return nil
}

// load replays the journal, reads the in-memory state from the database, and checks that no acknowledged write is
// missing.
func (s *Store) load() error {
	s.raftLog = RaftLog{s: s} // discard the state of an attempt that ended in quarantine
	if err := s.raftLog.initWatermark(); err != nil {
		return fmt.Errorf("write %s: %w", s.dir.path(watermarkName), err)
	}
	if err := s.replayJournal(); err != nil {
		return err
	}
	state := State{}.clone()
	if v, err := s.get(appliedKey); err != nil {
		return err
	} else if v != nil {
		b, ok := stripChecksum(appliedKey, v)
		if !ok {
			return s.damaged("the applied state fails its checksum")
		}
		if state, err = decodeState(b); err != nil {
			return s.damaged(err.Error())
		}
	}
	s.current, s.flushed = state.clone(), state
	if err := s.resumeRestore(); err != nil {
		return err
	}
	if err := s.raftLog.load(); err != nil {
		return err
	}
	if s.dir != nil {
		if err := errors.Join(s.raftLog.raiseWatermark(), s.dir.removeJournal()); err != nil {
			return err
		}
	}
	id, err := s.local.Get(nodeIDKey)
	if err != nil {
		return err
	}
	if id == nil {
		id = []byte(uuid.NewV4().String())
		if err := s.local.Put(nodeIDKey, id); err != nil {
			return fmt.Errorf("write node ID: %w", err)
		}
	}
	s.id = string(id)
	return nil
}

const nodeIDKey = "node-id"

// ID returns the node ID, a UUID generated with the database. It is never derived from a host or pod name, because a
// name can return with an empty disk.
func (s *Store) ID() string { return s.id }

// RaftLog returns the raft.LogStore.
func (s *Store) RaftLog() *RaftLog { return &s.raftLog }

// Stable returns the raft.StableStore.
func (s *Store) Stable() *Stable { return &s.stable }

// Snapshots returns the raft.SnapshotStore.
func (s *Store) Snapshots() *Snapshots { return &s.snapshots }

// Local returns the key-value store for data that is not replicated.
func (s *Store) Local() *Local { return &s.local }

// State returns the applied state, including entries that are not flushed yet.
func (s *Store) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.clone()
}

// Bootstrap writes the first configuration of a new cluster, sets the current term, and stores the given local keys.
// Unlike raft.BootstrapCluster it uses one transaction: a crash between raft's two writes would leave a term without a
// log, and such a node can neither vote nor be bootstrapped.
func (s *Store) Bootstrap(c raft.Configuration, term uint64, local map[string][]byte) error {
	if fresh, err := s.Fresh(); err != nil || !fresh {
		return errors.Join(err, errors.New("bootstrap: the store already has raft state"))
	}
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
	return s.raftLog.store([]*raft.Log{entry}, func(txn *badger.Txn) error {
		return errors.Join(putLocal(txn, local), txn.Set(stableKey(keyCurrentTerm), encodeUint64(term)))
	})
}

// Fresh reports whether the store has no raft state.
func (s *Store) Fresh() (bool, error) {
	return isFresh(&s.stable, &s.raftLog, &s.snapshots)
}

func isFresh(stable raft.StableStore, log raft.LogStore, snaps raft.SnapshotStore) (bool, error) {
	state, err := raft.HasExistingState(log, stable, snaps)
	return !state, err
}

// read runs f in a read transaction.
func (s *Store) read(f func(*badger.Txn) error) error {
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()
	return s.db.View(f)
}

// get returns a copy of the value of key, or nil if it does not exist.
func (s *Store) get(key []byte) (value []byte, err error) {
	err = s.read(func(txn *badger.Txn) error {
		value, err = getFrom(txn, key)
		return err
	})
	return value, err
}

func getFrom(txn *badger.Txn, key []byte) ([]byte, error) {
	item, err := txn.Get(key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return item.ValueCopy(nil)
}

// update runs fill in a write transaction and commits it. With Options.Fsync, the writes are on disk when it returns
// nil. A failed commit is fatal.
func (s *Store) update(fill func(*badger.Txn) error) error {
	if err := s.Err(); err != nil {
		return err
	}
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()
	txn := s.db.NewTransaction(true)
	defer txn.Discard()
	if err := fill(txn); err != nil {
		return err
	}
	s.dbCompactors.BeforeWrite()
	if err := txn.Commit(); err != nil {
		// After a failed sync the state on disk is unknown. And if badger could not create a memtable, its next write
		// exits the process (ensureRoomForWrite).
		s.fatal(fmt.Errorf("write to database in %s: %w; check the disk", s.opt.Dir, err))
		return err
	}
	version := s.committedVersion()
	for old := s.txnVersion.Load(); old < version && !s.txnVersion.CompareAndSwap(old, version); old = s.txnVersion.Load() {
	}
	return nil
}

// committedVersion returns the version up to which all transactions are committed. Badger does not expose a
// transaction's own commit version.
func (s *Store) committedVersion() uint64 {
	txn := s.db.NewTransaction(false)
	defer txn.Discard()
	return txn.ReadTs()
}

// Err returns the fatal error that made the store unusable, or nil.
func (s *Store) Err() error {
	if p := s.fatalErr.Load(); p != nil {
		return *p
	}
	return nil
}

// fatal records err, makes all further writes fail, and calls Options.OnFatal.
func (s *Store) fatal(err error) {
	s.fatalErr.CompareAndSwap(nil, &err)
	s.mu.Lock()
	s.tailSpace.Broadcast()
	s.mu.Unlock()
	s.fatalOnce.Do(func() {
		s.log.Error("store failed and accepts no more writes", "dir", s.opt.Dir, "err", err)
		if s.opt.OnFatal != nil {
			go s.opt.OnFatal(err)
		}
	})
}

// maintenanceLoop does the periodic work until BeginClose: it flushes the tail, updates the watermark, creates the ballast
// and the journal, and checks the open-file limit and badger's compactors.
func (s *Store) maintenanceLoop() {
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	last := time.Now()
	var marks watermarkUpdater
	ticks := 0
	for {
		select {
		case <-s.stop:
			return
		case <-s.flushSignal:
		case <-tick.C:
			marks.update(s)
			if s.dir != nil && ticks%ballastTicks == 0 {
				s.dir.guard.createBallast()
			}
			ticks++
			s.checkFileLimit()
			s.checkDBCompactors()
			if err := s.openJournal(); err != nil {
				s.log.Info("failed to create the journal", "err", err,
					"hint", "commits are slower until the sidecar is restarted")
			}
			if time.Since(last) < flushInterval {
				continue
			}
		}
		last = time.Now()
		if err := s.flush(wholeTail); err != nil && s.Err() == nil {
			s.log.Warn("failed to flush applied entries", "err", err,
				"hint", "they are still in the raft log, and the flush will be retried")
		}
	}
}

// checkDBCompactors stops badger's compactors if they have long been idle, and starts them if they have work.
func (s *Store) checkDBCompactors() {
	if s.gate.enter() != nil {
		return
	}
	defer s.gate.leave()
	s.dbCompactors.Check(!s.BlockedOnDisk())
}

// Close flushes the tail, writes the watermark and closes the database. Raft must have stopped.
func (s *Store) Close() error {
	s.BeginClose()
	s.workers.Wait()
	var err error
	if s.Err() == nil {
		if err = s.flush(wholeTail); errors.Is(err, ErrNoSpace) {
			s.log.Warn("closing the store without a flush", "err", err,
				"hint", "the next start replays the unflushed entries from the raft log")
			err = nil
		}
		_ = s.raftLog.raiseWatermark()
		s.closeJournal()
	}
	return errors.Join(err, s.shutdown())
}

// BeginClose starts the shutdown: calls that wait for disk space return, Append fails with ErrClosing, and the background
// goroutines stop. Call it before stopping raft, which may be blocked in the store, and call Close afterwards.
func (s *Store) BeginClose() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.closing = true
		close(s.stop)
		s.tailSpace.Broadcast()
	}
}

// Abandoned reports whether the database could not be closed and may still write. If so, its directory must not be
// touched until this process exits.
func (s *Store) Abandoned() bool { return s.abandoned.Load() }

func (s *Store) abandon(why error) {
	s.abandoned.Store(true)
	s.log.Warn("database was not closed cleanly", "dir", s.opt.Dir, "err", why,
		"hint", "the next start recovers it from its write-ahead log")
}

// closeDatabase closes badger. Badger writes its memtable to a table on close and retries forever, so if the disk is
// full the database is abandoned instead. That loses nothing, like a crash, but this process cannot open it again.
func (s *Store) closeDatabase() error {
	if s.dir != nil {
		if err := s.dir.guard.checkClose(); err != nil {
			s.abandon(err)
			return nil
		}
	}
	closed := make(chan error, 1)
	go func() {
		s.gate.active.Wait()
		s.dbCompactors.Start()
		closed <- s.db.Close()
	}()
	poll := time.NewTicker(maxBlockedTime / 2)
	defer poll.Stop()
	for open := true; open; {
		select {
		case err := <-closed:
			if err != nil {
				return fmt.Errorf("close database: %w", err)
			}
			open = false
		case <-poll.C:
			if s.BlockedOnDisk() {
				s.abandon(ErrNoSpace)
				return nil
			}
		}
	}
	if s.dir == nil || s.dir.watermark == nil {
		return nil
	}
	mark, err := badgerdb.ReadManifestMark(s.dir.databasePath())
	if err == nil {
		err = s.raftLog.recordManifest(mark)
	}
	if err != nil {
		s.log.Warn("failed to write the watermark", "err", err)
	}
	return nil
}

// shutdown closes the database and all files. It does not clear any fields, because other goroutines may still read
// them.
func (s *Store) shutdown() error {
	s.gate.close()
	if s.shutdownStarted.Swap(true) {
		return nil
	}
	var err error
	if s.db != nil {
		err = s.closeDatabase()
	}
	if j := s.raftLog.journal.Load(); j != nil {
		err = errors.Join(err, j.closeFiles())
	}
	if s.dir != nil {
		err = errors.Join(err, s.dir.close(s.Abandoned()))
	}
	return err
}
