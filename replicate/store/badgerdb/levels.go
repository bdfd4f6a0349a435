package badgerdb

import (
	"os"
	"path/filepath"

	badger "github.com/dgraph-io/badger/v4"
)

const (
	baseLevelBytes  = 1 << 30
	LevelZeroTables = 5 // number of level 0 tables that triggers a compaction
	// levelZeroStallTables is the number of level 0 tables at which writes stall. With four or more beyond those being
	// compacted, badger would merge them in a 256 MiB buffer (fillTablesL0ToL0).
	levelZeroStallTables = LevelZeroTables + 3

	// legacyBaseLevelBytes is the base level size of earlier versions. A database that outgrew it has tables in an
	// intermediate level. Badger keeps filling that level up to the base size, and cannot drop deleted data there,
	// because the last level may still have it. So such a database keeps the smaller size.
	legacyBaseLevelBytes = 128 << 20
)

// baseLevelSize returns the size that the last level may reach before badger adds a level above it.
func baseLevelSize(o badger.Options) int64 {
	if o.InMemory {
		return baseLevelBytes
	}
	f, err := os.Open(filepath.Join(o.Dir, ManifestName))
	if err != nil { // a new database
		return baseLevelBytes
	}
	defer func() { _ = f.Close() }()
	manifest, _, err := badger.ReplayManifestFile(f, o.ExternalMagicVersion, o)
	if err != nil { // badger.Open will report it
		return baseLevelBytes
	}
	for _, t := range manifest.Tables {
		if t.Level > 0 && int(t.Level) < o.MaxLevels-1 {
			return legacyBaseLevelBytes
		}
	}
	return baseLevelBytes
}
