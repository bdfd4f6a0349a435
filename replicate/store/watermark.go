package store

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"os"

	"github.com/offset-sidecar/offset-sidecar/replicate/store/badgerdb"
)

const (
	watermarkBytes = 64
	watermarkMagic = "oswmark1"
)

// watermark is a file that names what was acknowledged at some moment: magic, be64 index of raft's log, be64 version of the
// database, be64 length and be64 head of badger's MANIFEST, zeroes, and in the last four bytes the CRC32C of the rest. It
// may be low, never high; 0 means unknown.
type watermark struct {
	file *os.File
	watermarkState
}

// watermarkState is a watermark's content.
type watermarkState struct {
	index    uint64 // of raft's log
	version  uint64 // of badger's newest transaction
	manifest badgerdb.ManifestMark
}

// openWatermark reads the file, or creates it. An unreadable one counts as 0: it only ever adds a check.
func openWatermark(path string) (*watermark, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	w := &watermark{file: f}
	var b [watermarkBytes]byte
	if n, _ := f.ReadAt(b[:], 0); n == len(b) && string(b[:8]) == watermarkMagic &&
		binary.BigEndian.Uint32(b[60:]) == crc32.Checksum(b[:60], castagnoli) {
		w.index, w.version = binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:])
		w.manifest = badgerdb.ManifestMark{Size: int64(binary.BigEndian.Uint64(b[24:])), Head: binary.BigEndian.Uint64(b[32:])}
	}
	return w, nil
}

// write replaces the marks. Raising them need not be synced; lowering must be, before the named data is deleted.
func (w *watermark) write(m watermarkState, sync bool) error {
	if m == w.watermarkState {
		return nil
	}
	var b [watermarkBytes]byte
	copy(b[:], watermarkMagic)
	binary.BigEndian.PutUint64(b[8:], m.index)
	binary.BigEndian.PutUint64(b[16:], m.version)
	binary.BigEndian.PutUint64(b[24:], uint64(m.manifest.Size))
	binary.BigEndian.PutUint64(b[32:], m.manifest.Head)
	binary.BigEndian.PutUint32(b[60:], crc32.Checksum(b[:60], castagnoli))
	if _, err := w.file.WriteAt(b[:], 0); err != nil {
		return err
	}
	if sync {
		if err := w.file.Sync(); err != nil {
			return err
		}
	}
	w.watermarkState = m
	return nil
}

func (w *watermark) close() error {
	return w.file.Close()
}

// watermarkUpdater keeps the watermark, once a second.
type watermarkUpdater struct {
	manifest badgerdb.ManifestMark // a tick ago
	failed   bool
}

func (k *watermarkUpdater) update(s *Store) {
	if s.dir == nil {
		return
	}
	err := s.raftLog.raiseWatermark()
	if now, merr := badgerdb.ReadManifestMark(s.dir.database()); merr != nil {
		err = errors.Join(err, merr)
	} else if now != k.manifest {
		k.manifest = now // a write may be in progress
	} else {
		err = errors.Join(err, s.raftLog.recordManifest(now)) // nothing, if it is unchanged
	}
	if err != nil && !k.failed {
		s.log.Warn("writing the watermark failed: until it works, a lost database end may go unnoticed", "err", err)
	}
	k.failed = err != nil
}
