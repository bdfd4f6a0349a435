// Package badgerdb opens badger for package store, and contains all code that depends on badger's internals. The store
// uses the returned *badger.DB through its public API.
//
// Each section below describes one workaround and names the tests that fail if it stops working. Tests marked (store)
// are in that package. The workarounds were written for badger 4.9.6, ristretto 2.4.2 and golang.org/x/sys 0.50.0, and
// TestWorkaroundDependenciesArePinned fails if go.mod requires anything else. Review this page before upgrading them.
//
// # Verifying files before open
//
// Badger silently drops the rest of a write-ahead log (WAL) after one flipped bit, accepts a truncated MANIFEST and
// deletes the tables that it no longer lists, and calls log.Fatal on some damaged tables. It also modifies its files
// while opening them, so the loss cannot be assessed afterwards. [Verify] therefore parses every file first, which
// requires knowing their formats. [RemoveEmptyLogs] deletes the empty files that a crash can leave and that badger
// refuses to open.
//
// Tests (store): TestDamagedFilesNeverCauseSilentLoss, TestTornManifestOpensUnlessReplacedFilesAreGone,
// TestWhatAKillLeavesOpensWithAllAcknowledgedWrites, TestEmptyLogFilesAreNotDamage.
//
// # Preallocating files (go:linkname)
//
// Badger writes to sparse files through mmap, so a full disk kills the process with SIGBUS. Its flushes and compactions
// run in the background, where the store cannot check for space first, and no option or callback covers file creation.
// On Linux this package therefore wraps the private mmap function of x/sys/unix, and calls fallocate on each new file
// in a directory registered with [Preallocate]. While the disk is full, badger blocks.
//
// This patch is about availability, not durability. Without it, a disk that fills suddenly crashes the process, and
// the data is recovered as after any other crash.
//
// Tests: TestNewFilesArePreallocated and TestCompactionWaitsForDiskSpace (store), neither of which can skip.
//
// # Syncing old logs
//
// Durability comes from badger's public SyncWrites option. It also syncs the empty value log, which on some disks
// nearly doubles the cost of a transaction, but the store's journal keeps transactions off the commit path. Neither
// SyncWrites nor DB.Sync covers older WALs that were written without it, so [SyncWALs] finds those by name and calls
// fsync.
//
// Tests (store): TestCommitsAreSyncedAcrossWALRotations, TestSyncWALsSyncsEveryLog.
//
// # Freeing table builders (reflection)
//
// Badger pools the buffers of its table builders, up to 14 MiB each, and no option limits the pool. That is enough to
// exceed a small container's memory, so [Open] reaches the private pool through reflection and keeps it empty. If the
// field is missing, only memory use suffers.
//
// Test: TestTableBuildersAreFreed.
//
// # Stopping idle compactors (go:linkname)
//
// Badger's two compactors each wake up every 50 ms, which is half of what an idle forwarder costs, and no option changes
// that. [Compactors] calls the two private methods with which badger itself stops and starts them. If they are renamed,
// the program does not link.
//
// They stop once the tables have not changed for 10 s and no level has work, with at most four tables in level 0; writes
// stall at eight. The first write after a new table starts them again, as does the store's maintenance loop.
//
// The public API cannot do this. With NumCompactors at 0, Open and Close can wait forever for room in level 0. Reopening
// the database waits for every reader, and DB.Flatten need not return while writes continue.
//
// Tests: TestStoppedCompactorsStartBeforeWritesStall, TestIdleStoreStopsCompactorsUntilItHasANewTable (store). The crash
// and full-disk tests (store) stop them whenever that is allowed.
//
// # Staying below the open-file limit
//
// A compaction that cannot create a table loses its records. Tables are larger when the limit is low, and
// [Config.NearFileLimit] lets the store stop writing before a compaction could reach it.
//
// Tests: TestSmallTablesFromOlderVersionsFitFileLimit, TestStoreIsFullNearOpenFileLimit (store).
//
// # Level sizes
//
// The level 0 limits avoid a compaction that allocates 256 MiB. A database from an earlier version keeps its smaller
// base level size, or it would retain up to 1 GiB of deleted data.
//
// Test: TestLegacyDatabaseKeepsBaseLevelSize.
//
// # Recognizing a locked directory
//
// Badger has no error value for a directory that is in use, so [IsLocked] matches the message.
//
// Test: TestIsLockedRecognizesBadgersError.
package badgerdb
