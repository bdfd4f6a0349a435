package badgerdb

import (
	"encoding/binary"
	"log/slog"
	"runtime"
	"strings"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
)

func compactorsRun() bool {
	stacks := make([]byte, 1<<20)
	return strings.Contains(string(stacks[:runtime.Stack(stacks, true)]), "runCompactor")
}

// Without compactors, writes would stall for good at the thirteenth memtable. Either trigger must prevent that alone.
func TestStoppedCompactorsStartBeforeWritesStall(t *testing.T) {
	for name, trigger := range map[string]func(*Compactors){
		"writer": (*Compactors).BeforeWrite,
		"loop":   func(c *Compactors) { c.Check(true) },
	} {
		t.Run(name, func(t *testing.T) {
			db, err := Open(Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			c := ControlCompactors(db)
			awaitStop := func() {
				t.Helper()
				wait.For(t, "idle compactors stop", func() bool { c.Check(true); return c.Stopped() && !compactorsRun() })
			}

			wait.For(t, "the compactors run", compactorsRun)
			awaitStop()
			value := make([]byte, 512<<10)
			for n := range uint64(15 * MemTableBytes / len(value)) {
				trigger(c)
				err := db.Update(func(txn *badger.Txn) error { return txn.Set(binary.BigEndian.AppendUint64(nil, n%8), value) })
				if err != nil {
					t.Fatal(err)
				}
			}
			awaitStop()

			c.Start()
			wait.For(t, "the compactors run again", compactorsRun)
			if err := db.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}
