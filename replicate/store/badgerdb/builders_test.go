package badgerdb

import (
	"testing"
	"testing/synctest"

	"github.com/dgraph-io/ristretto/v2/z"
)

// If this fails after an upgrade, find out where badger now pools its builders. They can make a sidecar exceed its
// memory limit.
func TestTableBuildersAreFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := Open(Config{Logger: discard})
		if err != nil {
			t.Fatal(err)
		}
		pool := builderPool(db)
		if pool == nil {
			t.Fatal("badger has no such pool any more")
		}
		for range 20 {
			pool <- z.NewAllocator(1, "test")
		}
		synctest.Wait()
		if kept := len(pool); kept != 0 {
			t.Errorf("%d builders are kept", kept)
		}
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
}
