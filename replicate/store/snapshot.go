package store

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sync"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/replicate/store/decode"
)

// A snapshot stream is a sequence of frames. Each is a big-endian uint32 length, the content, and the content's CRC32C.
// The first frame holds the magic and the encoded State, and the last is empty. Those in between hold the raw key-value
// pairs of the compacted log and of the index of each key's newest record: uvarint key length, key, uvarint value
// length, value.
const (
	snapshotMagic = "ossnap\x01"
	frameBytes    = 512 << 10 // with one more pair, a frame still fits one transaction
	maxFramePairs = 4096
	maxFrameBytes = 2 << 20

	restoreFreeBytes = 16 << 20 // needed before each restore transaction, which may create a table
)

// Snapshots implements raft.SnapshotStore. The flushed state is the snapshot, so there is at most one, and taking it
// writes only the applied index.
type Snapshots struct {
	s *Store

	mu       sync.Mutex
	incoming *incomingSnapshot
}

// incomingSnapshot is a received snapshot that has not been restored yet.
type incomingSnapshot struct {
	meta raft.SnapshotMeta
	mem  []byte // the stream, for an in-memory store; otherwise it is in the file incomingSnapshotName
}

var _ raft.SnapshotStore = (*Snapshots)(nil)

// Create starts a snapshot. If the sink is closed without a write, it is a local snapshot, and everything up to index
// must have been flushed. Otherwise it is a received snapshot, which raft restores next.
func (n *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration,
	cIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshot version %d is not supported", version)
	}
	meta := raft.SnapshotMeta{Version: version, ID: fmt.Sprintf("incoming-%d-%d", term, index),
		Index: index, Term: term, Configuration: c, ConfigurationIndex: cIndex}
	return &snapshotSink{snapshots: n, meta: meta}, nil
}

// List returns the metadata of the flushed state, or nothing if no configuration has been flushed.
func (n *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	n.s.mu.Lock()
	defer n.s.mu.Unlock()
	if n.s.flushed.ConfigurationIndex == 0 {
		return nil, nil
	}
	return []*raft.SnapshotMeta{metaOf(&n.s.flushed)}, nil
}

func metaOf(s *State) *raft.SnapshotMeta {
	return &raft.SnapshotMeta{
		Version:            raft.SnapshotVersionMax,
		ID:                 fmt.Sprintf("applied-%d-%d", s.Term, s.Index),
		Index:              s.Index,
		Term:               s.Term,
		Configuration:      raft.DecodeConfiguration(s.Configuration),
		ConfigurationIndex: s.ConfigurationIndex,
	}
}

// Open returns the received snapshot with the given ID, or else a stream of the compacted log. The metadata and the
// stream come from one read transaction, so the metadata may be newer than what List returned. If the stream were newer
// than its metadata, the receiver would replay entries and assign their offsets twice.
func (n *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	n.mu.Lock()
	in := n.incoming
	n.mu.Unlock()
	if in != nil && in.meta.ID == id {
		meta := in.meta
		if n.s.dir == nil {
			return &meta, io.NopCloser(bytes.NewReader(in.mem)), nil
		}
		f, err := os.Open(n.s.dir.path(incomingSnapshotName))
		return &meta, f, err
	}
	txn := n.s.db.NewTransaction(false)
	r, meta, err := openSnapshot(txn)
	if err != nil {
		txn.Discard()
		return nil, nil, fmt.Errorf("open snapshot: %w", err)
	}
	return meta, r, nil
}

func openSnapshot(txn *badger.Txn) (*snapshotReader, *raft.SnapshotMeta, error) {
	value, err := getFrom(txn, appliedKey)
	if err != nil {
		return nil, nil, err
	}
	body, ok := stripChecksum(appliedKey, value)
	if !ok {
		return nil, nil, errors.New("nothing has been flushed yet")
	}
	state, err := decodeState(body)
	if err != nil {
		return nil, nil, err
	}
	if state.ConfigurationIndex == 0 {
		return nil, nil, errors.New("no configuration has been flushed yet")
	}
	header := append([]byte(snapshotMagic), body...)
	size := int64(len(header)) + 16
	for p := (frameIterator{txn: txn}); ; {
		n, err := p.next(func(*badger.Item) error { return nil })
		if err != nil {
			return nil, nil, err
		}
		if n == 0 {
			break
		}
		size += int64(n) + 8
	}
	meta := metaOf(&state)
	meta.Size = size
	r := &snapshotReader{frames: frameIterator{txn: txn}}
	r.setFrame(header)
	return r, meta, nil
}

// frameIterator iterates over the compacted log and the latest range, one frame at a time.
type frameIterator struct {
	txn        *badger.Txn
	it         *badger.Iterator
	rangeIndex int
}

var snapshotRanges = []byte{rangeLog, rangeLatest}

// next calls each for every pair of the next frame. It returns the size of the frame's content, or 0 at the end.
func (p *frameIterator) next(each func(*badger.Item) error) (int, error) {
	size := 0
	for range maxFramePairs {
		for p.it == nil || !p.it.Valid() {
			p.close()
			if p.rangeIndex == len(snapshotRanges) {
				return size, nil
			}
			opt := badger.DefaultIteratorOptions
			opt.PrefetchValues = false
			opt.Prefix = []byte{snapshotRanges[p.rangeIndex], shard}
			p.it = p.txn.NewIterator(opt)
			p.it.Rewind()
			p.rangeIndex++
		}
		item := p.it.Item()
		k, v := int(item.KeySize()), int(item.ValueSize())
		pair := uvarintLen(k) + k + uvarintLen(v) + v
		if size > 0 && size+pair > frameBytes {
			return size, nil
		}
		if err := each(item); err != nil {
			return 0, err
		}
		size += pair
		p.it.Next()
	}
	return size, nil
}

func (p *frameIterator) close() {
	if p.it != nil {
		p.it.Close()
		p.it = nil
	}
}

func uvarintLen(n int) int {
	var b [binary.MaxVarintLen64]byte
	return binary.PutUvarint(b[:], uint64(n))
}

// snapshotReader encodes frames on demand.
type snapshotReader struct {
	frames  frameIterator
	content []byte
	unread  []byte // unread part of the current frame
	done    bool
}

func (r *snapshotReader) setFrame(content []byte) {
	r.unread = binary.BigEndian.AppendUint32(nil, uint32(len(content)))
	r.unread = append(r.unread, content...)
	r.unread = binary.BigEndian.AppendUint32(r.unread, crc32.Checksum(content, castagnoli))
}

func (r *snapshotReader) Read(b []byte) (int, error) {
	if len(r.unread) == 0 {
		if r.done {
			return 0, io.EOF
		}
		r.content = r.content[:0]
		n, err := r.frames.next(func(item *badger.Item) error {
			r.content = binary.AppendUvarint(r.content, uint64(item.KeySize()))
			r.content = append(r.content, item.Key()...)
			r.content = binary.AppendUvarint(r.content, uint64(item.ValueSize()))
			return item.Value(func(v []byte) error {
				r.content = append(r.content, v...)
				return nil
			})
		})
		if err != nil {
			return 0, err
		}
		r.done = n == 0
		r.setFrame(r.content)
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

func (r *snapshotReader) Close() error {
	r.frames.close()
	r.frames.txn.Discard()
	return nil
}

// snapshotSink implements raft.SnapshotSink.
type snapshotSink struct {
	snapshots    *Snapshots
	meta         raft.SnapshotMeta
	file         *os.File
	mem          []byte
	bytesWritten int64
	closed       bool
}

func (k *snapshotSink) ID() string {
	if k.bytesWritten == 0 {
		return fmt.Sprintf("applied-%d-%d", k.meta.Term, k.meta.Index)
	}
	return k.meta.ID
}

// Write spools a received snapshot to a temporary file, or to memory.
func (k *snapshotSink) Write(b []byte) (int, error) {
	files := k.snapshots.s.dir
	if files == nil {
		k.mem = append(k.mem, b...)
		k.bytesWritten += int64(len(b))
		return len(b), nil
	}
	if err := files.guard.check(int64(len(b))); err != nil {
		return 0, err
	}
	if k.file == nil {
		f, err := os.OpenFile(files.path(incomingSnapshotName+".new"), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return 0, err
		}
		k.file = f
	}
	n, err := k.file.Write(b)
	k.bytesWritten += int64(n)
	return n, err
}

// Close completes the snapshot. It is idempotent, because raft calls it twice.
func (k *snapshotSink) Close() error {
	if k.closed {
		return nil
	}
	k.closed = true
	if k.bytesWritten == 0 {
		return k.snapshots.s.advanceApplied(&k.meta)
	}
	if err := k.commit(); err != nil {
		return fmt.Errorf("received snapshot rejected, nothing was changed: %w", err)
	}
	k.meta.Size = k.bytesWritten
	k.snapshots.mu.Lock()
	k.snapshots.incoming = &incomingSnapshot{meta: k.meta, mem: k.mem}
	k.snapshots.mu.Unlock()
	return nil
}

// commit verifies the whole received snapshot, before any local data is deleted for it, and moves it to where Open
// looks for it.
func (k *snapshotSink) commit() error {
	if k.file == nil {
		return verifySnapshot(bytes.NewReader(k.mem))
	}
	files := k.snapshots.s.dir
	_, err := k.file.Seek(0, io.SeekStart)
	if err == nil {
		err = verifySnapshot(bufio.NewReaderSize(k.file, 64<<10))
	}
	if err == nil {
		err = k.file.Sync()
	}
	if err := errors.Join(err, k.file.Close()); err != nil {
		return errors.Join(err, os.Remove(k.file.Name()))
	}
	return errors.Join(os.Rename(k.file.Name(), files.path(incomingSnapshotName)), syncDir(files.root))
}

// verifySnapshot reads a stream to its end. It checks the header, the key range and checksum of each pair, and that
// nothing follows the final frame.
func verifySnapshot(r io.Reader) error {
	if _, err := readHeader(r); err != nil {
		return err
	}
	for {
		content, err := readFrame(r)
		if err != nil {
			return err
		}
		if len(content) == 0 {
			break
		}
		err = eachPair(content, func(key, value []byte) error {
			if _, ok := stripChecksum(key, value); !ok {
				return fmt.Errorf("the value of key %q fails its checksum", key)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if n, err := r.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		return errors.Join(errors.New("unexpected data after the last frame"), err)
	}
	return nil
}

// Cancel discards the snapshot.
func (k *snapshotSink) Cancel() error {
	if k.closed {
		return nil
	}
	k.closed = true
	k.mem = nil
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}

// advanceApplied raises the applied index to that of a local snapshot. The entries in between are barriers, which
// change no state.
func (s *Store) advanceApplied(meta *raft.SnapshotMeta) error {
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	state := s.flushed.clone()
	if state.Index >= meta.Index && state.ConfigurationIndex >= meta.ConfigurationIndex {
		return nil
	}
	if state.Index < meta.Index {
		state.Index, state.Term = meta.Index, meta.Term
	}
	if state.ConfigurationIndex < meta.ConfigurationIndex {
		state.ConfigurationIndex = meta.ConfigurationIndex
		state.Configuration = raft.EncodeConfiguration(meta.Configuration)
	}
	if err := s.checkSpace(); err != nil {
		return err
	}
	err := s.update(func(txn *badger.Txn) error { return txn.Set(appliedKey, appendChecksum(appliedKey, state.encode())) })
	if err != nil {
		return fmt.Errorf("write applied index: %w", err)
	}
	s.mu.Lock()
	s.flushed = state
	s.mu.Unlock()
	return nil
}

// Restore replaces the compacted log with the received snapshot, read from r, and deletes the raft log up to it. It
// blocks while disk space is low. An error after it has started to replace data is fatal. After such an error or a
// crash, the next Open completes the restore from the spooled file.
func (s *Store) Restore(r io.Reader) error {
	s.snapshots.mu.Lock()
	in := s.snapshots.incoming
	s.snapshots.mu.Unlock()
	if in == nil {
		return errors.New("restore snapshot: no snapshot was received")
	}
	if err := s.restore(r, &in.meta); err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	}
	s.snapshots.mu.Lock()
	s.snapshots.incoming = nil
	s.snapshots.mu.Unlock()
	s.testHook("reset")
	s.dropIncoming()
	return nil
}

func (s *Store) dropIncoming() {
	if s.dir == nil {
		return
	}
	for _, name := range []string{incomingSnapshotName, incomingSnapshotName + ".new"} {
		if err := os.Remove(s.dir.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("failed to remove the snapshot file", "err", err)
		}
	}
}

func (s *Store) restore(r io.Reader, meta *raft.SnapshotMeta) error {
	state, err := readHeader(r)
	if err != nil {
		return err
	}
	if s.dir != nil {
		if err := s.dir.guard.check(2 * meta.Size); err != nil { // once in badger's WAL, once in its tables
			return err
		}
	}
	// A manually restored snapshot gets a new index from raft, so the metadata overrides the header.
	state.Index, state.Term = meta.Index, meta.Term
	state.ConfigurationIndex = meta.ConfigurationIndex
	state.Configuration = raft.EncodeConfiguration(meta.Configuration)
	state.Installed = state.Index
	s.restoreMu.Lock()
	defer s.restoreMu.Unlock()
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	err = s.update(func(txn *badger.Txn) error {
		return txn.Set(restoringKey, appendChecksum(restoringKey, state.encode()))
	})
	if err != nil {
		return err
	}
	s.testHook("marked")
	err = s.replaceLog(r, state, func() error {
		if s.dir != nil && !s.dir.guard.waitFor(s.stop, restoreFreeBytes) {
			return ErrClosing
		}
		return nil
	})
	if err != nil {
		s.fatal(fmt.Errorf("a snapshot was only partly restored: %w; restart to complete the restore", err))
	}
	return err
}

// readHeader decodes the first frame of a snapshot stream.
func readHeader(r io.Reader) (State, error) {
	header, err := readFrame(r)
	if err != nil {
		return State{}, err
	}
	body, ok := bytes.CutPrefix(header, []byte(snapshotMagic))
	if !ok {
		return State{}, errors.New("unknown snapshot format")
	}
	return decodeState(body)
}

// replaceLog deletes the compacted log, loads the remaining frames from r, and sets the state. It calls
// waitForSpace before each step.
func (s *Store) replaceLog(r io.Reader, state State, waitForSpace func() error) error {
	for _, kind := range snapshotRanges {
		if err := waitForSpace(); err != nil {
			return err
		}
		if err := s.deleteKeyRange(kind); err != nil {
			return err
		}
	}
	for {
		content, err := readFrame(r)
		if err != nil {
			return err
		}
		if len(content) == 0 {
			break
		}
		if err := waitForSpace(); err != nil {
			return err
		}
		s.testHook("filling")
		if err := s.update(func(txn *badger.Txn) error { return eachPair(content, txn.Set) }); err != nil {
			return err
		}
	}
	s.testHook("filled")
	err := s.update(func(txn *badger.Txn) error {
		if err := txn.Delete(restoringKey); err != nil {
			return err
		}
		return txn.Set(appliedKey, appendChecksum(appliedKey, state.encode()))
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.tail, s.tailBytes = nil, 0
	s.flushed, s.current = state, state.clone()
	s.tailSpace.Broadcast()
	s.mu.Unlock()
	s.testHook("replaced")
	return s.raftLog.deleteThrough(state.Installed)
}

func (s *Store) deleteKeyRange(kind byte) error {
	for {
		n := 0
		err := s.update(func(txn *badger.Txn) error {
			opt := badger.DefaultIteratorOptions
			opt.PrefetchValues = false
			opt.Prefix = []byte{kind, shard}
			it := txn.NewIterator(opt)
			defer it.Close()
			for it.Rewind(); it.Valid() && n < deleteChunk; it.Next() {
				if err := txn.Delete(it.Item().KeyCopy(nil)); err != nil {
					return err
				}
				n++
			}
			return nil
		})
		if err != nil || n == 0 {
			return err
		}
	}
}

func eachPair(content []byte, yield func(key, value []byte) error) error {
	for r := (decode.Reader{Rest: content}); len(r.Rest) > 0; {
		key := r.Bytes(r.Uvarint())
		value := r.Bytes(r.Uvarint())
		if r.Bad || len(key) < 2 || bytes.IndexByte(snapshotRanges, key[0]) < 0 {
			return errors.New("malformed pair")
		}
		if err := yield(key, value); err != nil {
			return err
		}
	}
	return nil
}

func readFrame(r io.Reader) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return nil, fmt.Errorf("stream is truncated: %w", err)
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxFrameBytes {
		return nil, fmt.Errorf("frame of %d bytes, over the limit of %d", n, maxFrameBytes)
	}
	b := make([]byte, n+4)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("stream is truncated: %w", err)
	}
	if binary.BigEndian.Uint32(b[n:]) != crc32.Checksum(b[:n], castagnoli) {
		return nil, errors.New("checksum mismatch in a frame")
	}
	return b[:n], nil
}

// resumeRestore completes a restore that was interrupted, if there is one.
func (s *Store) resumeRestore() error {
	value, err := s.get(restoringKey)
	if err != nil {
		return err
	}
	if value == nil {
		s.dropIncoming()
		return nil
	}
	body, ok := stripChecksum(restoringKey, value)
	if !ok {
		return s.damaged("the restore marker fails its checksum")
	}
	state, err := decodeState(body)
	if err != nil {
		return s.damaged(err.Error())
	}
	f, err := os.Open(s.dir.path(incomingSnapshotName))
	if err != nil {
		return s.resumeError("a snapshot was only partly restored, and its file cannot be opened", err)
	}
	defer f.Close()
	if _, err := readFrame(f); err != nil {
		return s.resumeError("a snapshot was only partly restored", err)
	}
	if err := s.raftLog.load(); err != nil {
		return err
	}
	err = s.replaceLog(f, state, s.checkSpace)
	if errors.Is(err, ErrNoSpace) {
		return err
	}
	if err != nil {
		return s.resumeError("a snapshot was only partly restored", err)
	}
	s.dropIncoming()
	return nil
}

// resumeError returns a DamagedError only if the snapshot's file is missing or invalid, and not if the disk has failed.
func (s *Store) resumeError(reason string, err error) error {
	if isEnvironmentError(err) || s.Err() != nil {
		return fmt.Errorf("data directory %s: %s: %w; check the disk, and start again", s.opt.Dir, reason, err)
	}
	return &DamagedError{Dir: s.opt.Dir, Reason: reason, Err: err}
}
