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
	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

// A MANIFEST is a magic number and version, followed by records (manifest.go in badger).
const (
	manifestMagicText  = "Bdgr\x00\x00\x00\x08"
	manifestMagicBytes = len(manifestMagicText)
	recordHeaderBytes  = 8 // length and CRC32C of the content
)

// manifest is a parsed MANIFEST. Each record changes the set of tables. Badger appends and syncs it after the new
// tables are on disk, and before it deletes the tables or the write-ahead log that they replace.
type manifest struct {
	tables map[uint64]bool // true for live tables, false for deleted ones
	// rewrittenUpTo is the highest table ID in the first record. Badger occasionally rewrites the MANIFEST with only
	// the live tables, so tables up to this ID may have been deleted without being mentioned.
	rewrittenUpTo uint64
	validBytes    int // offset after the last complete record
	fileSize      int // file size
}

// readManifest parses a MANIFEST. An invalid last record is not an error, because a crash may have torn it.
func readManifest(b []byte) (manifest, error) {
	m := manifest{tables: map[uint64]bool{}, validBytes: manifestMagicBytes, fileSize: len(b)}
	if !strings.HasPrefix(string(b), manifestMagicText) {
		return m, errors.New("cannot be read")
	}
	for {
		r := decode.Reader{Rest: b[m.validBytes:]}
		length, sum := r.Bytes(4), r.Bytes(4)
		if r.Bad || int64(binary.BigEndian.Uint32(length)) > int64(len(r.Rest)) {
			return m, nil
		}
		content := r.Bytes(uint64(binary.BigEndian.Uint32(length)))
		if crc32.Checksum(content, castagnoli) != binary.BigEndian.Uint32(sum) {
			if len(r.Rest) == 0 {
				return m, nil
			}
			return m, fmt.Errorf("fails its checksum at byte %d", m.validBytes)
		}
		if !m.apply(content) {
			return m, fmt.Errorf("cannot be read at byte %d", m.validBytes)
		}
		m.validBytes = len(b) - len(r.Rest)
	}
}

// apply applies an encoded pb.ManifestChangeSet, and reports whether it was valid.
func (m *manifest) apply(content []byte) bool {
	set := decode.Reader{Rest: content}
	for len(set.Rest) > 0 {
		tag := set.Byte()
		change := decode.Reader{Rest: set.Bytes(set.Uvarint())}
		var fields [7]uint64 // by field number; all are varints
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
		if m.validBytes == manifestMagicBytes {
			m.rewrittenUpTo = max(m.rewrittenUpTo, id)
		}
	}
	return true
}

// firstRecordHeader returns the header of the first record. It changes when badger rewrites the MANIFEST, so it tells a
// rewritten file from a truncated one.
func firstRecordHeader(manifest []byte) (head uint64) {
	if len(manifest) >= manifestMagicBytes+recordHeaderBytes {
		head = binary.BigEndian.Uint64(manifest[manifestMagicBytes:])
	}
	return head
}

// checkManifest reads the MANIFEST and checks that it has not been truncated. A missing file is an error only if
// required is set.
func (d *verifier) checkManifest(required bool) error {
	b, err := os.ReadFile(filepath.Join(d.dir, ManifestName))
	if errors.Is(err, fs.ErrNotExist) {
		if required {
			return damagedFile(ManifestName, "is missing")
		}
		return nil
	}
	if err != nil {
		return err
	}
	if d.manifest, err = readManifest(b); err != nil {
		return damagedFile(ManifestName, "%v", err)
	}
	if acked := d.ackedManifest; acked.Size > int64(d.manifest.validBytes) && acked.Head == firstRecordHeader(b) {
		return damagedFile(ManifestName, "ends at byte %d, but previously had %d bytes",
			d.manifest.validBytes, acked.Size)
	}
	return nil
}

// checkOrphanTables detects a truncated MANIFEST by the tables that it no longer lists, which badger would delete.
//
// A crash also leaves unlisted tables, but their data still exists elsewhere: in the live tables that were being
// compacted, or in the write-ahead log that was being flushed. Logs are flushed in order, so if an unlisted table is
// newer than all live ones, the remaining logs must start at or before its newest transaction.
func (d *verifier) checkOrphanTables(names []string) error {
	for _, name := range names {
		id, err := strconv.ParseUint(strings.TrimSuffix(name, TableSuffix), 10, 64)
		if err != nil {
			continue // not one of badger's files
		}
		if _, known := d.manifest.tables[id]; known || id <= d.manifest.rewrittenUpTo {
			continue
		}

		b, err := os.ReadFile(filepath.Join(d.dir, name))
		if err != nil {
			return err
		}
		version, err := verifyTable(b)
		if err != nil {
			continue // a crash left it half written
		}
		isInLiveTables := version <= d.maxVersion
		isInLogs := d.firstWALVersion > 0 && d.firstWALVersion <= version
		if isInLiveTables || isInLogs {
			continue
		}

		// A power loss under --fsync never can also cause this, if the table reached the disk and the log did not.
		return &DamagedFileError{File: ManifestName, OrphanTable: name, Problem: fmt.Sprintf(
			"does not list %s, which has the only copy of transactions up to %d: "+
				"it is truncated or damaged from byte %d, or the machine lost power with --fsync never",
			name, version, d.manifest.validBytes)}
	}
	return nil
}

// truncateManifest removes a torn last record. Badger does that itself if the record is too short, but refuses to open
// if part of it is zeros.
func (d *verifier) truncateManifest() error {
	if d.manifest.validBytes == d.manifest.fileSize {
		return nil
	}
	name := filepath.Join(d.dir, ManifestName)
	d.log.Info("truncating a torn MANIFEST record", "file", name, "bytes", d.manifest.fileSize-d.manifest.validBytes)
	return os.Truncate(name, int64(d.manifest.validBytes))
}

// ManifestMark records the size of a MANIFEST, so that Verify can detect that it was truncated. Head identifies the
// file across rewrites.
type ManifestMark struct {
	Size int64
	Head uint64
}

// ReadManifestMark returns the current mark of the MANIFEST in dir.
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
