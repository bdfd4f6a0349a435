package badgerdb

import (
	"os"
	"path/filepath"

	badger "github.com/dgraph-io/badger/v4"
)

const (
	baseLevelBytes  = 1 << 30
	LevelZeroTables = 5 // are compacted
	// levelZeroStallTables is how many there may be until writers wait. With four or more besides those being compacted badger would
	// make one table of them, in a buffer of 256 MiB (fillTablesL0ToL0).
	levelZeroStallTables = LevelZeroTables + 3

	// legacyBaseLevelBytes is the former baseLevelBytes. A database that was larger has tables between level 0 and the last one,
	// and badger keeps writing there until they have that many bytes, with all deleted data, as the last level may still have
	// it.
	legacyBaseLevelBytes = 128 << 20
)

// baseLevelSize is how large a database's last level gets before another is added above it.
func baseLevelSize(o badger.Options) int64 {
	if o.InMemory {
		return baseLevelBytes
	}
	f, err := os.Open(filepath.Join(o.Dir, ManifestName))
	if err != nil { // it is new
		return baseLevelBytes
	}
	defer func() { _ = f.Close() }()
	manifest, _, err := badger.ReplayManifestFile(f, o.ExternalMagicVersion, o)
	if err != nil { // badger says so when it opens the database
		return baseLevelBytes
	}
	for _, t := range manifest.Tables {
		if t.Level > 0 && int(t.Level) < o.MaxLevels-1 {
			return legacyBaseLevelBytes
		}
	}
	return baseLevelBytes
}

// FewTables reports whether the database in dir has so few tables that its compactors would have nothing to do.
func FewTables(dir string) bool {
	tables, err := filepath.Glob(filepath.Join(dir, "*"+TableSuffix))
	return err == nil && len(tables) < LevelZeroTables
}
