// Package store persists a node's raft state and the group coordinator's records in one badger database, with a journal
// in front of it for new raft log entries. It knows keys, values and raft's storage interfaces, but nothing about
// groups or peers. Code that depends on badger's internals is in package badgerdb.
//
// The database has five key ranges, and a few metadata keys such as the applied [State]. docs/internals/formats.md
// specifies all keys and files.
//
//	stable         raft's term and vote                         Stable
//	raft log       entries checkpointed from the journal        RaftLog
//	compacted log  blocks of records, by partition and offset   Append, Read
//	latest         the newest record of each key                Latest
//	local          not replicated: node ID, ports, caches       Local
//
// # Writing the raft log
//
// [RaftLog.StoreLogs] returns once its entries are on disk, or, without Options.Fsync, in the page cache. A commit
// waits for one write to the journal and one sync. Entries move to the database when a journal file fills up, on Close,
// or at the next Open; most small entries have been deleted by then. Entries go directly into a badger transaction,
// which takes at least twice as long, if they do not extend the log or there is no journal: without Fsync, on a nearly
// full disk, and for the first second.
//
// # Applying entries
//
// Applied records first go to an in-memory tail. It is flushed to the compacted log every 5 seconds or 8 MiB, before a
// snapshot, and on Close. Each flush transaction writes whole entries together with the applied State, so a crash never
// leaves a partial entry: the rest is replayed from the raft log and gets the same offsets. A flush drops only
// records that a compaction pass would drop at once (climb.go), so a replica that catches up has the same history as one
// that has followed all along.
//
// Offsets count from 0 in each partition, in the order of Append, and are the same on every replica. Partition -1 is
// private and has no offsets. Compaction removes superseded records after 10 minutes or beyond 4 MiB (see [RecordTimeFunc] for
// longer history) and tombstones after a day, but never the last record of a partition. Records keep their offsets, and
// the gaps may differ between replicas.
//
// # Snapshots
//
// The flushed state is the snapshot, so taking one only flushes the tail. A received snapshot is verified completely
// before any data is replaced, and Open completes an interrupted restore.
//
// # Damage
//
// Open verifies the database and the journal, and compares them with the watermark, a small file that records the last
// acknowledged write. A crash, or a power loss with Fsync, loses nothing. If acknowledged data is missing, Open returns
// a [DamagedError] that names the file and the possible fixes. It does not start empty, because on a single voter that
// would be silent data loss. A node whose peers have the data can set Options.Quarantine to quarantine the damaged
// files and start as a new node. Only these checks prove damage. Any other failure to open leaves the files in place.
//
// A failed write leaves the state on disk unknown, so it is fatal, as is a StoreLogs call that fails after its first
// transaction. Options.OnFatal is called, and all later writes fail.
//
// # Full disks
//
// Appends fail with [ErrNoSpace] below Options.MinFree. Raft's own small entries are still accepted, so that a leader
// can be elected and serve reads, and writes to the stable store block instead of failing. If the disk fills up anyway,
// the store deletes the ballast, a file that reserves space for this case, and badger's background writes block until
// space is freed. A database that cannot be closed for lack of space is recovered at the next start.
//
// # Memory
//
// Badger uses at least three memtables of 10 MiB each, and about a dozen table builders of 5 MiB each. With an
// Options.Memory below 512 MiB there are fewer memtables and the tail is shorter.
//
// # Concurrency
//
// Open starts maintenanceLoop and compactLoop, and each journal rotation starts a checkpoint. BeginClose stops the loops,
// and Close waits for all of them before it closes badger. Only raft's main goroutine may append to RaftLog or write to
// Stable, and only its FSM goroutine may call Append, Configuration and Restore. All other methods are safe for
// concurrent use.
package store
