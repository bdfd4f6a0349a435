package store

import (
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	// MaxKeyBytes and MaxEntryRecords are limits of an entry, so that one transaction can flush it.
	MaxKeyBytes     = 40 << 10
	MaxEntryRecords = 8192

	flushBytes    = 8 << 20 // the tail is flushed when it holds this much
	flushInterval = 5 * time.Second
	maxTailBytes  = 16 << 20  // Append waits for the flush beyond this
	flushTxnBytes = 256 << 10 // of one flush transaction: small, so that an append waits a millisecond, not ten
	// dedupTxnBytes is the same where much is left out: the larger the part of the tail, the more. Both are in the
	// transaction twice, in a block and in latest.
	dedupTxnBytes = 512 << 10
	// dedupMinBytes is how large a tail must be for a flush to leave out records it supersedes itself: some 1,500 commits a
	// second. Below that the history keeps every commit for its first minutes; above, historyBytes would drop most of them
	// anyway, after they have been written three times.
	dedupMinBytes       = 1 << 20
	maintenanceInterval = time.Second
	// ballastTicks is how often to try to restore a removed ballast.
	ballastTicks = 15
)

func (s *Store) testHook(point string) {
	if s.opt.hook != nil {
		s.opt.hook(point)
	}
}

// Store is one open database.
type Store struct {
	opt Options
	log *slog.Logger
	db  *badger.DB
	dir *dataDir // nil in memory
	id  string
	// newID says that id is new.
	newID bool
	idle  atomic.Bool // until Wake
	// nearFileLimit says that there are hardly enough files for the tables.
	nearFileLimit atomic.Bool
	gate          dbGate // of db

	abandoned       atomic.Bool
	shutdownStarted atomic.Bool

	raftLog   RaftLog
	stable    Stable
	snapshots Snapshots
	local     Local

	// mu guards the tail: applied, but not yet flushed.
	mu        sync.Mutex
	tailSpace *sync.Cond
	tail      []tailEntry
	tailBytes int
	current   State // with the tail
	flushed   State // without it; also written under flushMu
	closing   bool
	follower  func(Stored) // see Follow

	// flushMu is held by all writers of the compacted log: a flush, the compactor, a restore.
	flushMu   sync.Mutex
	restoring sync.RWMutex // held for writing while the compacted log is replaced

	compactor   compactor
	flushSignal chan struct{}
	stop        chan struct{}
	workers     sync.WaitGroup

	version   atomic.Uint64 // all of badger's transactions up to this one have been acknowledged
	fatalErr  atomic.Pointer[error]
	fatalOnce sync.Once
}

// Open opens or creates the store. Its errors name the directory and the way out; see DamagedError, LockedError,
// NewerFormatError.
func Open(opt Options) (*Store, error) {
	s := &Store{opt: opt, log: opt.Logger, flushSignal: make(chan struct{}, 1), stop: make(chan struct{})}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	s.tailSpace = sync.NewCond(&s.mu)
	s.raftLog.s, s.stable.s, s.snapshots.s, s.local.s = s, s, s, s
	err := s.open()
	var damaged *DamagedError
	if errors.As(err, &damaged) && opt.Quarantine && s.dir != nil && !s.Abandoned() {
		aside, qerr := s.dir.quarantine(time.Now())
		if qerr != nil {
			err = fmt.Errorf("moving damaged parts aside: %w", errors.Join(qerr, err))
		} else {
			s.log.Error("data directory was damaged: its parts were moved aside, starting as a new, empty node",
				"dir", opt.Dir, "aside", aside, "damage", damaged.Reason)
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

// open makes one attempt; shut closes whatever it opened.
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
	s.idle.Store(s.opt.Idle && s.dir != nil && s.dir.mark.index == 0 && s.dir.canIdle())
	if err := s.openDatabase(); err != nil {
		return s.openError(err)
	}
	if err := s.load(); err != nil {
		if cerr := s.closeDatabase(); cerr != nil {
			s.log.Warn("closing the database", "err", cerr)
		}
		s.db = nil
		return err
	}
	return nil
}

func (s *Store) openDatabase() error {
	db, err := badgerdb.Open(s.badgerConfig())
	if err != nil {
		return err
	}
	s.db = db
	return nil
}

// Wake is called before a replica runs on the store: an idle database is reopened.
func (s *Store) Wake() error {
	if !s.idle.Load() {
		return nil
	}
	s.compactor.running.Lock() // a writer would wait for us while it reads, and we for it
	defer s.compactor.running.Unlock()
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	return s.gate.exclusive(func() error {
		if !s.idle.Load() {
			return nil
		}
		if err := errors.Join(s.Err(), s.dir.guard.checkClose()); err != nil {
			return err
		}
		s.idle.Store(false)
		err := s.reopen()
		if err != nil { // there is no longer a database
			s.gate.closed = true
			err = fmt.Errorf("opening the database in %s again: %w", s.opt.Dir, err)
			s.fatal(err)
		}
		return err
	})
}

func (s *Store) reopen() error {
	err := s.closeDatabase()
	if err == nil && s.Abandoned() {
		err = ErrNoSpace
	}
	if err == nil {
		err = s.openDatabase()
	}
	if err != nil {
		return err
	}
	s.version.Store(0) // it may count from a lower number, as after any start
	return s.raftLog.initWatermark()
}

// load reads what is held in memory and checks that nothing acknowledged is missing.
func (s *Store) load() error {
	s.raftLog = RaftLog{s: s} // after a first attempt
	if err := s.raftLog.initWatermark(); err != nil {
		return fmt.Errorf("writing %s: %w", s.dir.path(watermarkName), err)
	}
	if err := s.replayJournal(); err != nil {
		return err
	}
	state := State{}.clone()
	if v, err := s.get(appliedKey); err != nil {
		return err
	} else if v != nil {
		b, ok := unseal(appliedKey, v)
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
		id, s.newID = []byte(newUUID()), true
		if err := s.local.Put(nodeIDKey, id); err != nil {
			return fmt.Errorf("writing node id: %w", err)
		}
	}
	s.id = string(id)
	return nil
}

const nodeIDKey = "node-id"

func newUUID() string {
	var u [16]byte
	_, _ = rand.Read(u[:]) // never fails (crypto/rand since Go 1.24)
	u[6] = u[6]&0x0f | 0x40
	u[8] = u[8]&0x3f | 0x80
	return fmt.Sprintf("%x-%x-%x-%x-%x", u[:4], u[4:6], u[6:8], u[8:10], u[10:])
}

// ID is this node's: a UUID created with the database, never taken from a name that may come back.
func (s *Store) ID() string { return s.id }

// New says that this Open created this node's id: it has never run before.
func (s *Store) New() bool { return s.newID }

// RaftLog is raft's log store.
func (s *Store) RaftLog() *RaftLog { return &s.raftLog }

// Stable is raft's stable store.
func (s *Store) Stable() *Stable { return &s.stable }

// Snapshots is raft's snapshot store.
func (s *Store) Snapshots() *Snapshots { return &s.snapshots }

// Local keeps this node's own small keys.
func (s *Store) Local() *Local { return &s.local }

// State is how far the log has been applied, the tail included.
func (s *Store) State() State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.clone()
}

// Bootstrap writes the first configuration of a new cluster. Unlike raft.BootstrapCluster it is one transaction: a crash
// between raft's two writes would leave a term without a log, which can neither vote nor be bootstrapped. It also puts local;
// terms continue after the given one.
func (s *Store) Bootstrap(c raft.Configuration, term uint64, local map[string][]byte) error {
	if fresh, err := s.Fresh(); err != nil || !fresh {
		return errors.Join(err, errors.New("bootstrapping: the store already has raft state"))
	}
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(c)}
	return s.raftLog.store([]*raft.Log{entry}, func(txn *badger.Txn) error {
		return errors.Join(putLocal(txn, local), txn.Set(stableKey(keyCurrentTerm), encodeUint64(term)))
	})
}

// Quarantined says whether the directory has damaged parts set aside: a fresh store there once had a state.
func (s *Store) Quarantined() bool {
	if s.dir == nil {
		return false
	}
	aside, err := filepath.Glob(s.dir.path(quarantinePrefix + "*"))
	return err == nil && len(aside) > 0
}

// Fresh says whether raft has never run here.
func (s *Store) Fresh() (bool, error) {
	return isFresh(&s.stable, &s.raftLog, &s.snapshots)
}

func isFresh(stable raft.StableStore, log raft.LogStore, snaps raft.SnapshotStore) (bool, error) {
	state, err := raft.HasExistingState(log, stable, snaps)
	return !state, err
}

// dbGate are the readers and writers of the database. It is closed once the last of them is done, since that frees the memory
// that they read; later ones get ErrClosing, as parts that outlive the store may still ask.
type dbGate struct {
	mu     sync.Mutex
	closed bool
	active sync.WaitGroup
}

func (u *dbGate) enter() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed {
		return ErrClosing
	}
	u.active.Add(1)
	return nil
}

func (u *dbGate) leave() { u.active.Done() }

// exclusive runs f while there are no users; new ones wait.
func (u *dbGate) exclusive(f func() error) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.closed {
		return ErrClosing
	}
	u.active.Wait()
	return f()
}

// close admits no more users.
func (u *dbGate) close() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closed = true
}

// read runs f with a read transaction.
func (s *Store) read(f func(*badger.Txn) error) error {
	if err := s.gate.enter(); err != nil {
		return err
	}
	defer s.gate.leave()
	return s.db.View(f)
}

// get reads a small value; nil if there is none.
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

// update runs one transaction; when it returns nil the writes are on disk.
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
	if err := txn.Commit(); err != nil {
		// The disk's state after a failed sync is unknown, and a memtable that could not be made ends the process at the
		// next write (badger's ensureRoomForWrite).
		s.fatal(fmt.Errorf("the database failed to write, check the disk under %s: %w", s.opt.Dir, err))
		return err
	}
	version := s.committedVersion()
	for old := s.version.Load(); old < version && !s.version.CompareAndSwap(old, version); old = s.version.Load() {
	}
	return nil
}

// committedVersion gives the version up to which all transactions are in badger's write-ahead log. Badger does not tell a transaction its own.
func (s *Store) committedVersion() uint64 {
	txn := s.db.NewTransaction(false)
	defer txn.Discard()
	return txn.ReadTs()
}

// Err is why the store must no longer be used, or nil.
func (s *Store) Err() error {
	if p := s.fatalErr.Load(); p != nil {
		return *p
	}
	return nil
}

// fatal makes the store refuse all further writes.
func (s *Store) fatal(err error) {
	s.fatalErr.CompareAndSwap(nil, &err)
	s.mu.Lock()
	s.tailSpace.Broadcast()
	s.mu.Unlock()
	s.fatalOnce.Do(func() {
		s.log.Error("the store cannot go on", "err", err)
		if s.opt.OnFatal != nil {
			go s.opt.OnFatal(err)
		}
	})
}

// maintenanceLoop flushes the tail, writes the watermark, and gives memory back after a load.
func (s *Store) maintenanceLoop() {
	tick := time.NewTicker(maintenanceInterval)
	defer tick.Stop()
	last := time.Now()
	var load loadTracker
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
			if err := s.openJournal(); err != nil {
				s.log.Info("no journal until the next start: the database takes raft's entries, and commits take longer", "err", err)
			}
			if load.tick(s.raftLog.totalBytesWritten()) {
				debug.FreeOSMemory()
			}
			if load.shouldPageOut() && s.dir != nil {
				badgerdb.PageOutTables(s.dir.database())
			}
			if time.Since(last) < flushInterval {
				continue
			}
		}
		last = time.Now()
		if err := s.flush(wholeTail); err != nil && s.Err() == nil {
			s.log.Warn("flushing the tail failed; it stays in memory and in raft's log", "err", err)
		}
	}
}

// Close flushes, writes the watermark and closes the database. Raft must have stopped.
func (s *Store) Close() error {
	s.Release()
	s.workers.Wait()
	var err error
	if s.Err() == nil {
		if err = s.flush(wholeTail); errors.Is(err, ErrNoSpace) {
			s.log.Warn("closing without a flush; the tail will be replayed from raft's log", "err", err)
			err = nil
		}
		_ = s.raftLog.raiseWatermark()
		s.closeJournal()
	}
	return errors.Join(err, s.shutdown())
}

// Release begins the end: everything waiting for space gives up, Append fails with ErrClosing, and the workers stop. Raft
// may still be running, and can now be stopped whatever it was waiting for. Close follows.
func (s *Store) Release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closing {
		s.closing = true
		close(s.stop)
		s.tailSpace.Broadcast()
	}
}

// Abandoned says that the database was left unclosed, and still writes: its directory must not be touched before this
// process has ended.
func (s *Store) Abandoned() bool { return s.abandoned.Load() }

func (s *Store) abandon(why error) {
	s.abandoned.Store(true)
	s.log.Warn("the database is not closed; the next start replays its log", "err", why)
}

// closeDatabase closes badger, which writes its memtable into a table, and retries until it succeeds. If there is no space
// for that, the database is left as after a kill: nothing is lost, but this process cannot open it again.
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
		closed <- s.db.Close()
	}()
	look := time.NewTicker(starvedAfter / 2)
	defer look.Stop()
	for open := true; open; {
		select {
		case err := <-closed:
			if err != nil {
				return fmt.Errorf("closing the database: %w", err)
			}
			open = false
		case <-look.C:
			if s.Starved() {
				s.abandon(ErrNoSpace)
				return nil
			}
		}
	}
	if s.dir == nil || s.dir.mark == nil {
		return nil
	}
	now, err := badgerdb.ReadManifestMark(s.dir.database())
	if err == nil {
		err = s.raftLog.recordManifest(now)
	}
	if err != nil {
		s.log.Warn("writing the watermark", "err", err)
	}
	return nil
}

// shutdown closes everything. The fields stay: others may still read them.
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

// syncDir makes renames and new files in dir durable.
func syncDir(dir string) error {
	d, err := os.Open(filepath.Clean(dir))
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
