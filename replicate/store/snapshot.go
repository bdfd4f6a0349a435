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
)

// A snapshot stream is frames: be32 length, content, be32 CRC32C of the content. The first content is the magic and
// the encoded State, the last is empty, those between are pairs of the compacted log and latest, as they are in the
// database: uvarint key length, key, uvarint value length, value.
const (
	snapshotMagic = "ossnap\x01"
	frameBytes    = 512 << 10 // where a frame is cut: with one more pair it still fits a transaction
	framePairs    = 4096
	maxFrameBytes = 2 << 20

	restoreFreeBytes = 16 << 20 // must be free for the next transaction of a restore: it may create a table
)

// Snapshots is raft's snapshot store. The flushed state is the snapshot: there is at most one, and taking it writes only the
// applied index.
type Snapshots struct {
	s *Store

	mu       sync.Mutex
	incoming *incomingSnapshot
}

// incomingSnapshot is a received snapshot that has not been restored yet.
type incomingSnapshot struct {
	meta raft.SnapshotMeta
	mem  []byte // in memory; or the file incomingName
}

var _ raft.SnapshotStore = (*Snapshots)(nil)

// Create begins a snapshot. Closed without a write it is our own: everything up to index must have been flushed. With writes
// it is a received one, to be restored next.
func (n *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	if version != raft.SnapshotVersionMax {
		return nil, fmt.Errorf("snapshot version %d is not supported", version)
	}
	meta := raft.SnapshotMeta{Version: version, ID: fmt.Sprintf("incoming-%d-%d", term, index), Index: index, Term: term, Configuration: c, ConfigurationIndex: cIndex}
	return &snapshotSink{n: n, meta: meta}, nil
}

// List returns the flushed state, if any.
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
		Version: raft.SnapshotVersionMax, ID: fmt.Sprintf("applied-%d-%d", s.Term, s.Index), Index: s.Index, Term: s.Term,
		Configuration: raft.DecodeConfiguration(s.Configuration), ConfigurationIndex: s.ConfigurationIndex,
	}
}

// Open streams the compacted log. Meta and data come from one read transaction, so the meta may be newer than List's: a
// stream newer than its meta would make a replay take the same offsets twice.
func (n *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	n.mu.Lock()
	in := n.incoming
	n.mu.Unlock()
	if in != nil && in.meta.ID == id {
		meta := in.meta
		if n.s.dir == nil {
			return &meta, io.NopCloser(bytes.NewReader(in.mem)), nil
		}
		f, err := os.Open(n.s.dir.path(incomingName))
		return &meta, f, err
	}
	txn := n.s.db.NewTransaction(false)
	r, meta, err := openSnapshot(txn)
	if err != nil {
		txn.Discard()
		return nil, nil, fmt.Errorf("opening snapshot: %w", err)
	}
	return meta, r, nil
}

func openSnapshot(txn *badger.Txn) (*snapshotReader, *raft.SnapshotMeta, error) {
	value, err := getFrom(txn, appliedKey)
	if err != nil {
		return nil, nil, err
	}
	body, ok := unseal(appliedKey, value)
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
	r.frame(header)
	return r, meta, nil
}

// frameIterator walks the compacted log and latest, a frame at a time.
type frameIterator struct {
	txn   *badger.Txn
	it    *badger.Iterator
	stage int
}

var snapshotRanges = []byte{rangeLog, rangeLatest}

// next calls each with the pairs of the next frame and gives the bytes of its content, 0 at the end.
func (p *frameIterator) next(each func(*badger.Item) error) (int, error) {
	size := 0
	for count := 0; count < framePairs; count++ {
		for p.it == nil || !p.it.Valid() {
			p.close()
			if p.stage == len(snapshotRanges) {
				return size, nil
			}
			opt := badger.DefaultIteratorOptions
			opt.PrefetchValues = false
			opt.Prefix = []byte{snapshotRanges[p.stage], shard}
			p.it = p.txn.NewIterator(opt)
			p.it.Rewind()
			p.stage++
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

// snapshotReader builds frames as they are read.
type snapshotReader struct {
	frames  frameIterator
	content []byte
	buf     []byte // the rest of the current frame
	done    bool
}

func (r *snapshotReader) frame(content []byte) {
	r.buf = binary.BigEndian.AppendUint32(nil, uint32(len(content)))
	r.buf = append(r.buf, content...)
	r.buf = binary.BigEndian.AppendUint32(r.buf, crc32.Checksum(content, castagnoli))
}

func (r *snapshotReader) Read(b []byte) (int, error) {
	if len(r.buf) == 0 {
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
		r.frame(r.content)
	}
	n := copy(b, r.buf)
	r.buf = r.buf[n:]
	return n, nil
}

func (r *snapshotReader) Close() error {
	r.frames.close()
	r.frames.txn.Discard()
	return nil
}

// snapshotSink is a snapshot being written.
type snapshotSink struct {
	n      *Snapshots
	meta   raft.SnapshotMeta
	file   *os.File
	mem    []byte
	wrote  int64
	closed bool
}

func (k *snapshotSink) ID() string {
	if k.wrote == 0 {
		return fmt.Sprintf("applied-%d-%d", k.meta.Term, k.meta.Index)
	}
	return k.meta.ID
}

// Write spools a received snapshot.
func (k *snapshotSink) Write(b []byte) (int, error) {
	files := k.n.s.dir
	if files == nil {
		k.mem = append(k.mem, b...)
		k.wrote += int64(len(b))
		return len(b), nil
	}
	if err := files.guard.check(int64(len(b))); err != nil {
		return 0, err
	}
	if k.file == nil {
		f, err := os.OpenFile(files.path(incomingName+".new"), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
		if err != nil {
			return 0, err
		}
		k.file = f
	}
	n, err := k.file.Write(b)
	k.wrote += int64(n)
	return n, err
}

// Close finishes the snapshot. Raft closes it twice.
func (k *snapshotSink) Close() error {
	if k.closed {
		return nil
	}
	k.closed = true
	if k.wrote == 0 {
		return k.n.s.advanceApplied(&k.meta)
	}
	if err := k.commit(); err != nil {
		return fmt.Errorf("a received snapshot is refused, nothing was changed: %w", err)
	}
	k.meta.Size = k.wrote
	k.n.mu.Lock()
	k.n.incoming = &incomingSnapshot{meta: k.meta, mem: k.mem}
	k.n.mu.Unlock()
	return nil
}

// commit checks a received snapshot completely, before anything is given up for it, and puts it where Open finds it.
func (k *snapshotSink) commit() error {
	if k.file == nil {
		return verifySnapshot(bytes.NewReader(k.mem))
	}
	files := k.n.s.dir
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
	return errors.Join(os.Rename(k.file.Name(), files.path(incomingName)), syncDir(files.root))
}

// verifySnapshot reads a stream to its end: header, pairs of the right ranges and with the right checksums, the empty
// frame, and nothing after it.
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
			if _, ok := unseal(key, value); !ok {
				return fmt.Errorf("the value of key %q fails its checksum", key)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if n, err := r.Read(make([]byte, 1)); n != 0 || !errors.Is(err, io.EOF) {
		return errors.Join(errors.New("something follows its end"), err)
	}
	return nil
}

// Cancel drops the snapshot.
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

// advanceApplied moves the applied index up to the snapshot's: in between are only barriers, which change nothing.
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
	err := s.update(func(txn *badger.Txn) error { return txn.Set(appliedKey, seal(appliedKey, state.encode())) })
	if err != nil {
		return fmt.Errorf("writing the applied index: %w", err)
	}
	s.mu.Lock()
	s.flushed = state
	s.mu.Unlock()
	return nil
}

// Restore replaces the compacted log with the received snapshot, which r reads; raft's log up to it is dropped. It waits
// while space is low. After a crash the next Open finishes it, from the file the stream was spooled to; also after an error,
// which ends the use of the store.
func (s *Store) Restore(r io.Reader) error {
	s.snapshots.mu.Lock()
	in := s.snapshots.incoming
	s.snapshots.mu.Unlock()
	if in == nil {
		return errors.New("restoring a snapshot: none was received")
	}
	if err := s.restore(r, &in.meta); err != nil {
		return fmt.Errorf("restoring a snapshot: %w", err)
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
	for _, name := range []string{incomingName, incomingName + ".new"} {
		if err := os.Remove(s.dir.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.log.Warn("removing a restored snapshot", "err", err)
		}
	}
}

func (s *Store) restore(r io.Reader, meta *raft.SnapshotMeta) error {
	state, err := readHeader(r)
	if err != nil {
		return err
	}
	if s.dir != nil {
		if err := s.dir.guard.check(2 * meta.Size); err != nil { // in badger's log and in its tables
			return err
		}
	}
	// A snapshot restored by hand has its own index.
	state.Index, state.Term = meta.Index, meta.Term
	state.ConfigurationIndex, state.Configuration = meta.ConfigurationIndex, raft.EncodeConfiguration(meta.Configuration)
	state.Installed = state.Index
	s.restoring.Lock()
	defer s.restoring.Unlock()
	s.flushMu.Lock()
	defer s.flushMu.Unlock()
	err = s.update(func(txn *badger.Txn) error { return txn.Set(restoringKey, seal(restoringKey, state.encode())) })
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
		s.fatal(fmt.Errorf("a snapshot was only partly restored, the next start finishes it: %w", err))
	}
	return err
}

// readHeader reads the first frame.
func readHeader(r io.Reader) (State, error) {
	header, err := readFrame(r)
	if err != nil {
		return State{}, err
	}
	body, ok := bytes.CutPrefix(header, []byte(snapshotMagic))
	if !ok {
		return State{}, errors.New("not a snapshot of a known version")
	}
	return decodeState(body)
}

// replaceLog empties the compacted log, loads the rest of a stream and sets state.
func (s *Store) replaceLog(r io.Reader, state State, room func() error) error {
	for _, kind := range snapshotRanges {
		if err := room(); err != nil {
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
		if err := room(); err != nil {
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
		return txn.Set(appliedKey, seal(appliedKey, state.encode()))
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
	for r := (Reader{Rest: content}); len(r.Rest) > 0; {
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
		return nil, fmt.Errorf("stream is cut short: %w", err)
	}
	n := binary.BigEndian.Uint32(head[:])
	if n > maxFrameBytes {
		return nil, fmt.Errorf("frame of %d bytes, over the limit of %d", n, maxFrameBytes)
	}
	b := make([]byte, n+4)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, fmt.Errorf("stream is cut short: %w", err)
	}
	if binary.BigEndian.Uint32(b[n:]) != crc32.Checksum(b[:n], castagnoli) {
		return nil, errors.New("checksum mismatch in a frame")
	}
	return b[:n], nil
}

// resumeRestore finishes a restore interrupted by a crash.
func (s *Store) resumeRestore() error {
	value, err := s.get(restoringKey)
	if err != nil {
		return err
	}
	if value == nil {
		s.dropIncoming()
		return nil
	}
	body, ok := unseal(restoringKey, value)
	if !ok {
		return s.damaged("the mark of an unfinished restore fails its checksum")
	}
	state, err := decodeState(body)
	if err != nil {
		return s.damaged(err.Error())
	}
	f, err := os.Open(s.dir.path(incomingName))
	if err != nil {
		return &DamagedError{Dir: s.opt.Dir, Reason: "a snapshot was only partly restored, and it is gone", Err: err}
	}
	defer f.Close()
	if _, err := readFrame(f); err != nil {
		return &DamagedError{Dir: s.opt.Dir, Reason: "a snapshot was only partly restored", Err: err}
	}
	if err := s.raftLog.load(); err != nil {
		return err
	}
	err = s.replaceLog(f, state, s.checkSpace)
	if errors.Is(err, ErrNoSpace) {
		return err
	}
	if err != nil {
		return &DamagedError{Dir: s.opt.Dir, Reason: "a snapshot was only partly restored", Err: err}
	}
	s.dropIncoming()
	return nil
}
