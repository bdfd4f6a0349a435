package badgerdb

import badger "github.com/dgraph-io/badger/v4"

// Badger keeps the file of each table open, and loses what a compaction cannot write (4.9.6, levels.go, subcompact). So it must
// never want more files than the process may have.

const (
	tableBytes = 1 << 20 // a dozen are built at a time, and each takes five times that
	// fewFiles: a process that may have fewer for its database gets larger tables, and pays with memory.
	fewFiles      = 2048
	nonTableFiles = 18 // lock, journal, memtables, tables that were just written
)

// tableSize is that of new tables.
func (c Config) tableSize() int64 {
	switch {
	case c.MaxFiles == 0 || c.MaxFiles >= fewFiles:
		return tableBytes
	case c.LowMemory:
		return 2 * tableBytes
	}
	return 4 * tableBytes
}

// exceedsFileLimit says whether there are too few files for a compaction, which may write all tables anew before it removes the old ones. Those
// of a directory that had smaller tables become fewer then.
func (c Config) exceedsFileLimit(tables int, bytes int64) bool {
	const partialTables = 8 // each level may end with a smaller one
	rewritten := min(tables, 2*int(bytes/c.tableSize())+partialTables)
	return tables+rewritten+nonTableFiles > c.MaxFiles
}

// NearFileLimit returns the number of tables in db, and reports whether a compaction could exceed c.MaxFiles.
func (c Config) NearFileLimit(db *badger.DB) (tables int, near bool) {
	var bytes int64
	for _, level := range db.Levels() {
		tables, bytes = tables+level.NumTables, bytes+level.Size
	}
	return tables, c.MaxFiles > 0 && c.exceedsFileLimit(tables, bytes)
}
