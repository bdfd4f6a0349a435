package badgerdb

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

// walScan summarizes a write-ahead log.
type walScan struct {
	firstVersion, lastVersion uint64 // versions of the complete transactions; 0 if there are none
	validBytes                int    // offset after the last complete transaction
	zeroTail                  bool   // only zeros follow end
}

// scanWAL finds the transactions that badger would replay from a write-ahead log: those before the first incomplete one.
func scanWAL(b []byte) walScan {
	w := walScan{validBytes: min(LogHeaderBytes, len(b))}
	for {
		version, size := readTransaction(b[w.validBytes:])
		if size == 0 {
			break
		}
		w.firstVersion = cmp.Or(w.firstVersion, version)
		w.lastVersion = version
		w.validBytes += size
	}
	w.zeroTail = allZero(b[w.validBytes:])
	return w
}

// readTransaction returns the version and size of the transaction at the start of b, or zeros if it is incomplete.
//
// A transaction is a run of entries with metaTxn and one version, and then a marker whose value is that version. An
// entry with neither flag is complete by itself.
func readTransaction(b []byte) (version uint64, size int) {
	entry, n := ReadWALEntry(b)
	version = entry.Version()
	if n > 0 && !entry.isInTxn() && !entry.EndsTxn() {
		return version, n
	}

	for n > 0 && entry.isInTxn() && entry.Version() == version {
		size += n
		entry, n = ReadWALEntry(b[size:])
	}

	hasMarker := n > 0 && entry.EndsTxn() && !entry.isInTxn()
	if size == 0 || !hasMarker || string(entry.Value) != strconv.FormatUint(version, 10) {
		return 0, 0
	}
	return version, size + n
}

// WALEntry is one entry of a write-ahead log. It is exported for crash tests, which need to find transaction
// boundaries.
type WALEntry struct {
	meta       byte
	Key, Value []byte
}

// Version returns the version of the entry's transaction, which is encoded at the end of the key.
func (e *WALEntry) Version() uint64 {
	if len(e.Key) <= 8 {
		return 0
	}
	return math.MaxUint64 - binary.BigEndian.Uint64(e.Key[len(e.Key)-8:])
}

func (e *WALEntry) isInTxn() bool { return e.meta&metaTxn != 0 }

// EndsTxn reports whether the entry is the marker that completes a transaction.
func (e *WALEntry) EndsTxn() bool { return e.meta&metaFinTxn != 0 }

// ReadWALEntry decodes the entry at the start of b and returns its size, or 0 if there is no valid entry. The layout
// is: meta, user meta, key length, value length, expiry, key, value, and the CRC32C of all that.
func ReadWALEntry(b []byte) (e WALEntry, n int) {
	r := decode.Reader{Rest: b}
	e.meta = r.Byte()
	r.Byte()
	klen, vlen := r.Uvarint(), r.Uvarint()
	r.Uvarint()
	if r.Bad || klen == 0 || klen > maxWALKeyBytes {
		return e, 0
	}
	e.Key = r.Bytes(klen)
	e.Value = r.Bytes(vlen)
	size := len(b) - len(r.Rest)
	sum := r.Bytes(4)
	if r.Bad || binary.BigEndian.Uint32(sum) != crc32.Checksum(b[:size], castagnoli) {
		return e, 0
	}
	return e, size + 4
}

// RemoveEmptyLogs deletes zero-length write-ahead logs and value logs in dir. Badger creates a log and then sets its
// size. A crash in between leaves an empty file, which makes badger fail to open.
func RemoveEmptyLogs(dir string, log *slog.Logger) error {
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", dir, err)
	}

	for _, e := range names {
		suffix := filepath.Ext(e.Name())
		isLog := suffix == WALSuffix || suffix == ValueLogSuffix
		if !isLog || !e.Type().IsRegular() {
			continue
		}

		name := filepath.Join(dir, e.Name())
		info, err := e.Info()
		if err == nil && info.Size() == 0 {
			log.Info("deleting an empty log file left by a crash", "file", name)
			err = os.Remove(name)
		}
		if err != nil {
			return fmt.Errorf("remove empty log %s: %w", name, err)
		}
	}
	return nil
}
