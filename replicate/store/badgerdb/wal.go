package badgerdb

import (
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

// scanWAL reads a write-ahead log by the same rules as badger's logFile.iterate.
func scanWAL(b []byte) walScan {
	w := walScan{validBytes: min(LogHeaderBytes, len(b))}
	var open uint64 // the transaction in progress
	at := w.validBytes
scan:
	for {
		e, n := ReadWALEntry(b[at:])
		if n == 0 {
			break
		}
		at += n
		switch {
		case e.meta&metaTxn != 0:
			if open == 0 {
				open = e.Version()
			}
			if open != e.Version() {
				break scan
			}
			continue
		case e.meta&metaFinTxn != 0:
			version, err := strconv.ParseUint(string(e.Value), 10, 64)
			if err != nil || open != version {
				break scan
			}
		case open != 0:
			break scan
		default:
			open = e.Version()
		}

		// This entry completes the open transaction.
		if w.firstVersion == 0 {
			w.firstVersion = open
		}
		w.lastVersion = open
		w.validBytes = at
		open = 0
	}
	w.zeroTail = allZero(b[w.validBytes:])
	return w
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
