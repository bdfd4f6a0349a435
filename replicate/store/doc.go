// Package store keeps raft's durable state and the state of the group coordinator's records in one badger database, before which
// new entries of raft's log go into a journal. It is a ground room: it knows keys, values and raft's store interfaces, but not
// groups or peers.
//
// The database has five key ranges (docs/internals/formats.md gives their bytes):
//
//	stable        raft's term and vote                      Stable
//	raft log      entries from the journal, with a CRC32C   RaftLog
//	compacted log blocks of records by partition, offset    Append, Read
//	latest        the newest record of each key             Latest
//	local         never replicated: node id, ports, caches  Local
//
// # What is promised
//
// RaftLog.StoreLogs returns when its entries are on disk (Fsync false: in the page cache, which survives kill -9). One
// write into the journal and its sync is all that a commit waits for (journal.go): a transaction of badger takes twice the time.
// The journal's entries go to the database when a file of it is full, at the end, or at the next start; most small ones have been deleted by
// then. Where there is no journal (Fsync false, a small disk, the first second), and for entries that do not just follow, it is a synced
// transaction. Applied records stay in memory, in the tail, and the keeper flushes them to the compacted log every 5 s or 8 MiB, for a snapshot and on Close. A flush is a series of transactions of
// whole entries, and each moves `applied` (raft index and term, the next entry expected, each partition's next offset, the
// configuration) together with the records. So there is no half-flushed state: after a crash the rest is replayed from
// raft's log, and gets the same offsets. Of a large tail a transaction keeps only the newest record per key: the rest would
// be compacted away within seconds.
//
// `applied` is also the snapshot. Taking one flushes the tail and writes nothing else; Snapshots.Open streams the compacted
// log from the read transaction of its meta; Restore replaces everything with such a stream.
//
// Offsets are sequential from 0 in each partition, in the order of Append, and identical on every replica. Partition
// -1 is private and takes none. The compactor removes superseded records after historyAge or beyond historyBytes,
// dated ones later (thin.go), and tombstones after tombstoneAge, never the last record of a partition; offsets survive, and
// gaps may differ.
//
// # Damage and full disks
//
// After one flipped bit badger silently drops the rest of a write-ahead log; it takes a cut MANIFEST for a whole one, and
// ends the process over some broken tables. So Open reads all of its files first (check.go), and compares them with the
// watermark: a file of 64 bytes that names the last acknowledged write, written with each append. The watermark names a
// change of the MANIFEST only a second later; until then a lost end of it shows in a table without a replacement
// (manifest.go). After a kill or a power cut all data opens. If any is missing, Open returns a DamagedError, which names the
// file and the ways out: nothing is changed, because for a lone voter starting empty would be silent loss.
// Options.Quarantine, for a node whose peers have all data, moves the damaged parts aside within the directory and starts as
// a new node. A journal that ends before what the watermark names, lacks its older file, or has a gap between the two, is damage too. Damaged files without our data (value log, DISCARD, KEYREGISTRY) are created again.
//
// Badger writes through mmap, so a full disk is a SIGBUS. The guard asks the filesystem before appends, every 5 ms at most, and
// fails them below MinFree; stable writes, which must not fail for raft, wait instead. The few bytes that raft appends in order
// to lead are accepted below it, so that there is a leader to read from. Badger's own flushes and compactions do not ask, and a
// disk can fill by a GB a second; so each file that badger creates gets its blocks before anything is written to it, and while
// there are none, even without the ballast, an empty reserve file, badger waits (blocks.go). A database that cannot be closed
// for lack of space is left to the next start.
//
// A received snapshot is read to its end before anything is given up for it, and an interrupted restore is finished at the
// next Open. A failed database write ends the store: the state on disk is then unknown.
//
// A StoreLogs call that needed several transactions and failed after the first leaves an unwanted log. Options.OnFatal is
// called, and from then on every write fails.
//
// # Memory
//
// Badger's part is bounded by its options: memtables of 10 MiB, at least three, and a dozen tables being built of 5 MiB each
// (options.go explains them; builders.go does what has none). In a small container the store has fewer memtables and a
// shorter tail. Where the process may open few files, tables are larger (tables.go). At rest the mapped pages of
// tables are given back (calm.go, pages_linux.go).
//
// # Goroutines
//
// keep (flush, watermark, memory after a load) and compact, ended by Release and awaited by Close before badger closes; the one
// that drops badger's table builders, and badger's own. Only raft's main goroutine calls RaftLog and Stable; only its FSM
// goroutine calls Append, Configuration and Restore. Everything else may be called from anywhere.
package store
