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

// watermark is a small file that records what the store has acknowledged, so that Open can detect lost writes. It may
// lag behind the data but is never ahead of it, and 0 means unknown.
//
// It contains the magic, then four big-endian uint64s: raft log index, badger version, MANIFEST size and MANIFEST head.
// Zeros follow, and the last four bytes are the CRC32C of the rest.
type watermark struct {
	file *os.File
	watermarkState
}

// watermarkState is the content of a watermark.
type watermarkState struct {
	index    uint64 // last acknowledged raft log index
	version  uint64 // last committed badger version
	manifest badgerdb.ManifestMark
}

// openWatermark opens or creates the file. Invalid content is read as zeros, which is safe because the watermark only
// adds checks.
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
		w.manifest = badgerdb.ManifestMark{
			Size: int64(binary.BigEndian.Uint64(b[24:])),
			Head: binary.BigEndian.Uint64(b[32:]),
		}
	}
	return w, nil
}

// write stores m. A higher watermark need not be synced. A lower one must be, before the data above it is deleted.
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

// watermarkUpdater updates the watermark on each maintenance tick. It records a MANIFEST size only after it has been
// stable for one tick.
type watermarkUpdater struct {
	manifest badgerdb.ManifestMark // at the previous tick
	failed   bool
}

func (k *watermarkUpdater) update(s *Store) {
	if s.dir == nil {
		return
	}
	err := s.raftLog.raiseWatermark()
	if mark, merr := badgerdb.ReadManifestMark(s.dir.databasePath()); merr != nil {
		err = errors.Join(err, merr)
	} else if mark != k.manifest {
		k.manifest = mark // badger may not have synced it yet
	} else {
		err = errors.Join(err, s.raftLog.recordManifest(mark)) // a no-op if already recorded
	}
	if err != nil && !k.failed {
		s.log.Warn("failed to write the watermark", "err", err,
			"hint", "check the disk; until this succeeds, a restart may not detect lost writes")
	}
	k.failed = err != nil
}
