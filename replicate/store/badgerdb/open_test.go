package badgerdb

import (
	"log/slog"
	"os"
	"regexp"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
)

var discard = slog.New(slog.DiscardHandler)

// openTest opens a database that is closed when the test ends.
func openTest(t *testing.T, c Config) *badger.DB {
	t.Helper()
	c.Logger = discard
	db, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return db
}

// The workarounds depend on private details of these modules. doc.go lists what to check before changing a version.
func TestWorkaroundDependenciesArePinned(t *testing.T) {
	mod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for path, version := range map[string]string{
		"github.com/dgraph-io/badger/v4":    "v4.9.6",
		"github.com/dgraph-io/ristretto/v2": "v2.4.2",
		"golang.org/x/sys":                  "v0.51.0",
	} {
		if !regexp.MustCompile(`(?m)^\s*` + regexp.QuoteMeta(path+" "+version) + `\s`).Match(mod) {
			t.Errorf("go.mod no longer requires %s %s: check the workarounds in doc.go, then update this test", path, version)
		}
	}
}

func TestIsLockedRecognizesBadgersError(t *testing.T) {
	c := Config{Dir: t.TempDir(), Logger: discard}
	openTest(t, c)
	if _, err := Open(c); err == nil || !IsLocked(err) {
		t.Fatalf("second Open returned %v", err)
	}
}
