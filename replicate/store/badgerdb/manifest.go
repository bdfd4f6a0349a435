package badgerdb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dgraph-io/badger/v4/pb"
)

// The bytes of badger's MANIFEST (manifest.go): a magic number and version, then records.
const (
	manifestMagicText  = "Bdgr\x00\x00\x00\x08"
	manifestMagicBytes = len(manifestMagicText)
	recordHeaderBytes  = 8 // of a record: length of its content, CRC32C of its content
)

// manifest is what badger's MANIFEST says. Each record is a change of the set of tables; it is appended and synced
// after the new tables are on disk, and before the tables or the write-ahead log that they replace are deleted.
type manifest struct {
	tables map[uint64]bool // all that it mentions; false: it has been replaced
	// rewrittenUpTo: badger once rewrote the MANIFEST from the tables that it had then. Earlier tables may have had numbers up to
	// this one.
	rewrittenUpTo uint64
	end           int // of its whole records
	size          int // of the file
}

// readManifest reads a MANIFEST up to an incomplete record that reaches its end: a crash may have torn that.
func readManifest(b []byte) (manifest, error) {
	m := manifest{tables: map[uint64]bool{}, end: manifestMagicBytes, size: len(b)}
	if !strings.HasPrefix(string(b), manifestMagicText) {
		return m, errors.New("cannot be read")
	}
	for {
		r := reader{Rest: b[m.end:]}
		length, sum := r.Bytes(4), r.Bytes(4)
		if r.Bad || int64(binary.BigEndian.Uint32(length)) > int64(len(r.Rest)) {
			return m, nil
		}
		content := r.Bytes(uint64(binary.BigEndian.Uint32(length)))
		if crc32.Checksum(content, castagnoli) != binary.BigEndian.Uint32(sum) {
			if len(r.Rest) == 0 {
				return m, nil
			}
			return m, fmt.Errorf("fails its checksum at byte %d", m.end)
		}
		if !m.apply(content) {
			return m, fmt.Errorf("cannot be read at byte %d", m.end)
		}
		m.end = len(b) - len(r.Rest)
	}
}

// apply applies one pb.ManifestChangeSet; false: it is none.
func (m *manifest) apply(content []byte) bool {
	set := reader{Rest: content}
	for len(set.Rest) > 0 {
		tag := set.Byte()
		change := reader{Rest: set.Bytes(set.Uvarint())}
		var fields [7]uint64 // by number; all are varints
		for len(change.Rest) > 0 {
			if key := change.Byte(); key&7 == 0 && key>>3 < 7 {
				fields[key>>3] = change.Uvarint()
			} else {
				return false
			}
		}
		if set.Bad || change.Bad || tag != 1<<3|2 {
			return false
		}
		id := fields[1]
		m.tables[id] = pb.ManifestChange_Operation(fields[2]) == pb.ManifestChange_CREATE
		if m.end == manifestMagicBytes {
			m.rewrittenUpTo = max(m.rewrittenUpTo, id)
		}
	}
	return true
}

// firstRecordHeader identifies a MANIFEST: badger sometimes rewrites it, with another first record.
func firstRecordHeader(manifest []byte) (head uint64) {
	if len(manifest) >= manifestMagicBytes+recordHeaderBytes {
		head = binary.BigEndian.Uint64(manifest[manifestMagicBytes:])
	}
	return head
}

// checkManifest reads which tables exist; holds says that there is data which it should know.
func (d *verifier) checkManifest(required bool) error {
	b, err := os.ReadFile(filepath.Join(d.dir, ManifestName))
	if errors.Is(err, fs.ErrNotExist) {
		if required {
			return corrupt(ManifestName, "is missing, which lists the other files")
		}
		return nil
	}
	if err != nil {
		return err
	}
	if d.manifest, err = readManifest(b); err != nil {
		return corrupt(ManifestName, "%v", err)
	}
	if acked := d.ackedManifest; acked.Size > int64(d.manifest.end) && acked.Head == firstRecordHeader(b) {
		return corrupt(ManifestName, "ends at byte %d, but once had %d", d.manifest.end, acked.Size)
	}
	return nil
}

// checkOrphanTables checks whether the end of the MANIFEST is missing, with tables that it named: badger would delete them. A
// crash also leaves tables that are not named yet: those made by a compaction of named ones that still exist; and the one
// made by a flush of a write-ahead log that still exists. Since tables are flushed in their order, the log of one that holds
// more than the named ones begins at or before its newest transaction.
func (d *verifier) checkOrphanTables(names []string) error {
	for _, name := range names {
		id, err := strconv.ParseUint(strings.TrimSuffix(name, TableSuffix), 10, 64)
		if err != nil {
			continue // not badger's
		}
		if _, known := d.manifest.tables[id]; known || id <= d.manifest.rewrittenUpTo {
			continue
		}
		b, err := os.ReadFile(filepath.Join(d.dir, name))
		if err != nil {
			return err
		}
		version, err := verifyTable(b)
		if err != nil || version <= d.maxVersion || d.firstLogged > 0 && d.firstLogged <= version {
			continue // half written, or it has no unique data
		}
		// A power cut can also do this, under --fsync never: the table is on disk, but nothing of the log is.
		return &CorruptError{File: ManifestName, OrphanTable: name, Problem: fmt.Sprintf(
			"does not name %s, which alone holds transactions up to %d: its end, from byte %d on, is missing or damaged, or the machine lost power under --fsync never",
			name, version, d.manifest.end)}
	}
	return nil
}

// truncateManifest cuts off a record that a crash interrupted. Badger does so itself where the record is too short, and refuses
// one that is partly zeroes.
func (d *verifier) truncateManifest() error {
	if d.manifest.end == d.manifest.size {
		return nil
	}
	name := filepath.Join(d.dir, ManifestName)
	d.log.Info("cutting off a half-written record", "file", name, "bytes", d.manifest.size-d.manifest.end)
	return os.Truncate(name, int64(d.manifest.end))
}

// ManifestMark is the length of a MANIFEST; head identifies it.
type ManifestMark struct {
	Size int64
	Head uint64
}

func ReadManifestMark(dir string) (ManifestMark, error) {
	f, err := os.Open(filepath.Join(dir, ManifestName))
	if err != nil {
		return ManifestMark{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return ManifestMark{}, err
	}
	var b [manifestMagicBytes + recordHeaderBytes]byte
	if _, err := f.ReadAt(b[:], 0); err != nil {
		return ManifestMark{}, err
	}
	return ManifestMark{Size: info.Size(), Head: firstRecordHeader(b[:])}, nil
}
