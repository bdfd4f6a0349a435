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
)

// walScan is what a write-ahead log holds.
type walScan struct {
	first, last uint64 // transactions by their version; 0: none is whole
	end         int    // where the last whole one ends
	clean       bool   // only zeroes follow
}

// scanWAL reads a write-ahead log as badger's iterate does.
func scanWAL(b []byte) walScan {
	w := walScan{end: min(LogHeaderBytes, len(b))}
	var open uint64 // the transaction in progress
	at := w.end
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
		if w.first == 0 {
			w.first = open
		}
		w.last, w.end, open = open, at, 0
	}
	w.clean = allZero(b[w.end:])
	return w
}

// WALEntry is one entry of a write-ahead log.
type WALEntry struct {
	meta       byte
	Key, Value []byte
}

// Version is the transaction's, at the key's end.
func (e *WALEntry) Version() uint64 {
	if len(e.Key) <= 8 {
		return 0
	}
	return math.MaxUint64 - binary.BigEndian.Uint64(e.Key[len(e.Key)-8:])
}

// EndsTxn reports whether the entry is the marker that completes a transaction.
func (e *WALEntry) EndsTxn() bool { return e.meta&metaFinTxn != 0 }

// ReadWALEntry reads the entry at the beginning of b: meta, user meta, length of key, of value, expiry; key, value, CRC32C of it
// all. n is 0 if none is complete.
func ReadWALEntry(b []byte) (e WALEntry, n int) {
	r := reader{Rest: b}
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

// RemoveEmptyLogs deletes badger's empty logs. Badger creates a log and then sets its size; a kill in between leaves one with which
// badger does not open, and which never held anything.
func RemoveEmptyLogs(dir string, log *slog.Logger) error {
	names, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("sweeping %s: %w", dir, err)
	}
	for _, e := range names {
		if suffix := filepath.Ext(e.Name()); suffix != WALSuffix && suffix != ValueLogSuffix || !e.Type().IsRegular() {
			continue
		}
		name := filepath.Join(dir, e.Name())
		info, err := e.Info()
		if err == nil && info.Size() == 0 {
			log.Info("deleting an empty log left by a kill", "file", name)
			err = os.Remove(name)
		}
		if err != nil {
			return fmt.Errorf("sweeping %s: %w", name, err)
		}
	}
	return nil
}
