package badgerdb

import badger "github.com/dgraph-io/badger/v4"

// Badger keeps every table's file open, and a compaction that cannot create a table loses its records (subcompact in
// levels.go, 4.9.6). So the database must never reach the open-file limit.

const (
	tableBytes = 1 << 20 // a dozen are built at a time, each in five times as much memory
	// lowFileLimit is the value of Config.MaxFiles below which tables are made larger, at the cost of memory.
	lowFileLimit  = 2048
	nonTableFiles = 18 // lock, journal, write-ahead logs and newly written tables
)

// tableSize returns the target size of new tables.
func (c Config) tableSize() int64 {
	switch {
	case c.MaxFiles == 0 || c.MaxFiles >= lowFileLimit:
		return tableBytes
	case c.LowMemory:
		return 2 * tableBytes
	}
	return 4 * tableBytes
}

// exceedsFileLimit reports whether a compaction could exceed MaxFiles. It may rewrite every table before it deletes the
// old ones. If the existing tables are smaller than tableSize, it writes fewer than it reads.
func (c Config) exceedsFileLimit(tables int, bytes int64) bool {
	const partialTables = 8 // each level may end with a partial table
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
