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

// File names and layouts of badger 4.9.6 (memtable.go, discard.go, key_registry.go, table/table.go).
const (
	WALSuffix       = ".mem" // write-ahead logs, numbered upwards from 00001.mem
	ValueLogSuffix  = ".vlog"
	TableSuffix     = ".sst"
	ManifestName    = badger.ManifestFilename
	keyRegistryName = badger.KeyRegistryFileName
	discardName     = "DISCARD"

	LogHeaderBytes     = 20 // header of a .mem or .vlog: key ID (0 without encryption) and IV
	discardBytes       = 1 << 20
	registrySanityText = "Hello Badger"
	registryIVBytes    = 16

	metaTxn        = 1 << 6 // the entry is part of a transaction
	metaFinTxn     = 1 << 7 // the entry ends a transaction
	maxWALKeyBytes = 1 << 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// DamagedFileError reports a database file that is unreadable or lacks committed data.
type DamagedFileError struct {
	File    string // name within the database directory
	Problem string // completes a sentence that starts with the file's name

	// OrphanTable, if set, is a table that the MANIFEST does not list and that holds the only copy of some
	// transactions. Deleting it leaves a consistent but older database.
	OrphanTable string
	// TailLost is set if the database is consistent but ends before the acknowledged version.
	TailLost bool
}

func (e *DamagedFileError) Error() string { return "file " + e.File + " " + e.Problem }

func damagedFile(name, format string, args ...any) error {
	return &DamagedFileError{File: name, Problem: fmt.Sprintf(format, args...)}
}

// Verify reads every file of the closed database in dir, and returns a *DamagedFileError if badger would fail to open
// it or would silently drop data. The database must contain all transactions up to version, and its MANIFEST must be at
// least as long as manifest says; zero values turn these checks off. A missing directory is not an error.
//
// Verify repairs only what loses no data: it deletes damaged files that badger recreates, and truncates a torn record
// at the end of the MANIFEST.
func Verify(dir string, version uint64, manifest ManifestMark, log *slog.Logger) error {
	d := verifier{dir: dir, log: log, ackedVersion: version, ackedManifest: manifest}
	return d.check()
}

// verifier holds the state of one Verify call.
type verifier struct {
	dir string
	log *slog.Logger

	ackedVersion  uint64
	ackedManifest ManifestMark

	manifest        manifest
	maxVersion      uint64 // highest version in any live table
	firstWALVersion uint64 // first version in the newest gapless run of logs, or 0
}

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
	err = errors.Join(err, d.removeIfInvalid(discardName, validDiscard),
		d.removeIfInvalid(keyRegistryName, validKeyRegistry))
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

// removeIfInvalid deletes a file that badger could not open. It is only for files that hold no data and that badger
// recreates.
func (d *verifier) removeIfInvalid(name string, valid func([]byte) bool) error {
	b, err := os.ReadFile(filepath.Join(d.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if valid(b) {
		return nil
	}

	d.log.Warn("recreating a damaged database file that holds no data", "file", filepath.Join(d.dir, name))
	return os.Remove(filepath.Join(d.dir, name))
}

// validValueLog reports whether b is a usable value log. No value is large enough to go there, so it normally has only
// a header. One that has an entry is left for badger to check.
func validValueLog(b []byte) bool {
	if len(b) == 0 || len(b) < LogHeaderBytes || !allZero(b[:8]) {
		return len(b) == 0
	}
	_, n := ReadWALEntry(b[LogHeaderBytes:])
	return n > 0 || allZero(b[LogHeaderBytes:])
}

// validDiscard reports whether b is a usable DISCARD file. It counts garbage in the value log, so it must be all zeros.
func validDiscard(b []byte) bool {
	if len(b) == 0 {
		return true
	}
	return len(b) == discardBytes && allZero(b)
}

// validKeyRegistry reports whether b is a key registry without keys. The database is never encrypted.
func validKeyRegistry(b []byte) bool {
	return len(b) == registryIVBytes+len(registrySanityText) && string(b[registryIVBytes:]) == registrySanityText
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

// checkTable verifies the checksums of a live table.
func (d *verifier) checkTable(id uint64) error {
	name := tableName(id)
	b, err := os.ReadFile(filepath.Join(d.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return damagedFile(name, "is missing")
	}
	if err != nil {
		return err
	}
	version, err := verifyTable(b)
	if err != nil {
		return damagedFile(name, "(%d bytes): %v", len(b), err)
	}
	d.maxVersion = max(d.maxVersion, version)
	return nil
}

// walPosition is the end of a transaction in the write-ahead logs.
type walPosition struct {
	version uint64
	file    string
	offset  int
}

// checkLogs checks that the write-ahead logs have no missing transactions and reach the acknowledged version. The
// newest log may end in a transaction that was torn by a crash.
func (d *verifier) checkLogs(names []string) error {
	numbers := map[string]int{}
	for _, name := range names {
		n, err := strconv.Atoi(strings.TrimSuffix(name, WALSuffix))
		if err != nil {
			return damagedFile(name, "is not a database file; move it out of the directory")
		}
		numbers[name] = n
	}
	slices.SortFunc(names, func(a, b string) int { return numbers[a] - numbers[b] })

	// newest is the newest transaction so far. It is nil until a log has content. The tables cannot supply it, because
	// a compaction may have dropped their newest transaction if that was a deletion.
	var newest *walPosition
	previousNumber := 0
	for _, name := range names {
		b, err := os.ReadFile(filepath.Join(d.dir, name))
		if err != nil {
			return err
		}
		if len(b) >= LogHeaderBytes && !allZero(b[:8]) {
			return damagedFile(name, "has a damaged header")
		}
		w := scanWAL(b)

		// Badger keeps an old log while a reader uses it, but deletes later ones. Their transactions are in tables.
		followsGap := previousNumber > 0 && numbers[name] > previousNumber+1
		if followsGap {
			d.firstWALVersion = 0
			if newest != nil && d.maxVersion > newest.version {
				newest = nil
			}
		}
		previousNumber = numbers[name]
		if w.firstVersion > 0 && (d.firstWALVersion == 0 || w.firstVersion < d.firstWALVersion) {
			d.firstWALVersion = w.firstVersion
		}

		// A log without a complete transaction is either unused, and then all zeros, or torn in its first one.
		if w.lastVersion == 0 {
			if !w.zeroTail && newest == nil {
				newest = &walPosition{version: d.maxVersion, file: name, offset: w.validBytes}
			}
			continue
		}
		if newest != nil && w.firstVersion > newest.version+1 {
			return damagedFile(newest.file, "is damaged at byte %d: transactions %d to %d are missing",
				newest.offset, newest.version+1, w.firstVersion-1)
		}
		newest = &walPosition{version: w.lastVersion, file: name, offset: w.validBytes}
	}

	if newest != nil && newest.version < d.ackedVersion {
		return &DamagedFileError{File: newest.file, TailLost: true, Problem: fmt.Sprintf(
			"ends at byte %d with transaction %d, but everything up to %d was acknowledged",
			newest.offset, newest.version, d.ackedVersion)}
	}
	return nil
}
