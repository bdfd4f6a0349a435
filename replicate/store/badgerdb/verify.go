package badgerdb

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	badger "github.com/dgraph-io/badger/v4"
)

// Badger's files, as version 4.9.6 writes them (memtable.go, discard.go, key_registry.go, table/table.go).
const (
	WALSuffix       = ".mem" // badger's write-ahead logs: 00001.mem and so on, ascending
	ValueLogSuffix  = ".vlog"
	TableSuffix     = ".sst"
	ManifestName    = badger.ManifestFilename
	keyRegistryName = badger.KeyRegistryFileName
	discardName     = "DISCARD"

	LogHeaderBytes  = 20 // of a .mem or .vlog: key id, 0 without encryption; initialisation vector
	discardBytes    = 1 << 20
	registrySanity  = "Hello Badger"
	registryIVBytes = 16

	metaTxn        = 1 << 6 // the entry is part of a transaction
	metaFinTxn     = 1 << 7 // it ends one
	maxWALKeyBytes = 1 << 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// CorruptError reports a database file that is unreadable or lacks committed data.
type CorruptError struct {
	File    string // name within the database directory
	Problem string // completes a sentence that starts with the file's name

	// OrphanTable, if set, is a table that the MANIFEST does not list and that holds the only copy of some transactions.
	// Deleting it leaves a consistent but older database.
	OrphanTable string
	// TailLost is set if the database is consistent but ends before the acknowledged version.
	TailLost bool
}

func (e *CorruptError) Error() string { return "file " + e.File + " " + e.Problem }

func corrupt(name, format string, args ...any) error {
	return &CorruptError{File: name, Problem: fmt.Sprintf(format, args...)}
}

// Verify reads every file of the closed database in dir, and returns a *CorruptError if badger would fail to open it or
// would silently drop data. The database must contain all transactions up to version, and its MANIFEST must be at least
// as long as manifest says; zero values turn these checks off. A missing directory is not an error.
//
// Verify repairs only what loses no data: it deletes damaged files that badger recreates, and truncates a torn record
// at the end of the MANIFEST.
func Verify(dir string, version uint64, manifest ManifestMark, log *slog.Logger) error {
	d := verifier{dir: dir, log: log, ackedVersion: version, ackedManifest: manifest}
	return d.check()
}

// verifier is badger's directory before badger opens it. Badger ends a write-ahead log at the first byte that it does not
// understand, ignores and deletes tables that a cut MANIFEST does not name, exits the process over some broken tables
// (log.Fatal), and has changed its files before we could check what is missing. So all of it is read first, and nothing
// acknowledged can be lost silently.
type verifier struct {
	dir string
	log *slog.Logger

	ackedVersion  uint64
	ackedManifest ManifestMark

	manifest    manifest
	maxVersion  uint64 // of all tables, as far as they still have it
	firstLogged uint64 // the first transaction of the newest write-ahead logs without a gap; 0: none
}

// check returns a DamagedError without Dir, or a disk error; also nil if there is no database yet. It repairs files without
// our data.
func (d *verifier) check() error {
	names, err := os.ReadDir(d.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var logs, tables []string
	for _, e := range names {
		switch filepath.Ext(e.Name()) {
		case WALSuffix:
			logs = append(logs, e.Name())
		case TableSuffix:
			tables = append(tables, e.Name())
		case ValueLogSuffix:
			err = errors.Join(err, d.removeIfInvalid(e.Name(), validValueLog))
		}
	}
	err = errors.Join(err, d.removeIfInvalid(discardName, validDiscard), d.removeIfInvalid(keyRegistryName, validKeyRegistry))
	if err != nil {
		return err
	}
	if err := d.checkManifest(len(logs)+len(tables) > 0); err != nil {
		return err
	}
	for id, live := range d.manifest.tables {
		if !live {
			continue
		}
		if err := d.checkTable(id); err != nil {
			return err
		}
	}
	if err := d.checkLogs(logs); err != nil {
		return err
	}
	if err := d.checkOrphanTables(tables); err != nil {
		return err
	}
	return d.truncateManifest()
}

// removeIfInvalid removes a file that badger cannot use as it is. Only for files without our data: badger creates new ones.
func (d *verifier) removeIfInvalid(name string, valid func([]byte) bool) error {
	b, err := os.ReadFile(filepath.Join(d.dir, name))
	if errors.Is(err, fs.ErrNotExist) || err == nil && valid(b) {
		return nil
	}
	if err != nil {
		return err
	}
	d.log.Warn("a database file is damaged; it holds no data and is created again", "file", filepath.Join(d.dir, name))
	return os.Remove(filepath.Join(d.dir, name))
}

// validValueLog: no value is large enough for the value log, so it has only a header; one with an entry is left for badger
// to judge.
func validValueLog(b []byte) bool {
	if len(b) == 0 || len(b) < LogHeaderBytes || !allZero(b[:8]) {
		return len(b) == 0
	}
	_, n := ReadWALEntry(b[LogHeaderBytes:])
	return n > 0 || allZero(b[LogHeaderBytes:])
}

// validDiscard: it counts removable bytes of the value log: none.
func validDiscard(b []byte) bool {
	return len(b) == 0 || len(b) == discardBytes && allZero(b)
}

// validKeyRegistry: nothing is encrypted, so there are no keys in it.
func validKeyRegistry(b []byte) bool {
	return len(b) == registryIVBytes+len(registrySanity) && string(b[registryIVBytes:]) == registrySanity
}

func allZero(b []byte) bool {
	for len(b) >= 8 {
		if binary.NativeEndian.Uint64(b) != 0 {
			return false
		}
		b = b[8:]
	}
	return len(bytes.Trim(b, "\x00")) == 0
}

// checkTable verifies every byte of a table that badger will use.
func (d *verifier) checkTable(id uint64) error {
	name := tableName(id)
	b, err := os.ReadFile(filepath.Join(d.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return corrupt(name, "is gone")
	}
	if err != nil {
		return err
	}
	version, err := verifyTable(b)
	if err != nil {
		return corrupt(name, "(%d bytes): %v", len(b), err)
	}
	d.maxVersion = max(d.maxVersion, version)
	return nil
}

// checkLogs checks the write-ahead logs in sequence. A kill leaves a truncated transaction at the end of the newest; but
// none is missing in between, and what the watermark names as acknowledged is there.
func (d *verifier) checkLogs(names []string) error {
	numbers := map[string]int{}
	for _, name := range names {
		n, err := strconv.Atoi(strings.TrimSuffix(name, WALSuffix))
		if err != nil {
			return corrupt(name, "is not a database file: move it away")
		}
		numbers[name] = n
	}
	slices.SortFunc(names, func(a, b string) int { return numbers[a] - numbers[b] })
	// The newest transaction so far, and where it ends. It is unknown until a log has some content: of the tables with the
	// earlier ones, a compaction may have dropped the newest, if that was a deletion.
	known, last, end, at := false, uint64(0), 0, ""
	number := 0
	for _, name := range names {
		b, err := os.ReadFile(filepath.Join(d.dir, name))
		if err != nil {
			return err
		}
		if len(b) >= LogHeaderBytes && !allZero(b[:8]) {
			return corrupt(name, "has a damaged header")
		}
		w := scanWAL(b)
		if number > 0 && numbers[name] > number+1 {
			// Badger keeps a log longer for a reader, while it deletes the next ones: their transactions are in tables.
			known, d.firstLogged = known && d.maxVersion <= last, 0
		}
		number = numbers[name]
		if w.first > 0 && (d.firstLogged == 0 || w.first < d.firstLogged) {
			d.firstLogged = w.first
		}
		switch {
		case w.last == 0 && w.clean:
			continue // not used yet
		case w.last == 0 && !known:
			known, last, end, at = true, d.maxVersion, w.end, name
			continue
		case w.last == 0:
			continue
		case known && w.first > last+1:
			return corrupt(at, "is damaged at byte %d: transactions %d to %d are missing", end, last+1, w.first-1)
		}
		known, last, end, at = true, w.last, w.end, name
	}
	if known && last < d.ackedVersion {
		return &CorruptError{File: at, TailLost: true, Problem: fmt.Sprintf("ends at byte %d with transaction %d, but everything up to %d was acknowledged",
			end, last, d.ackedVersion)}
	}
	return nil
}
