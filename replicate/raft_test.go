package replicate

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/offset-sidecar/offset-sidecar/internal/wait"
	"github.com/offset-sidecar/offset-sidecar/replicate/store"
)

// The node runs in a synctest bubble, which fails the test if any goroutine outlives Close.
func TestNodeLeaksNoGoroutines(t *testing.T) {
	for _, dir := range []string{"", t.TempDir()} {
		synctest.Test(t, func(t *testing.T) {
			h := openHarness(t, testConfig(dir))
			h.active()
			for i := range 20 {
				h.commit(record(int32(i%3), "k", fmt.Sprint(i)))
			}
			h.n.Resign(h.term)
			h.active()
			h.commit(record(0, "k", "end"))
			time.Sleep(time.Minute) // flushes, watermarks, trims
			h.close()
		})
	}
}

func TestIdleLeaderStaysLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHarness(t, testConfig(""))
		h.active()
		synctest.Sleep(time.Hour)
		select {
		case e := <-h.n.Events():
			t.Fatalf("%+v", e)
		default:
		}
		h.commit(record(0, "k", "v"))
		h.close()
	})
}

func TestUnknownEntryVersionStopsNode(t *testing.T) {
	dir := t.TempDir()
	h := openHarness(t, testConfig(dir))
	h.active()
	h.commit(record(0, "a", "1"))
	h.n.runningReplica.Load().raft.Apply([]byte{entryCompressed + 1, 1, 2, 3}, 0)
	for range 2 { // it is not skipped at the next start either
		for range h.n.Events() {
		}
		if err := h.n.Err(); err == nil || !strings.Contains(err.Error(), "run the version that wrote it") {
			t.Fatal(err)
		}
		h.close()
		h = openHarness(t, testConfig(dir))
	}
}

// bareReplica is a raft member built from this package's fsm and store, without a Node.
type bareReplica struct {
	*testing.T
	store  *store.Store
	raft   *raft.Raft
	inner  *raft.InmemTransport
	resets int
}

func openReplica(t *testing.T, dir string, bootstrap bool) *bareReplica {
	t.Helper()
	return openReplicaWith(t, store.Options{Dir: dir, Fsync: true}, bootstrap)
}

func openReplicaWith(t *testing.T, o store.Options, bootstrap bool) *bareReplica {
	t.Helper()
	s, err := store.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	r := &bareReplica{T: t, store: s}
	id := raft.ServerID(s.ID())
	_, r.inner = raft.NewInmemTransport(raft.ServerAddress(id))
	if bootstrap {
		if err := s.Bootstrap(raft.Configuration{Servers: []raft.Server{{ID: id, Address: raft.ServerAddress(id)}}}, 1, nil); err != nil {
			t.Fatal(err)
		}
	}
	f := &fsm{store: s, fatal: func(err error) { t.Error(err) }, sendEvent: func(e Event) bool {
		if e.Kind == Reset {
			r.resets++
		}
		return true
	}}
	f.loadPosition()
	rc := raftConfig(Config{RaftTimeout: 500 * time.Millisecond, Logger: slog.New(slog.DiscardHandler)}, id)
	rc.TrailingLogs = 3
	r.raft, err = raft.NewRaft(rc, f, s.RaftLog(), s.Stable(), s.Snapshots(), newTransport(r.inner))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *bareReplica) close() {
	r.Helper()
	if err := errors.Join(r.raft.Shutdown().Error(), r.store.Close()); err != nil {
		r.Error(err)
	}
}

func (r *bareReplica) latest() map[string]string {
	m := map[string]string{}
	if err := r.store.Latest(func(rec Record) error {
		m[fmt.Sprintf("%d/%s", rec.Partition, rec.Key)] = string(rec.Value)
		return nil
	}); err != nil {
		r.Fatal(err)
	}
	return m
}

// A node that joins after the leader has compacted its log gets a snapshot and then the log, and can restart from them.
func TestNewNodeReceivesSnapshot(t *testing.T) {
	a := openReplica(t, t.TempDir(), true)
	defer a.close()
	wait.For(t, "leadership", func() bool { return a.raft.State() == raft.Leader })
	sequence := uint64(0)
	commit := func(key string) {
		t.Helper()
		sequence++
		e := Entry{
			Term:     a.raft.CurrentTerm(),
			Sequence: sequence,
			Records:  []Record{record(int32(sequence%5), key, fmt.Sprint(sequence)), record(-1, key, "private")},
		}
		if err := a.raft.Apply(e.encode(), 0).Error(); err != nil {
			t.Fatal(err)
		}
	}
	for i := range 300 {
		commit(fmt.Sprint("key", i%70))
	}
	if err := a.raft.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	if first, _ := a.store.RaftLog().FirstIndex(); first < 250 {
		t.Fatalf("the leader's log still starts at %d", first)
	}
	dir := t.TempDir()
	b := openReplica(t, dir, false)
	a.inner.Connect(b.inner.LocalAddr(), b.inner)
	b.inner.Connect(a.inner.LocalAddr(), a.inner)
	if err := a.raft.AddNonvoter(raft.ServerID(b.store.ID()), b.inner.LocalAddr(), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	same := func() bool {
		x, y := a.store.State(), b.store.State()
		return x.Index == y.Index && x.NextSequence == y.NextSequence && maps.Equal(x.Next, y.Next) && maps.Equal(a.latest(), b.latest())
	}
	wait.For(t, "the snapshot", same)
	for range 20 {
		commit("later")
	}
	wait.For(t, "the log", same)
	installed := b.store.State().Installed
	if b.resets != 1 || installed == 0 {
		t.Fatalf("%d resets; installed %d", b.resets, installed)
	}
	a.inner.Disconnect(b.inner.LocalAddr())
	b.close()

	commit("while it was away")
	b = openReplica(t, dir, false)
	defer b.close()
	a.inner.Connect(b.inner.LocalAddr(), b.inner)
	b.inner.Connect(a.inner.LocalAddr(), a.inner)
	wait.For(t, "what it missed", same)
	if b.resets != 0 {
		t.Fatal("the restarted node needed another snapshot")
	}
}

// Raft truncates entries that conflict with a new leader's and then stores the leader's. If that write fails for lack
// of space, raft forgets the truncation: it believes that its log is longer than it is, and could never append again.
func TestFollowerRecoversFromFullDiskDuringTruncation(t *testing.T) {
	var free atomic.Int64
	free.Store(300 << 20)
	f := openReplicaWith(t, store.Options{Dir: t.TempDir(), Fsync: true, MinFree: 64 << 20,
		Space: func(string) (int64, int64, error) { return free.Load(), 10 << 30, nil }}, false)
	defer f.close()
	_, leader := raft.NewInmemTransport("leader")
	leader.Connect(f.inner.LocalAddr(), f.inner)
	appends := func(term, previous, previousTerm uint64, indexes ...uint64) bool {
		t.Helper()
		args := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{
				ProtocolVersion: raftProtocol, ID: []byte("leader"), Addr: []byte("leader"),
			}, Term: term, PrevLogEntry: previous, PrevLogTerm: previousTerm,
		}
		for _, i := range indexes {
			args.Entries = append(args.Entries, &raft.Log{Index: i, Term: term, Type: raft.LogCommand, Data: []byte("data")})
		}
		var resp raft.AppendEntriesResponse
		if err := leader.AppendEntries(raft.ServerID(f.store.ID()), f.inner.LocalAddr(), args, &resp); err != nil {
			t.Fatal(err)
		}
		return resp.Success
	}
	if !appends(1, 0, 0, 1, 2, 3, 4, 5) {
		t.Fatal("the first entries are refused")
	}
	for i, left := range []int64{63 << 20, 1 << 20} {
		term := uint64(i + 2)
		appends(term, 2, 1) // saving the term needs space too
		free.Store(left)
		appends(term, 2, 1, 3, 4)
		free.Store(300 << 20)
		if !appends(term, 2, 1, 3, 4) || !appends(term, 4, term, 5) {
			t.Errorf("with %d MiB free the log was truncated and no longer accepts entries", left>>20)
		}
		free.Store(63 << 20)
		if appends(term, 5, term, 6) {
			t.Error("entries are accepted without disk space")
		}
	}
}
