package badgerdb

import (
	"reflect"
	"unsafe"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/ristretto/v2/z"
)

// Badger builds tables in memory, and pools the buffers of up to eight builders. A memtable flush needs a 14 MiB buffer
// and a compaction only 2 MiB, but any builder takes any buffer. Under load they all soon become large, a dozen at a
// time, and are never freed.

// emptyBuilderPool frees each buffer that is returned to the pool of db. Its goroutine exits when db is closed.
func emptyBuilderPool(db *badger.DB) {
	if returned := builderPool(db); returned != nil {
		go func() {
			for a := range returned {
				a.Release()
			}
		}()
	}
}

// builderPool returns the channel behind badger's private allocator pool, or nil if this version of badger has none.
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
