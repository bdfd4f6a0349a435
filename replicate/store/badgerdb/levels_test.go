package badgerdb

import (
	"bytes"
	"fmt"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
)

// A database with tables in an intermediate level must keep the old base level size. Otherwise badger would retain up
// to 1 GiB of deleted data there.
func TestLegacyDatabaseKeepsBaseLevelSize(t *testing.T) {
	c := Config{Dir: t.TempDir(), Logger: discard}
	if err := openTest(t, c).Close(); err != nil {
		t.Fatal(err)
	}
	options := c.options()
	if options.BaseLevelSize != baseLevelBytes {
		t.Errorf("new database: BaseLevelSize = %d", options.BaseLevelSize)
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
		t.Errorf("legacy database: BaseLevelSize = %d", size)
	}
}
