package badgerdb

import (
	"os"
	"path/filepath"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
)

// A crash can leave an old log that a reader was using, followed by an empty one. The transactions in between must then
// be in tables.
func TestVerifyAcceptsOldWALFollowedByEmptyOne(t *testing.T) {
	c := Config{Dir: t.TempDir()}
	if err := openTest(t, c).Update(func(txn *badger.Txn) error { return txn.Set([]byte("k"), []byte("v")) }); err != nil {
		t.Fatal(err)
	}
	kept, err := os.ReadFile(filepath.Join(c.Dir, "00001.mem"))
	if err != nil {
		t.Fatal(err)
	}
	last, dir := scanWAL(kept).lastVersion, t.TempDir()
	for name, b := range map[string][]byte{"00001.mem": kept, "00003.mem": make([]byte, 100)} {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, inTables := range []uint64{last + 5, last} {
		d := verifier{dir: dir, ackedVersion: last + 5, maxVersion: inTables}
		if err := d.checkLogs([]string{"00001.mem", "00003.mem"}); (err == nil) != (inTables > last) {
			t.Errorf("tables up to %d, logs up to %d: %v", inTables, last, err)
		}
	}
}
