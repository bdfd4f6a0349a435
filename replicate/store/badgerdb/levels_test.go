package badgerdb

import (
	"bytes"
	"fmt"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
)

// A database that once had more than fitted in the last level, when that was smaller, keeps that size above it: otherwise
// badger would keep all deleted data there, up to a GB.
func TestLegacyDatabaseKeepsBaseLevelSize(t *testing.T) {
	c := Config{Dir: t.TempDir(), Logger: discard}
	if err := openTest(t, c).Close(); err != nil {
		t.Fatal(err)
	}
	options := c.options()
	if options.BaseLevelSize != baseLevelBytes {
		t.Errorf("a new one has %d bytes", options.BaseLevelSize)
	}
	db, err := badger.Open(options.WithMemTableSize(128 << 10).WithValueThreshold(16 << 10).WithBaseTableSize(16 << 10).WithBaseLevelSize(64 << 10))
	if err != nil {
		t.Fatal(err)
	}
	for n := 0; db.Levels()[options.MaxLevels-2].NumTables == 0; n++ {
		key := fmt.Append(nil, "filler", n)
		if err := db.Update(func(txn *badger.Txn) error { return txn.Set(key, bytes.Repeat([]byte{byte(n)}, 4<<10)) }); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if size := openTest(t, c).Opts().BaseLevelSize; size != legacyBaseLevelBytes {
		t.Errorf("it has %d bytes", size)
	}
}
