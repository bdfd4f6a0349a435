package badgerdb

import (
	"reflect"
	"unsafe"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/ristretto/v2/z"
)

// Badger builds tables in memory and keeps the buffers of up to eight builders for the next ones. A memtable's takes 14 MiB, a
// compaction table needs two, and the next builder takes any of them: soon all are large, a dozen at a time, and never freed
// under load. There is no option for that, so what a builder returns is taken out of the pool here.

// drainBuilderPool empties the pool of a database until that closes it.
func drainBuilderPool(db *badger.DB) {
	if returned := builderPool(db); returned != nil {
		go func() {
			for a := range returned {
				a.Release()
			}
		}()
	}
}

// builderPool is the channel in which badger keeps them; nil if this version of badger has none. Then
// TestTableBuildersAreNotKept fails.
func builderPool(db *badger.DB) chan *z.Allocator {
	pool := reflect.ValueOf(db).Elem().FieldByName("allocPool")
	if !pool.IsValid() || pool.Type() != reflect.TypeFor[*z.AllocatorPool]() || pool.IsNil() {
		return nil
	}
	returned := pool.Elem().FieldByName("allocCh")
	if !returned.IsValid() || returned.Type() != reflect.TypeFor[chan *z.Allocator]() {
		return nil
	}
	return *(*chan *z.Allocator)(unsafe.Pointer(returned.UnsafeAddr()))
}
